//! A start keeps to the memory budget, and tunes once. The stand-in skips all kernels here, or the large ones.

use std::collections::BTreeSet;
use std::process::Command;

use driftless_tests::peers::program::{Outcome, Running, eventually, folder_with_text};
use driftless_tests::stand_in_gpu::{Log, StandInGpu};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tempfile::TempDir;

const NEW: &str =
    "new t --method streaming-diloco --tokens 10M --data text.txt --threads 1 --listen 127.0.0.1:0";
const MB: u64 = 1_000_000;

/// A data folder on a machine with the stand-in.
struct Node<'a>(&'a StandInGpu, TempDir);

impl<'a> Node<'a> {
    fn new(gpu: &'a StandInGpu) -> Node<'a> {
        Node(gpu, folder_with_text().0)
    }

    fn command(&self, words: &str) -> Command {
        let mut command = self.0.command();
        command
            .current_dir(self.1.path())
            .env("STAND_IN_DRY", "all")
            .args(["--dir", "node"])
            .args(words.split(' '));
        command
    }

    fn run(&self, words: &str) -> String {
        Outcome::of(&mut self.command(words)).done()
    }
}

#[track_caller]
fn fails(command: &mut Command, phrases: &[&str]) {
    let outcome = Outcome::of(command);
    assert!(
        outcome.code == Some(1) && phrases.iter().all(|phrase| outcome.stderr.contains(phrase)),
        "{outcome:?}"
    );
}

/// The memory that `new` has stated, in bytes.
fn stated(said: &str) -> u64 {
    let words: Vec<&str> = said.split_once("this peer needs ").expect(said).1.split(' ').collect();
    (words[0].parse::<f64>().unwrap() * if words[1] == "GB" { 1e9 } else { 1e6 }) as u64
}

#[test]
fn a_shared_gpu_keeps_to_the_limit_and_to_the_stated_memory() {
    let Some(gpu) = StandInGpu::build() else { return };
    // The size is found before anything is compiled.
    gpu.raise_in("compile", libc::SIGKILL);
    let mut random = ChaCha8Rng::seed_from_u64(115);
    for _ in 0..5 {
        let [layers, heads, limit] =
            [(4, 3), (3, 3), (1100, 900)].map(|(least, count)| least + random.next_u64() % count);
        let (node, width) = (Node::new(&gpu), 64 * heads);
        node.run(&format!("set --memory {limit}MB"));
        let new = format!("{NEW} --model gpt:{layers}-{heads}-{width}-256 --batch 96");
        let said = Outcome::of(node.command(&new).env("STAND_IN_SHARED", "1")).stderr;
        let (on_gpu, stated) = (gpu.take_log().peak_bytes, stated(&said));
        // The program and the driver take over 300 MB. The node holds the outer parameters and their momentum, and the next ones.
        let peak = on_gpu + 300 * MB + 16 * (12 * layers * width * width);
        assert!(
            limit * MB / 3 < peak && peak <= stated && stated <= limit * MB,
            "{new}: {peak}, {stated}, {limit}"
        );
    }
}

#[test]
fn a_model_that_does_not_fit_is_refused_before_anything_is_compiled() {
    let Some(gpu) = StandInGpu::build() else { return };
    let node = Node::new(&gpu);
    let new = format!("{NEW} --model gpt:2-4-256-64 --batch 4 --device gpu");
    fails(
        node.command(&new).env("STAND_IN_MIB", "100"),
        &[
            "has 104.9 MB, but this session needs",
            "does not have enough memory",
            "less is free",
            "--device cpu",
        ],
    );
    node.run("set --memory 550MB");
    fails(node.command("run").env("STAND_IN_SHARED", "1"), &["it needs", "driftless set --memory"]);
    assert!(gpu.take_log().shaders.is_empty());
}

#[test]
fn a_first_start_compiles_nothing_twice_and_only_a_new_driver_is_tuned_again() {
    let Some(gpu) = StandInGpu::build() else { return };
    let node = Node::new(&gpu);
    let command = |words: &str| {
        let mut command = node.command(words);
        command.arg("--json").env("STAND_IN_MIB", "250").env("STAND_IN_DRY", "large");
        command
    };
    let until_trained = |mut running: Running| -> Log {
        running.event("trained");
        let said = running.interrupt();
        assert!(said.contains("training on NVIDIA stand-in"), "{said}");
        gpu.take_log()
    };
    // The whole batch would take 500 MB, so several sizes are tried.
    let new = format!("{NEW} --model gpt:2-1-64-64 --batch 768 --device gpu");
    let first = until_trained(Running::of(&mut command(&new)));
    let compiled = BTreeSet::from_iter(&first.shaders);
    assert_eq!(compiled.len(), first.shaders.len());
    assert!((125 << 20..=250 << 20).contains(&first.peak_device_bytes), "{first:?}");
    // Each of a dozen products has at least two variants that are not chosen.
    let second = until_trained(Running::of(&mut command("run")));
    assert!(
        second.shaders.len() + 24 <= compiled.len()
            && second.shaders.iter().all(|shader| compiled.contains(shader))
    );

    let hold = node.1.path().join("hold");
    std::fs::write(&hold, "").unwrap();
    let mut updated = Running::of(command("run").env("STAND_IN_DRIVER", "2").env("STAND_IN_HOLD", &hold));
    updated.event("started");
    eventually("the progress", || node.run("status").contains("preparing the GPU: ").then_some(()));
    std::fs::remove_file(hold).unwrap();
    assert!(until_trained(updated).shaders.len() >= second.shaders.len() + 24);
}

/// The software renderer is some fifty times slower than the CPU engine.
#[test]
fn an_integrated_gpu_trains_only_if_it_is_faster_than_the_cpu() {
    let Some(gpu) = StandInGpu::build() else { return };
    let node = Node::new(&gpu);
    // SPSA needs the fewest kernels.
    let new = NEW.replace("streaming-diloco", "spsa") + " --model gpt:1-1-8-8 --json";
    let mut running = Running::of(node.command(&new).env_remove("STAND_IN_DRY").env("STAND_IN_SHARED", "1"));
    running.event("block");
    let said = running.interrupt();
    assert!(
        said.contains("training on the CPU, because the CPU is")
            && said.contains("as fast as Integrated stand-in"),
        "{said}"
    );
}
