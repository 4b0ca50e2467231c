//! Sites agree on their columns, and get probabilities and epsilons that are true.

use std::process::Command;

use driftless_tests::peers::program::{self, Outcome, Running, text};

use super::{BUDGET, NODE, Site, accuracy, assert_refused, await_phrase, drawn, labs};

/// Patients who are readmitted if they were ventilated, which has this `chance`, or are between 45 and 60 years old.
fn ward(id: &str, patients: std::ops::Range<u64>, chance: f64) -> String {
    let row = |patient| {
        let (age, is_ventilated) = (20.0 + 70.0 * drawn(patient)[0], drawn(patient)[1] < chance);
        let readmitted = if is_ventilated || (45.0..60.0).contains(&age) { "yes" } else { "no" };
        format!("P{patient},{age:.1},{},{readmitted}\n", if is_ventilated { "invasive" } else { "never" })
    };
    std::iter::once(format!("{id},age,ventilated,readmitted\n")).chain(patients.map(row)).collect()
}

/// Eight measurements, and a risk of 1% or 9% by the first of them: 5% in all.
fn risks(rows: std::ops::Range<u64>) -> String {
    let row = |row| {
        let values = drawn(row);
        let is_ill = values[9] < if values[0] > 0.5 { 0.09 } else { 0.01 };
        let cells: Vec<String> = values[..8].iter().map(|value| format!("{value:.3}")).collect();
        format!("{},{}\n", cells.join(","), if is_ill { "ill" } else { "well" })
    };
    std::iter::once("p,q,r,s,t,u,v,w,outcome\n".to_owned()).chain(rows.map(row)).collect()
}

#[test]
fn the_commands_of_the_guide_learn_what_is_constant_at_the_creator() {
    let (north, south) =
        (Site::with(&ward("patient", 0..500, 0.0)), Site::with(&ward("mrn", 500..1000, 0.4)));
    std::fs::write(south.file("new.csv"), ward("patient", 1000..1500, 0.4)).unwrap();
    let guide = include_str!("../../../docs/sites/sites.md");
    let (mut nodes, mut commands) = (Vec::<Running>::new(), 0);
    for (name, line) in guide.lines().filter_map(|line| line.split_once("$ driftless ")) {
        let site = if name == "north" { &north } else { &south };
        // The sites send each other their summaries and the invitation.
        let argument = |word: &str| match word.rsplit_once('.') {
            Some(("patients", _)) => text(&site.table).to_owned(),
            Some((_, "toml" | "txt" | "csv")) => south.file(word),
            _ => word.to_owned(),
        };
        let mut arguments: Vec<String> =
            line.split('#').next().unwrap().split_whitespace().map(argument).collect();
        arguments.extend(["--dir".into(), text(&site.dir).into()]);
        commands += 1;
        if !["new", "join"].contains(&arguments[0].as_str()) {
            Outcome::of(Command::new(program::path()).args(&arguments)).done();
            continue;
        }
        let mut node = Running::start(arguments.iter().map(String::as_str).chain(NODE));
        match arguments[0].as_str() {
            "new" => {
                let invitation = node.event("founded")["invitation"].as_str().unwrap().to_owned();
                std::fs::write(south.file("invitation.txt"), invitation).unwrap();
            }
            _ => await_phrase(&mut node, "\"converged\""),
        }
        nodes.push(node);
    }
    assert_eq!(commands, 8);
    let predictions = std::fs::read_to_string(south.file("predictions.csv")).unwrap();
    let rows = predictions.lines().skip(1).map(|row| row.split(',').collect::<Vec<_>>());
    // Without the column the best accuracy is 0.69, and without a threshold in the age 0.87.
    assert!(rows.filter(|row| row[3] == row[4]).count() > 475, "{predictions}");
    assert!(accuracy(&north.last_line(&format!("eval ward --data {}", south.file("new.csv")))) > 0.95);
    let summary = std::fs::read_to_string(south.file("south.toml")).unwrap();
    assert!(summary.contains("invasive") && !summary.contains("P5"), "{summary}");
}

#[test]
fn a_joiner_is_told_what_the_session_cannot_use_and_a_follower_needs_no_table() {
    let (north, south, auditor) =
        (Site::with(&ward("patient", 0..100, 0.0)), Site::with(&ward("patient", 100..200, 0.4)), Site::new());
    let (_creator, invitation) = north.create("");
    let mut joiner = south.start(&format!("join {invitation} --data TABLE"));
    joiner.event("block");
    let said = joiner.interrupt();
    assert!(said.contains("the session does not use these columns: patient, ventilated"), "{said}");
    let invitation = north.last_line("invite ward --role follow")["invitation"].as_str().unwrap().to_owned();
    assert_refused(auditor.run(&format!("join {invitation}")), 1, "or join with --follow");
    let mut follower = auditor.start(&format!("join {invitation} --follow"));
    await_phrase(&mut follower, "\"digest\"");
    assert!(!follower.interrupt().contains("not from the creator"));
    auditor.run("verify ward").done();
}

#[test]
fn risks_are_calibrated_with_noise_and_with_balance() {
    let [north, south, unseen] = [0..3000, 3000..6000, 6000..16_000].map(|rows| Site::with(&risks(rows)));
    let evaluate = |site: &Site| {
        let found = site.last_line(&format!("eval ward --data {}", unseen.table.display()));
        let uncertainty = &found["uncertainty"];
        assert!((0.04..0.06).contains(&uncertainty["overall"]["predicted"].as_f64().unwrap()), "{found}");
        assert!(
            uncertainty["intervals"]["log_loss"]["value"].as_f64() < uncertainty["base_log_loss"].as_f64(),
            "{found}"
        );
        found["quality"]["balanced_accuracy"].as_f64().unwrap()
    };
    let (mut creator, invitation) = north.create(&format!("{BUDGET} --tokens 20000"));
    let mut joiner = south.start(&format!("join {invitation} --data TABLE {BUDGET}"));
    assert_eq!((creator.wait(), joiner.wait()), (Some(0), Some(0)));
    assert_eq!(evaluate(&north), 0.5, "no risk is above a half");
    north.run(&format!("export ward --out {}", north.file("model"))).done();
    let card = std::fs::read_to_string(north.file("model/README.md")).unwrap();
    assert!(card.contains("trained with noise") && card.contains("8 per record"), "{card}");
    assert!(card.contains("2 of 2 sites") && card.contains("with delta 1e-5** for each row"), "{card}");
    assert!(
        !card.contains(", mean ") && !card.contains("Pooled") && !card.contains("does not hold"),
        "{card}"
    );
    north
        .run(&format!("export ward --best --out {}", north.file("model")))
        .refused(1, &["does not cover that choice"]);

    let pooled = Site::with(&risks(0..6000));
    assert_eq!(pooled.create("--min-sites 1 --balance --stop-at 60000 --tokens 60000").0.wait(), Some(0));
    // The best rule finds 90% of the ill, and 52% of the others.
    assert!(evaluate(&pooled) > 0.66);
}

#[test]
fn what_an_epsilon_would_not_cover_is_refused() {
    let north = Site::with(&labs(0..100, 4, false));
    north.run("new pilot --data TABLE --private --min-sites 1 --stop-at 2000").done();
    let continued = north.run(&format!("new study --from pilot --stop-at 9000 {BUDGET}"));
    assert_refused(continued, 1, "which this site trained without noise");
    let gradients =
        north.run(&format!("new x --data TABLE --private --model logistic:6 --method ef21 {BUDGET}"));
    assert_refused(gradients, 2, "--gamma");

    let south = Site::with(&labs(100..200, 4, false).replacen("patient", "mrn", 1));
    let (_creator, invitation) = north.create(&format!("--group patient {BUDGET}"));
    let join = format!("join {invitation} --data TABLE {BUDGET}");
    assert_refused(south.run(&join), 1, "patient is missing in 400 rows");
    let join = format!("{join} --rename mrn=patient");
    assert_refused(
        south.run(&format!("{join} --privacy-delta 0.02")),
        1,
        "not below one over this site's 100 records",
    );
    let mut joiner = south.start(&join);
    joiner.event("block");
    joiner.interrupt();
    assert_eq!(south.last_line("audit ward")["record"], "all rows with the same patient");
}

#[test]
fn the_default_delta_is_below_one_over_the_rows() {
    for (rows, delta) in [(99_000, None), (100_000, Some("1e-7"))] {
        let table: String =
            (0..rows).map(|at| format!("{}.5,{}\n", at % 70, ["no", "yes"][at % 2])).collect();
        let site = Site::with(&format!("age,label\n{table}"));
        let said =
            site.run(&format!("summarize TABLE --out {} --privacy-budget 8", site.file("a.toml"))).stderr;
        assert_eq!(said.split_once("--privacy-delta ").map(|(_, rest)| &rest[..4]), delta, "{said}");
    }
}

#[test]
fn summaries_are_charged_to_the_budget_or_listed_as_not_covered() {
    let site = Site::with(&risks(0..3000));
    let summarize =
        |flags: &str| site.run(&format!("summarize TABLE --out {} {flags}", site.file("a.toml"))).done();
    summarize("");
    summarize("--privacy-budget 8");
    site.run(&format!("schema {} --out {}", site.file("a.toml"), site.file("schema.toml"))).done();
    let flags = format!("--schema {} --privacy-unit record", site.file("schema.toml"));
    let too_small = site.run(&format!("new x --data TABLE --private {flags} --privacy-budget 0.5"));
    assert_refused(too_small, 1, "have used up a budget of 0.5");
    site.stop(site.create(&format!("{flags} --privacy-budget 8")).0);
    // The summary takes 3% of a budget whose rho is 1.04. Alone, a rho of 0.031 is an epsilon of 1.0 or so.
    let audit = site.last_line("audit ward");
    assert!((0.95..1.3).contains(&audit["epsilon"].as_f64().unwrap()), "{audit}");
    assert!(audit["not_covered"].to_string().contains("the summaries without noise"), "{audit}");
}

#[test]
fn no_value_of_one_patient_goes_into_a_private_manifest() {
    let rows = risks(0..600);
    let row = |(at, row): (usize, &str)| match at {
        0 => format!("viral_load,dose,{row}\n"),
        7 => format!("8300,77000,{}\n", row.replace("well", "huntington").replace("ill", "huntington")),
        _ => format!(",{},{row}\n", at % 50),
    };
    let site = Site::with(&rows.lines().enumerate().map(row).collect::<String>());
    let printed = site.run("new ward --data TABLE --private --missing fill --print-manifest --seed 1");
    assert!(
        printed.stderr.contains("ignoring column viral_load") && printed.stderr.contains("--classes"),
        "{printed:?}"
    );
    let manifest = printed.done();
    assert!(["8300", "7700", "huntington"].iter().all(|value| !manifest.contains(value)), "{manifest}");
    let named =
        site.run("new ward --data TABLE --private --missing fill --print-manifest --classes huntington");
    assert!(named.done().contains("huntington"));
}
