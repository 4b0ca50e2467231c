//! Sessions whose voters encode the mean: the choices of `new` and `plan`.

use driftless_tests::peers::program::{folder_with_text, run, text};

#[test]
fn new_chooses_for_the_expected_peers_and_says_what_is_counted() {
    let (folder, data) = folder_with_text();
    let new = ["new", "plays", "--dir", text(folder.path()), "--data", text(&data), "--print-manifest"];
    let with = |more: &str| run(new.into_iter().chain(more.split_whitespace()));

    let few = with("--peers 4 ").done();
    assert!(few.contains("combine = \"mean\""), "{few}");
    let many_peers = with("--peers 200");
    assert!(
        many_peers.stderr.contains("of their compute is counted") && !many_peers.stderr.contains("warning"),
        "{many_peers:?}"
    );
    let many_peers = many_peers.done();
    for phrase in ["[combine.encoded-mean]", "max_contributors = 200"] {
        assert!(many_peers.contains(phrase), "{phrase}: {many_peers}");
    }
    // What the creator has chosen stays.
    let fixed = with("--peers 200 --method muloco --period 15 --aggregation mean");
    assert!(fixed.stderr.contains("warning: these 200 peers would do the work of"), "{fixed:?}");
    let fixed = fixed.done();
    assert!(fixed.contains("period = 15") && fixed.contains("combine = \"mean\""), "{fixed}");

    with("--method ef21 --aggregation encoded-mean").refused(2, &["must be mean with ef21"]);
    with("--steps-per-second 0").refused(2, &["--steps-per-second"]);
}

#[test]
fn a_billion_parameters_on_256_peers_get_an_encoded_mean_and_cannot_use_ef21() {
    let plan = "plan --model gpt:20-16-2048-1024 --steps-per-second 0.5 --peers 256 --voter-down 1Gbit";
    let said = run(plan.split(' ')).done();
    assert!(said.contains("tern-loco,") && said.contains("aggregation encoded-mean-ternary"), "{said}");
    // EF21 would keep 256 gradient estimates.
    run(plan.split(' ').chain(["--method", "ef21"])).refused(2, &[]);
}
