//! Exact fits of private tables, against statsmodels' fits of the pooled rows.

use std::collections::BTreeMap;
use std::path::Path;

use driftless_tests::peers::program::Running;
use serde_json::Value;

use super::{Site, assert_refused, await_phrase, drawn};

const INSISTING: &str = "--accept-values";

fn data(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("data/studies").join(name)).unwrap()
}

/// Splits a table by its column `site`.
fn sites_of(table: &str) -> Vec<Site> {
    let (header, mut sites) = (table.lines().next().unwrap(), BTreeMap::new());
    let at = header.split(',').position(|name| name == "site").unwrap();
    for row in table.lines().skip(1) {
        *sites.entry(row.split(',').nth(at).unwrap()).or_insert_with(|| format!("{header}\n")) +=
            &format!("{row}\n");
    }
    sites.values().map(|rows| Site::with(rows)).collect()
}

/// Merges the sites' summaries, and starts the first site. Also returns the command for the others.
fn create(sites: &[Site], summary_flags: &str, flags: &str) -> (Running, String) {
    for site in sites {
        site.run(&format!(
            "summarize TABLE --ignore site {summary_flags} --out {}",
            site.file("summary.toml")
        ))
        .done();
    }
    let (summaries, schema) =
        (Vec::from_iter(sites.iter().map(|site| site.file("summary.toml"))), sites[0].file("schema.toml"));
    let insisting = if flags.contains(INSISTING) { INSISTING } else { "" };
    sites[0].run(&format!("schema {} --out {schema} {insisting}", summaries.join(" "))).done();
    let mut creator =
        sites[0].start(&format!("new ward --private --data TABLE --schema {schema} --model linear {flags}"));
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    (creator, format!("join {invitation} --data TABLE --require-secure-aggregation {insisting}"))
}

fn await_end(nodes: &mut [Running]) {
    nodes.iter_mut().for_each(|node| await_phrase(node, "\"last\":true"));
}

/// Asserts that all sites have statsmodels' figures to four digits.
fn assert_pooled(name: &str, sites: &[Site]) {
    let expected = &serde_json::from_str::<Value>(&data("expected.json")).unwrap()[name];
    let fit = sites[0].last_line("eval ward")["fit"].clone();
    assert!(sites.iter().all(|site| site.last_line("eval ward")["fit"] == fit));
    assert_eq!(fit["rows"], expected["rows"], "{name}");
    let terms = fit["terms"].as_array().unwrap();
    assert_eq!(terms.len(), expected["terms"].as_object().unwrap().len(), "{name}");
    let width = terms.iter().filter(|term| term["class"] == terms[0]["class"]).count();
    for (at, term) in terms.iter().enumerate() {
        let category = term["category"].as_str().map_or(String::new(), |category| format!("_{category}"));
        let key = format!("{} {}{category}", at / width, term["column"].as_str().unwrap_or("const"));
        let figures =
            expected["terms"][&key].as_str().unwrap().split(' ').map(|text| text.parse::<f64>().unwrap());
        for (field, exact) in ["coefficient", "standard_error", "p_value"].into_iter().zip(figures) {
            let found = term["estimate"][field].as_f64().unwrap_or_else(|| panic!("{name}: {term}"));
            let allowed = 5e-5 * if field == "p_value" { 1.0 } else { exact.abs() };
            assert!(
                (found - exact).abs() <= allowed,
                "{name}, {key}: the {field} is {found}, and not {exact}"
            );
        }
    }
    assert_eq!(sites[0].rounds().iter().filter(|round| !round.is_empty()).count(), 25);
}

fn flags_of(name: &str) -> String {
    serde_json::from_str::<Value>(&data("expected.json")).unwrap()[name]["flags"].as_str().unwrap().into()
}

#[test]
fn masked_sites_get_the_estimates_of_their_pooled_rows() {
    for name in ["indo_rct", "penguins", "sacramento", "concrete", "covid_testing", "wa_churn"] {
        let sites = sites_of(&data(&format!("{name}.csv")));
        // Its sites are split by the amount of cement, which then looks like pounds at one and kilograms at another.
        let flags = if name == "concrete" { INSISTING } else { "" };
        let (creator, join) = create(&sites, &flags_of(name), flags);
        let mut nodes: Vec<Running> =
            sites[1..].iter().map(|site| site.start(&join)).chain([creator]).collect();
        await_end(&mut nodes);
        assert_pooled(name, &sites);
    }
}

#[test]
fn a_site_may_restart_and_no_other_takes_its_place() {
    let sites = sites_of(&data("blood_storage.csv"));
    let (mut creator, join) = create(&sites, &flags_of("blood_storage"), "--least-step 100000");
    let [second, mut third] = [&sites[1], &sites[2]].map(|site| site.start(&join));
    third.until("some rounds", |line| line["tokens"] == 3);
    sites[2].stop(third);
    let late = Site::with(&std::fs::read_to_string(&sites[2].table).unwrap());
    let mut waiting = late.start(&join);
    waiting.event("paused");
    sites[0].run("change ward --min-sites 2").refused(1, &["fixed sites"]);
    sites[0].run("eval ward").refused(1, &["has not finished"]);
    let mut third = sites[2].start("run");
    third.until("a further round", |line| line["tokens"] == 8);
    third.signal(libc::SIGKILL);
    third.wait();
    let third = sites[2].start("run");
    await_phrase(&mut creator, "\"last\":true");
    await_end(&mut [second, third, waiting]);
    assert_pooled("blood_storage", &sites);
    assert!(late.run("eval ward").stderr.contains("has not taken part"));
    assert_eq!(late.last_line("audit ward")["updates"], 0);
}

/// Patients of whom one has a dose that is thousands of scales from the others'.
fn doses(patients: std::ops::Range<u64>) -> String {
    let row = |patient| {
        let [dose, arm, noise, ..] = drawn(patient);
        let (dose, arm) = (if patient == 7 { 900.0 } else { dose }, usize::from(arm > 0.5));
        format!(
            "{dose:.3},{},{:.3}\n",
            ["drug", "placebo"][arm],
            2.0 * dose - 3.0 * arm as f64 + noise / 100.0
        )
    };
    std::iter::once("dose,arm,outcome\n".to_owned()).chain(patients.map(row)).collect()
}

#[test]
fn an_outside_hospital_runs_the_export_and_the_card_has_the_intervals() {
    let (site, outside) = (Site::with(&doses(0..200)), Site::with(&doses(0..20)));
    let mut creator =
        site.start("new ward --private --data TABLE --model linear --min-sites 1 --reference arm=Placebo");
    await_phrase(&mut creator, "\"last\":true");
    let model = outside.file("model");
    site.run(&format!("export ward --out {model}")).done();
    let card = std::fs::read_to_string(outside.file("model/README.md")).unwrap();
    assert!(card.contains("drug against placebo | 3.00") && card.contains("95% interval"), "{card}");
    let predicted = outside.run(&format!("predict {model} TABLE")).done();
    assert_eq!(predicted, site.run(&format!("predict ward {}", outside.file("ward.csv"))).done());
    for row in predicted.lines().skip(1) {
        let values: Vec<f64> = row.split(',').skip(2).map(|cell| cell.parse().unwrap()).collect();
        assert!((values[0] - values[1]).abs() < 0.01, "{row}");
    }
    assert!(
        outside.last_line(&format!("eval {model} --data TABLE"))["quality"]["r2"].as_f64().unwrap() > 0.9999
    );

    assert_eq!(site.last_line("audit ward")["disclosures"]["metrics"], 1);
    let audit = site.run("audit ward").done();
    assert!(audit.starts_with("This site sent 25 updates") && audit.lines().count() < 45, "{audit}");
    assert!(
        audit.contains("The terms of session") && audit.contains("Ports: ") && !audit.contains("token"),
        "{audit}"
    );
}

#[test]
fn what_an_exact_fit_cannot_protect_is_refused() {
    let north = Site::with(&doses(0..200));
    let mut creator = north.start("new ward --private --data TABLE --model linear");
    let join = format!("join {} --data TABLE", creator.event("founded")["invitation"].as_str().unwrap());
    assert_refused(Site::with(&doses(200..209)).run(&join), 1, "It needs 10");
    assert_refused(Site::with(&doses(200..400)).run(&format!("{join} --privacy-budget 8")), 1, "exact fit");
}
