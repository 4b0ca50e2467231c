//! Sites of very different sizes and speeds.

use super::{Site, await_phrase, labs};
use crate::terminal::run_suggested;

/// The slow site's rounds take 2.4 s, and the creator's a few milliseconds.
#[test]
fn a_slow_site_is_in_every_round_with_the_weight_of_its_rows() {
    let (small, large) = (Site::with(&labs(0..40, 1, false)), Site::with(&labs(40..2040, 1, false)));
    let (_creator, invitation) = small.create("--method muloco --period 12 --min-sites 2 --stop-at 576");
    let end = large.run(&format!("join {invitation} --data TABLE --least-step 200000")).done();
    // It has 2000 of the 2040 rows, and half of the tokens.
    assert!(end.contains("(you) 98%") && end.contains("AUC"), "{end}");
    assert_eq!(run_suggested(&end, large.folder.path()), ["eval", "predict", "export"]);
    let rounds = large.rounds();
    assert_eq!(rounds.len(), 3);
    for counted in rounds {
        let [one, other] = &counted[..] else { panic!("{counted:?}") };
        let ratio = one["applied_weight"].as_f64().unwrap() / other["applied_weight"].as_f64().unwrap();
        assert!(
            one["tokens"] == other["tokens"] && (44.0..60.0).contains(&ratio.max(1.0 / ratio)),
            "{counted:?}"
        );
    }
}

#[test]
fn a_site_that_stops_early_is_named_at_the_end_by_status_and_in_the_model_card() {
    let [north, south] = [0..200, 200..400].map(|patients| Site::with(&labs(patients, 1, false)));
    let (mut creator, invitation) = north.create("--min-sites 2 --tokens 6000 --period 12");
    let named = format!("site {} was counted in 2 of", &south.key()[..8]);
    // This budget lasts for two updates.
    let _joiner =
        south.start(&format!("join {invitation} --data TABLE --privacy-budget 2 --privacy-unit site"));
    await_phrase(&mut creator, "fewer than 2 sites are training");
    north.run("change ward --min-sites 1").done();
    await_phrase(&mut creator, &named);
    assert!(north.run("status ward").done().contains(&named));
    north.run(&format!("export ward --out {}", north.file("model"))).done();
    assert!(std::fs::read_to_string(north.file("model/README.md")).unwrap().contains(&named));
}

/// 20,000 rows of two columns and a label take 12 bytes each, whatever their categories. The split takes as much again, and 40 bytes more.
#[test]
fn the_memory_estimate_counts_the_table() {
    let [few, many] = [2500, 22_500].map(|rows| {
        let row = |at: u32| format!("ward {},{at}.5,{}\n", at % 250, at % 7 % 2);
        let site = Site::with(&("unit,level,outcome\n".to_owned() + &(0..rows).map(row).collect::<String>()));
        site.run("new ward --data TABLE --private --model linear --min-sites 1 --stop-at 1").done();
        let said = site.run("plan ward").done();
        said.split_once(" MB of memory").unwrap().0.rsplit(' ').next().unwrap().parse::<f64>().unwrap()
    });
    assert!((1.2..1.4).contains(&(many - few)), "{few} {many}");
}
