//! Record-level differential privacy gives a useful model, and every member hears of it.

use serde_json::json;

use super::{Site, accuracy, assert_refused, labs};

const BUDGET: &str = "--privacy-budget 8";

#[test]
fn two_sites_learn_within_their_budgets_and_are_told_of_each_others_noise() {
    let [ward, other, unseen] =
        [0..400, 400..800, 800..1200].map(|patients| Site::with(&labs(patients, 1, false)));
    let (mut creator, invitation) = ward.create(&format!("{BUDGET} --tokens 20000"));
    let mut joiner = other.start(&format!("join {invitation} --data TABLE {BUDGET}"));
    assert_eq!((creator.wait(), joiner.wait()), (Some(0), Some(0)));
    for (node, site, peer) in [(&creator, &ward, &other), (&joiner, &other, &ward)] {
        let told = node.events("adds_noise").next().unwrap();
        assert_eq!(
            [&told["member"], &told["unit"], &told["epsilon"]],
            [&json!(peer.key()), &json!("record"), &json!(8.0)]
        );
        let audit = site.last_line("audit ward");
        assert!(
            (7.0..=8.0).contains(&audit["epsilon"].as_f64().unwrap()) && audit["metrics"] == json!([]),
            "{audit}"
        );
    }
    let evaluated = ward.last_line(&format!("eval ward --data {}", unseen.table.display()));
    assert!(accuracy(&evaluated) > 0.85, "{evaluated}");
    assert_eq!(
        other.run("members ward").done().matches("adds noise for an epsilon of 8 per record").count(),
        2
    );
}

#[test]
fn a_budget_adds_noise_to_the_schema_and_site_level_noise_is_warned_of() {
    let ward = Site::with(&labs(0..400, 1, false));
    let manifest = || {
        let printed = ward.run("new ward --data TABLE --private --privacy-budget 8 --print-manifest").done();
        assert!(!printed.contains("P1") && !printed.contains("patient"), "{printed}");
        printed.lines().filter(|line| line.starts_with("middle")).collect::<String>()
    };
    assert_ne!(manifest(), manifest());
    let said = ward.run("new ward --data TABLE --private --privacy-budget 8 --print-manifest").stderr;
    assert!(said.contains("numeric, centre ") && !said.contains("standard deviation"), "{said}");
    let said = ward.run("new ward --data TABLE --private --privacy-budget 0.001");
    assert_refused(said, 1, "--schema");
    assert_refused(ward.run(&format!("new ward --data TABLE {BUDGET}")), 2, "needs a session with --private");

    let (mut creator, _) = ward.create("--privacy-budget 8 --privacy-unit site");
    let said = creator.interrupt();
    assert!(
        said.contains("33 updates come to an epsilon of 18.")
            && said.contains("few sites will learn nothing"),
        "{said}"
    );
}
