//! CPUs and GPUs train one model together. Without a GPU a Vulkan software renderer is used, so the model is
//! tiny.

mod crashes;
mod starts;

use driftless_tests::peers::program::{Running, folder_with_text, run, text};

#[test]
fn two_cpus_and_two_gpus_hold_the_same_bits_at_every_height() {
    // The frequencies of the text's bytes give a loss of 3.279.
    mixed("gpt:2-2-32-16", "--method streaming-diloco --period 5 --tokens 61440 --seed 1", 3.5);
}

/// With SPSA, GPUs generate the perturbations themselves.
#[test]
fn one_byte_per_sample_leads_cpus_and_gpus_to_the_same_bits() {
    // Chance is 5.545, and knowing which 58 bytes occur gives 4.06.
    mixed("gpt:1-1-8-8", "--method spsa --period 8 --tokens 15360 --seed 1", 4.7);
}

/// Runs a demo whose second and fourth peers train on a GPU.
fn mixed(model: &str, session: &str, most_loss: f64) {
    // Fill the driver's shader cache. Otherwise the CPU peers can finish while the others still compile.
    run(["bench", "--device", "gpu", "--model", model, "--seconds", "1"]).done();
    let (folder, data) = folder_with_text();
    let dir = folder.path().join("D");
    let argv = ["demo", "--device", "gpu", "--model", model, "--dir", text(&dir), "--data", text(&data)];
    let mut demo = Running::start(argv.into_iter().chain(session.split_whitespace()));
    assert_eq!(demo.wait(), Some(0));
    let summary = demo.said.last().unwrap();
    assert_eq!(summary["replicas_identical"], true, "{summary}");
    let blocks: Vec<_> = demo.events("block").collect();
    for block in &blocks {
        let same = |other: &&&serde_json::Value| other["height"] == block["height"];
        assert!(blocks.iter().filter(same).all(|other| other["digest"] == block["digest"]), "{block}");
    }
    assert!(summary["validation_loss"].as_f64().unwrap() < most_loss, "{summary}");
    // All four were counted.
    let peers = summary["peers"].as_array().unwrap();
    let speeds: Vec<f64> = peers.iter().map(|peer| peer["tokens_per_second"].as_f64().unwrap()).collect();
    assert!(speeds.iter().all(|speed| *speed > 0.0), "{speeds:?}");
}

#[test]
fn gpus_are_listed_and_unknown_ones_refused() {
    let gpus = run(["devices", "--json"]).done();
    let backend = if cfg!(target_os = "macos") { "metal" } else { "vulkan" };
    assert!(gpus.lines().count() >= 1 && gpus.contains(&format!("\"backend\":\"{backend}\"")), "{gpus}");
    run(["bench", "--device", "gpu:no such device", "--seconds", "1"]).refused(1, &["no such device", "0: "]);
    run(["bench", "--device", "tpu"]).refused(2, &["auto, cpu, gpu"]);
}

#[test]
fn a_report_has_the_device_and_its_kernels_or_the_reason_for_a_failure() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("report.json");
    let bench = |flags: &str| {
        run(["bench", "--seconds=0.1", "--report", text(&path)].into_iter().chain(flags.split(' ')))
    };
    let read = || serde_json::from_slice::<serde_json::Value>(&std::fs::read(&path).unwrap()).unwrap();

    bench("--model gpt:1-1-8-8").done();
    let report = read();
    assert!(report["gpu"]["driver"].is_string() && report["self_test"] == "passed", "{report}");
    let uses_units = report["driftless"]["cooperative_matrices"].as_str().unwrap().contains("used for");
    assert_eq!(report["f16"], uses_units, "{report}");
    let kernels = report["driftless"]["kernels"].as_array().unwrap();
    assert!(
        kernels
            .iter()
            .any(|kernel| kernel["name"] == "attention forward" && kernel["gflops"].as_f64() > Some(0.0))
    );
    assert!(
        report["pytorch"]["tokens_per_second"].is_object() || report["pytorch"]["not_measured"].is_string(),
        "{report}"
    );

    bench("--model gpt:1-1-6-8").refused(1, &["multiple of 4"]);
    assert!(read()["error"].as_str().unwrap().contains("multiple of 4") && read()["self_test"] != "passed");
    bench("--device cpu").refused(2, &["--report"]);
}
