//! Noise does not shift the mean prediction. It cannot be seeded, so the epsilon is large: clipping causes the bias at any epsilon.

use super::{Site, drawn};

/// The mean prediction over the observed mean, after two sites have trained on this many patients each.
fn ratio(header: &str, patients: u64, rows: fn(u64) -> String, settings: &str) -> f64 {
    let site =
        |range: std::ops::Range<u64>| Site::with(&(header.to_owned() + &range.map(rows).collect::<String>()));
    let [north, south, both] = [0..patients, patients..2 * patients, 0..2 * patients].map(site);
    north.train_with(
        &[&south],
        &format!("--tokens 16000 {settings}"),
        "--privacy-budget 30 --privacy-unit record --privacy-noise 1.5",
    );
    let overall =
        &north.last_line(&format!("eval ward --data {}", both.table.display()))["uncertainty"]["overall"];
    overall["predicted"].as_f64().unwrap() / overall["observed"]["value"].as_f64().unwrap()
}

/// One patient in ten has three readmissions in four stays. That is 23% of the stays, but the mean over the patients is 7.5%.
#[test]
fn every_stay_of_a_readmitted_patient_counts() {
    let stays = |patient: u64| {
        let labels = if patient.is_multiple_of(10) { &["yes", "yes", "yes", "no"][..] } else { &["no"] };
        labels.iter().map(|label| format!("P{patient},{:.3},{label}\n", drawn(patient)[0])).collect()
    };
    let ratio = ratio("patient,p,outcome\n", 1000, stays, "--group patient");
    assert!((ratio - 1.0).abs() < 0.15, "{ratio}");
}

/// One patient in ten causes three quarters of the costs.
#[test]
fn the_expensive_patients_count() {
    let row = |patient: u64| {
        let [p, cost, ..] = drawn(patient);
        format!("{p:.3},{:.2}\n", 100.0 * cost + if patient.is_multiple_of(10) { 1300.0 } else { 0.0 })
    };
    let ratio = ratio("p,cost\n", 1500, row, "--label cost");
    assert!((ratio - 1.0).abs() < 0.15, "{ratio}");
}

#[test]
fn a_site_that_the_model_does_not_fit_is_warned_at_the_end() {
    let site = |rows: u64, risk: f64| {
        let row =
            |row| format!("{:.3},{}\n", drawn(row)[0], if drawn(row)[1] < risk { "ill" } else { "well" });
        Site::with(&("p,outcome\n".to_owned() + &(0..rows).map(row).collect::<String>()))
    };
    let (north, south) = (site(5000, 0.1), site(500, 0.6));
    let (_creator, invitation) = north.create("--min-sites 2 --stop-at 4000");
    let said = south.run(&format!("join {invitation} --data TABLE --json")).done();
    assert!(
        said.contains("the mean prediction of") && said.contains("worse than predicting the base rate"),
        "{said}"
    );
}
