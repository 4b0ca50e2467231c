//! The default for private tables: masked sums of gradients, and one result at every site.

use driftless_tests::peers::program::{Running, eventually};
use serde_json::Value;

use super::{Site, accuracy, await_phrase, drawn};

/// Patients who are ill if exactly one of two values is high, which no linear model learns. A site has only the patients of one outcome,
/// if that `is_ill` is given.
fn crossed(patients: std::ops::Range<u64>, is_ill: Option<bool>) -> String {
    let rows = patients.map(drawn).map(|[a, b, ..]| (a, b, (a > 0.5) != (b > 0.5)));
    let rows = rows.filter(|(.., outcome)| is_ill.is_none_or(|wanted| wanted == *outcome));
    let rows = rows.map(|(a, b, is_ill)| format!("{a:.3},{b:.3},{}\n", if is_ill { "ill" } else { "well" }));
    std::iter::once("a,b,outcome\n".to_owned()).chain(rows).collect()
}

#[test]
fn skewed_sites_learn_the_pooled_rule_under_masks_and_all_get_the_best_state() {
    // The third site withholds its metrics, and so may prefer another state than the others.
    let sites = [(0..600, None), (600..2000, Some(true)), (2000..2120, Some(false))]
        .map(|(patients, is_ill)| Site::with(&crossed(patients, is_ill)));
    let mut creator = sites[0].start(
        "new ward --data TABLE --private --min-sites 3 --seed 1 --tokens 15000 --batch 256 --model mlp:8",
    );
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    assert!(invitation.starts_with("driftless1-"));
    let follower = Site::new();
    let mut following = follower.start(&format!("join {invitation} --follow"));
    following.event("paused");
    let join = format!("join {invitation} --data TABLE --require-secure-aggregation");
    let mut nodes: Vec<Running> = sites[1..].iter().map(|site| site.start(&join)).chain([creator]).collect();
    nodes.iter_mut().for_each(|node| await_phrase(node, "\"matter\":\"converged\""));
    assert!(sites[0].rounds().iter().all(|round| round.len() == 3));

    std::fs::write(sites[0].file("test.csv"), crossed(5000..6000, None)).unwrap();
    let results = sites
        .each_ref()
        .map(|site| site.last_line(&format!("eval ward --data {}", sites[0].file("test.csv"))));
    assert!(results.iter().all(|result| result["digest"] == results[0]["digest"]), "{results:?}");
    assert!(accuracy(&results[0]) > 0.9, "{}", results[0]);
    let exported = sites[1].last_line(&format!("export ward --out {}", sites[1].file("model")));
    assert_eq!(exported["digest"], results[0]["digest"]);
    assert!(sites[1].last_line("eval ward --latest")["height"].as_u64() > exported["height"].as_u64());

    let names_follower =
        |audit: &Value| audit["followers"].as_array().unwrap().contains(&follower.key().into());
    for site in &sites {
        eventually("the follower", || Some(site.last_line("audit ward")).filter(names_follower));
    }
}

#[test]
fn masks_are_the_default_from_three_sites_on_unless_they_are_declined() {
    let ward = Site::new();
    for (flags, method, is_masked) in [
        ("", "fedadam", false),
        ("--min-sites 3", "fedadam", true),
        ("--min-sites 32", "fedadam", true),
        ("--min-sites 3 --no-secure-aggregation", "fedadam", false),
        ("--secure-aggregation", "fedadam", true),
        ("--min-sites 3 --model linear", "newton", true),
        ("--model linear", "newton", false),
        ("--min-sites 3 --model linear --epochs 3", "streaming-diloco", true),
        ("--min-sites 3 --period 10", "streaming-diloco", true),
        ("--min-sites 3 --method fedcompass", "fedcompass", false),
    ] {
        let manifest = ward.run(&format!("new ward --data TABLE --private --print-manifest {flags}")).done();
        assert!(manifest.contains(&format!("[method.{method}]")), "{flags}: {manifest}");
        assert_eq!(manifest.contains("codec = \"masked\""), is_masked, "{flags}");
        assert_eq!(manifest.contains("max_contributors = 32"), is_masked, "{flags}");
    }
}

#[test]
fn a_site_does_not_finish_alone_until_the_owner_allows_it() {
    let [north, south] = [Site::new(), Site::new()];
    let (mut creator, invitation) = north.create("--stop-at 20000 --least-step 2000");
    await_phrase(&mut creator, "\"matter\":\"beginning\"");
    let listed = north.run("invitations ward").done();
    assert!(!listed.contains("never"), "{listed}");
    let mut joiner = south.start(&format!("join {invitation} --data TABLE"));
    joiner.until("a round", |line| line["counted"] == 2);
    south.stop(joiner);
    await_phrase(&mut creator, "fewer than 2 sites are training");
    assert!(north.rounds().iter().all(|round| round.len() != 1));
    north.run("change ward --min-sites 1").done();
    assert_eq!(creator.wait(), Some(0));
}
