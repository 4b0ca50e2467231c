//! `plan` describes one session and reports what does not fit; `new` refuses such sessions by the same estimate.

use driftless_tests::peers::program::{Running, folder_with_text, run, text};

#[test]
fn one_session_is_described_at_one_speed() {
    let arguments = "plan --model gpt:small --peers 8 --voters 8 --aggregation mean --steps-per-second 4 --batch 8 --tokens 1G";
    let said = run(arguments.split(' ')).done();
    // A step has 8 samples of 256 tokens.
    for phrase in ["method    tern-loco,", "4.00 steps per second", "at 8192 tokens per second each"] {
        assert!(said.contains(phrase), "{phrase}: {said}");
    }
    for method in ["tern-loco", "streaming-diloco", "sparse-loco", "co2", "spsa"] {
        let plan = run(arguments.split(' ').chain(["--json", "--method", method])).object();
        assert!(plan["method"] == method && plan["fits"] == true, "{plan}");
        let blobs: Vec<f64> =
            plan["blobs"].as_array().unwrap().iter().map(|blob| blob.as_f64().unwrap()).collect();
        let received = plan["roles"]["voter"]["per_slot"]["blobs_received"].as_f64().unwrap();
        let mean = blobs.iter().sum::<f64>() / blobs.len() as f64;
        // With one byte per sample, contributions arrive inline in the lists.
        let fetched = if plan["codec"] == "a byte a sample" { 0.0 } else { 7.0 * mean };
        assert!((received - fetched).abs() < 1.0, "{plan}");
        assert!(plan["utilization"].as_f64().is_some_and(|share| share > 0.0 && share <= 1.0), "{plan}");
    }
}

#[test]
fn a_billion_parameters_fit_in_28_gb_of_memory_and_100_gb_of_disk() {
    let model = ["plan", "--model", "gpt:20-16-2048-1024", "--peers", "8", "--steps-per-second", "0.5"];
    for method in ["tern-loco", "tern-loco-thin", "muloco"] {
        run([&model[..], &["--memory", "28GB", "--disk", "100GB", "--method", method]].concat()).done();
    }
}

#[test]
fn what_does_not_fit_is_refused_with_the_sum_and_what_does_fit() {
    let plan = ["plan", "--model", "gpt:gpt2", "--method", "muloco", "--memory", "2GB"];
    let outcome = run(plan);
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
    for phrase in ["optimizer moments", "but only 2.0 GB is available", "--model gpt:small fits"] {
        assert!(outcome.stderr.contains(phrase), "{phrase:?}: {outcome:?}");
    }
    run(["plan", "--peers", "2", "--voters", "3"]).refused(2, &["--voters 3", "number of peers (2)"]);
    run(["plan", "--steps-per-second", "0"]).refused(2, &["--steps-per-second"]);
    run(["plan", "--model", "gpt:huge"]).refused(2, &["gpt:huge", "gpt:tiny"]);
    run(["plan", "--period", "0"]).refused(2, &["period"]);
}

#[test]
fn new_refuses_a_session_that_does_not_fit_unless_forced() {
    let (folder, data) = folder_with_text();
    let dir = folder.path().join("data");
    let new = ["new", "crowd", "--dir", text(&dir), "--data", text(&data), "--listen", "127.0.0.1:0"];
    // 1500 contributors are fine, since at most 256 are selected. A bandwidth below the session's minimum is not.
    let slow = ["--up", "100kB", "--peers", "1500"];
    run(new.iter().chain(&slow)).refused(1, &["does not fit", "100.0 kB/s", "`slowest_link`", "--force"]);
    assert!(std::fs::read_dir(dir.join("sessions")).is_err(), "nothing is left behind");
    let mut node = Running::start(new.iter().chain(&slow).chain(&["--force"]).copied());
    node.event("founded");
    node.signal(libc::SIGTERM);
    assert_eq!(node.wait(), Some(0));
}

#[test]
fn the_default_method_goes_with_whatever_else_is_asked_for() {
    let (folder, data) = folder_with_text();
    let new = ["new", "plays", "--dir", text(folder.path()), "--data", text(&data), "--print-manifest"];
    for (more, method) in [
        (&[][..], "[method.tern-loco]"),
        (&["--private"], "[method.streaming-diloco]"),
        (&["--codec", "int4"], "[method.streaming-diloco]"),
        (&["--aggregation", "radial-directional"], "[method.streaming-diloco]"),
    ] {
        let manifest = run(new.iter().chain(more)).done();
        assert!(manifest.contains(method), "{more:?}: {manifest}");
    }
}
