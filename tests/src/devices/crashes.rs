//! A GPU driver that crashes costs one start, and other abrupt ends do not cost the GPU.

use std::process::Command;

use driftless_tests::peers::program::{Outcome, Running, folder_with_text};
use driftless_tests::stand_in_gpu::StandInGpu;
use libc::{SIGABRT, SIGINT, SIGKILL, SIGSEGV};
use tempfile::TempDir;

/// Another test trains this model too, so the renderer has its shaders in its cache.
const NEW: &str = "new t --model gpt:1-1-8-8 --method spsa --period 8 --tokens 100M --data text.txt --threads 1 \
                   --listen 127.0.0.1:0";
const CRASHED: &str = "error: the program crashed while it used the GPU";

/// A volunteer's machine.
struct Machine {
    gpu: StandInGpu,
    folder: TempDir,
    environment: Vec<(&'static str, &'static str)>,
}

impl Machine {
    fn new() -> Option<Machine> {
        Some(Machine { gpu: StandInGpu::build()?, folder: folder_with_text().0, environment: Vec::new() })
    }

    fn command(&self, words: &str) -> Command {
        let mut command = self.gpu.command();
        command.current_dir(self.folder.path()).envs(self.environment.clone());
        command.args(["--dir", "node"]).args(words.split(' '));
        command
    }

    fn run(&self, words: &str) -> Outcome {
        Outcome::of(&mut self.command(words))
    }

    #[track_caller]
    fn crashes(&self, words: &str) {
        let outcome = self.run(words);
        assert!(outcome.code.is_none() && outcome.stderr.contains(CRASHED), "{outcome:?}");
    }

    /// Starts a node, and waits until it trains.
    fn train(&self, words: &str) -> Running {
        let mut node = Running::of(self.command(words).arg("--json"));
        let first = node.event("block")["tokens"].as_u64();
        node.until("training", |line| line["event"] == "block" && line["tokens"].as_u64() > first);
        node
    }

    /// The node trains without the GPU, and both its log and `status` say why.
    #[track_caller]
    fn falls_back(&self, words: &str, phrases: &[&str]) {
        self.gpu.take_log();
        let mut node = self.train(words);
        for said in [self.run("status").done(), node.interrupt()] {
            assert!(
                said.contains("training on the CPU") && phrases.iter().all(|phrase| said.contains(phrase)),
                "{said}"
            );
        }
        assert_eq!(self.gpu.take_log().submissions, 0);
    }

    #[track_caller]
    fn doctor_says(&self, phrase: &str) {
        let said = self.run("doctor").stdout;
        assert!(
            said.contains("gpu    warning") && said.contains(phrase) && said.contains("\nclock "),
            "{said}"
        );
    }
}

#[test]
fn every_command_survives_a_crash_while_gpus_are_listed() {
    let Some(machine) = Machine::new() else { return };
    let reason = "a GPU driver crashed while the GPUs were listed";
    machine.gpu.raise_in("list", SIGSEGV);
    machine.run("devices").refused(1, &[reason]);
    machine.run("bench --device gpu").refused(1, &[reason]);
    machine.doctor_says(reason);
    machine.falls_back(NEW, &[reason]);
    machine.falls_back("run --device gpu", &[reason]);
    machine.gpu.repair();
    assert_eq!(machine.run("devices").done(), "0: NVIDIA stand-in (vulkan)\n");
}

#[test]
fn a_crash_while_compiling_is_remembered_until_a_retry_or_a_new_driver() {
    let Some(mut machine) = Machine::new() else { return };
    let reason = "crashed while it prepared NVIDIA stand-in";
    machine.gpu.raise_in("compile", SIGSEGV);
    machine.crashes("bench --device gpu");
    machine.crashes(NEW);
    machine.falls_back("run", &[reason, "`driftless set --retry-gpu --dir "]);
    machine.falls_back("run --device gpu", &[reason]);
    machine.doctor_says(reason);

    machine.run("set --retry-gpu").done();
    machine.crashes("run");
    machine.environment.push(("STAND_IN_DRIVER", "a later version"));
    machine.crashes("run");
}

#[test]
fn a_crash_in_float16_leads_to_float32_and_only_a_second_one_to_the_cpu() {
    let Some(mut machine) = Machine::new() else { return };
    machine.environment.push(("STAND_IN_UNTUNED", "1"));
    machine.gpu.raise_in("compile", SIGSEGV);
    // This renderer has no matrix units, so float16 is not its default.
    machine.crashes(&format!("{} --device gpu --gpu-f16", NEW.replace("spsa", "streaming-diloco")));
    machine.doctor_says("the GPU trains in float32, because an earlier run crashed");
    machine.gpu.repair();
    let mut node = machine.train("run --device gpu --gpu-f16");
    let said = machine.run("status").done();
    assert!(said.contains("in float32, because an earlier run crashed while it prepared"), "{said}");
    machine.gpu.raise_in("submit", SIGSEGV);
    assert_eq!(node.wait(), None);
    machine.falls_back("run --device gpu --gpu-f16", &["crashed while it trained on"]);
}

#[test]
fn a_crash_while_training_is_told_apart_from_ctrl_c_and_kills() {
    let Some(mut machine) = Machine::new() else { return };
    machine.environment.push(("STAND_IN_UNTUNED", "1"));
    machine.gpu.raise_in("compile", SIGINT);
    assert!(machine.run(&format!("{NEW} --device gpu")).code.is_some());
    // Each of the next signals is raised only if that start uses the GPU.
    machine.gpu.raise_in("compile", SIGKILL);
    assert_eq!(machine.run("run --device gpu").code, None);
    machine.falls_back("run --device gpu", &["ended abruptly while it prepared", "Restart the node"]);
    for signal in [SIGKILL, SIGABRT] {
        machine.gpu.repair();
        let mut node = machine.train("run --device gpu");
        machine.gpu.raise_in("submit", signal);
        assert_eq!(node.wait(), None);
    }
    machine.falls_back("run --device gpu", &["crashed while it trained on", "--retry-gpu"]);
}
