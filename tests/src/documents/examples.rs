//! Runs the commands in the documents' code blocks.

use std::process::{Command, Stdio};

use clap::ValueEnum;
use driftless_compute::TINY_SHAKESPEARE;
use driftless_tests::hosts::{HomeKind, Internet, Person, Residence};
use driftless_tests::peers::program::{Outcome, Running, path};
use serde_json::Value;
use tempfile::TempDir;

use super::{documents, read, root};
use crate::adapters::{chats, write_model};

/// The pages that a newcomer follows first, which have a test of their own.
const FIRST_PAGES: [&str; 2] = ["README.md", "docs/start/first-session.md"];

/// The lines of code blocks that call one of our programs, as words.
fn commands(text: &str) -> Vec<Vec<String>> {
    let lines = text.split("```").skip(1).step_by(2).flat_map(str::lines);
    let lines = lines.map(|line| line.replace("cargo run --release --", "driftless"));
    lines.filter(|line| line.starts_with("driftless")).map(|line| shlex::split(&line).unwrap()).collect()
}

/// A session's creator and a joiner, each with a data folder, and the files that the documents mention.
struct Reader {
    creator: Option<Running>,
    joiner: Option<Running>,
    folder: TempDir,
    /// Whether the invitation that `new` prints is saved as `invitation.txt`, as most pages tell their reader to do.
    saves_invitation: bool,
}

impl Reader {
    /// Has only the repository's own datasets.
    fn in_bare_clone() -> Reader {
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(root().join("compute"), folder.path().join("compute")).unwrap();
        Reader { creator: None, joiner: None, folder, saves_invitation: false }
    }

    fn with_own_files() -> Reader {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        std::fs::write(at("plays.txt"), &TINY_SHAKESPEARE[..200_000]).unwrap();
        std::fs::write(at("other.txt"), &TINY_SHAKESPEARE[200_000..204_000]).unwrap();
        std::fs::write(at("chats.jsonl"), chats(600)).unwrap();
        std::fs::copy(root().join("crates/datasets/src/tests/data/patients.xlsx"), at("patients.xlsx"))
            .unwrap();
        let row = |at: usize| {
            format!(
                "{},{},5.1,{},2024-03-15,{}\n",
                40 + at,
                100 + at,
                ["F", "M"][at % 2],
                ["no", "yes"][at / 20]
            )
        };
        let rows: String = (0..40).map(row).collect();
        for table in ["ours.csv", "others.csv", "new.csv"] {
            std::fs::write(at(table), format!("age,systolic_bp,cholesterol,sex,admitted,readmitted\n{rows}"))
                .unwrap();
        }
        std::fs::write(at("more-chats.jsonl"), chats(100)).unwrap();
        let cached = "cache/models--HuggingFaceTB--SmolLM2-135M-Instruct";
        for model in ["distilgpt2", "smollm2", &format!("{cached}/snapshots/c0ffee")] {
            write_model(&at(model));
        }
        std::fs::create_dir(at(cached).join("refs")).unwrap();
        std::fs::write(at(cached).join("refs/main"), "c0ffee").unwrap();
        Reader { creator: None, joiner: None, folder, saves_invitation: true }
    }

    fn program(&self, who: &str) -> Command {
        let (mut command, folder) = (Command::new(path()), self.folder.path());
        command
            .current_dir(folder)
            .envs(["XDG_DATA_HOME", "HOME"].map(|name| (name, folder.join(who))))
            .envs([("HF_HUB_CACHE", folder.join("cache")), ("HF_HUB_OFFLINE", "1".into())])
            .stdin(Stdio::null());
        command
    }

    /// Replaces the documents' placeholders for the joiner's key.
    fn filled(&self, word: &str) -> String {
        match word {
            "5b0e..." | "5b0e21aa" => Outcome::of(self.program("joiner").args(["--json", "identity"]))
                .object()["key"]
                .as_str()
                .unwrap()
                .into(),
            _ => word.into(),
        }
    }

    /// Runs a page's commands of `driftless` in order, and returns their number.
    fn follows(mut self, text: &str) -> usize {
        let mut commands = commands(text);
        commands.retain(|words| words[0] == "driftless");
        for (index, words) in commands.iter().enumerate() {
            self.types(&words[1..], index + 1 == commands.len());
        }
        commands.len()
    }

    /// Runs one command. A node runs until the next `new` or `run`, and a demo until its first block; every other
    /// command must succeed. If `is_last` is false, a new session first gets a block for later commands to read.
    fn types(&mut self, words: &[String], is_last: bool) {
        println!("driftless {}", words.join(" "));
        assert!(
            !words.iter().any(|word| word.starts_with("--stun")),
            "a test must not contact a real server"
        );
        let mut command = self.program(if words[0] == "join" { "joiner" } else { "creator" });
        if let [arguments @ .., redirect, file] = words
            && redirect == ">"
        {
            let output = Outcome::of(command.args(arguments)).done();
            return std::fs::write(self.folder.path().join(file), output).unwrap();
        }
        command.arg("--json").args(words.iter().map(|word| self.filled(word)));
        match words[0].as_str() {
            "demo" => {
                let mut demo = Running::of(&mut command);
                demo.event("block");
                stop(Some(demo));
            }
            "join" => drop(self.joiner.insert(Running::of(&mut command)).event("joined")),
            "new" | "run" => {
                [self.joiner.take(), self.creator.take()].into_iter().for_each(stop);
                let creator = self.creator.insert(Running::of(&mut command));
                if words[0] == "new" && self.saves_invitation {
                    let created = creator.event("founded");
                    std::fs::write(
                        self.folder.path().join("invitation.txt"),
                        created["invitation"].as_str().unwrap(),
                    )
                    .unwrap();
                }
                if !is_last {
                    let is_ready =
                        |line: &Value| line["event"] == "block" || line["wait"]["matter"] == "beginning";
                    creator.until("a block, or a wait for other sites", is_ready);
                }
            }
            _ => {
                if let Some(creator) = self.creator.as_mut().filter(|_| words.contains(&"--best".into())) {
                    creator.event("validated");
                }
                Outcome::of(&mut command).done();
            }
        }
    }
}

fn stop(running: Option<Running>) {
    if let Some(mut running) = running {
        running.signal(libc::SIGINT);
        running.wait();
    }
}

#[test]
fn the_readme_works_and_its_first_screen_and_the_tutorial_need_only_a_clone() {
    let [readme, tutorial] = FIRST_PAGES.map(read);
    let (first_screen, rest) = readme.split_once("\n## ").unwrap();
    assert!(Reader::in_bare_clone().follows(first_screen) >= 1);
    assert!(Reader::with_own_files().follows(rest) >= 4);
    assert!(Reader::in_bare_clone().follows(&tutorial) >= 4);
}

#[test]
fn the_tutorials_new_prints_at_most_120_words_in_every_kind_of_home() {
    let Some(internet) = Internet::permitted() else { return };
    let line = commands(&read(FIRST_PAGES[1]))[0].join(" ").replace("compute/data/", "");
    let mut started = Vec::new();
    for kind in HomeKind::value_variants() {
        let Ok(residence) = Residence::new(&internet, *kind, None).map_err(driftless_tests::skip) else {
            return;
        };
        let creator = Person::at(&residence.host.inside);
        creator.keeps("tinyshakespeare.txt", std::str::from_utf8(TINY_SHAKESPEARE).unwrap());
        started.push((creator.pastes(&line).unwrap(), creator, residence));
    }
    for (new, ..) in &mut started {
        new.until("training is waiting").unwrap();
        let (_, printed) = new.transcript().split_once('\n').unwrap();
        let words = printed.split_whitespace().filter(|word| !word.starts_with("driftless1-")).count();
        assert!(printed.contains("reach: ") && words <= 120, "{words} words:\n{printed}");
    }
}

#[test]
fn every_command_of_driftless_runs_as_written() {
    for (page, text) in documents() {
        if !FIRST_PAGES.iter().any(|first| page == root().join(first)) {
            println!("{}", page.display());
            Reader::with_own_files().follows(&text);
        }
    }
}

/// These take minutes to hours, or never end. A trailing `--help` succeeds only if everything before it parses.
#[test]
fn the_other_programs_understand_their_commands() {
    for words in
        documents().iter().flat_map(|(_, text)| commands(text)).filter(|words| words[0] != "driftless")
    {
        Outcome::of(Command::new(path().with_file_name(&words[0])).args(&words[1..]).arg("--help")).done();
    }
}
