//! Tests the documentation as a reader uses it: runs its commands as written, and follows its links and paths.

mod references;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use driftless_compute::TINY_SHAKESPEARE;
use driftless_tests::peers::program::{Outcome, Running, path};
use serde_json::Value;
use tempfile::TempDir;

use crate::adapters::{chats, write_model};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The Markdown files of a folder, with their text.
fn pages(folder: &Path, with_subfolders: bool) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for path in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && with_subfolders {
            found.extend(pages(&path, true));
        } else if path.extension() == Some("md".as_ref()) {
            found.push((path.clone(), std::fs::read_to_string(path).unwrap()));
        }
    }
    found
}

fn documents() -> Vec<(PathBuf, String)> {
    [pages(root(), false), pages(&root().join("docs"), true)].concat()
}

/// The lines of code blocks that call one of our programs, as words.
fn commands(text: &str) -> Vec<Vec<String>> {
    let lines = text.split("```").skip(1).step_by(2).flat_map(str::lines);
    lines.filter(|line| line.starts_with("driftless")).map(|line| shlex::split(line).unwrap()).collect()
}

/// A session's creator and a joiner, each with a data folder, and the files that the documents mention.
struct Reader {
    creator: Option<Running>,
    joiner: Option<Running>,
    folder: TempDir,
}

impl Reader {
    fn new() -> Reader {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        std::fs::write(at("plays.txt"), &TINY_SHAKESPEARE[..200_000]).unwrap();
        std::os::unix::fs::symlink(root().join("compute"), at("compute")).unwrap();
        std::fs::write(at("other.txt"), &TINY_SHAKESPEARE[200_000..204_000]).unwrap();
        std::fs::write(at("chats.jsonl"), chats(600)).unwrap();
        std::fs::copy(root().join("tables/src/tests/data/patients.xlsx"), at("patients.xlsx")).unwrap();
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
        for model in ["distilgpt2", "smollm2"] {
            std::fs::create_dir(at(model)).unwrap();
            write_model(&at(model));
        }
        Reader { creator: None, joiner: None, folder }
    }

    fn program(&self, who: &str) -> Command {
        let (mut command, folder) = (Command::new(path()), self.folder.path());
        command.current_dir(folder).env("XDG_DATA_HOME", folder.join(who)).stdin(Stdio::null());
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

    /// Runs one command. A node runs until the next `new` or `run`, and a demo until its first block; every other
    /// command must succeed. If `is_last` is false, a new session first gets a block for later commands to read.
    fn types(&mut self, words: &[String], is_last: bool) {
        println!("driftless {}", words.join(" "));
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
                if words[0] == "new" {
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
fn every_command_of_driftless_runs_as_written() {
    for (page, text) in documents() {
        println!("{}", page.display());
        let mut reader = Reader::new();
        let mut commands = commands(&text);
        commands.retain(|words| words[0] == "driftless");
        for (index, words) in commands.iter().enumerate() {
            reader.types(&words[1..], index + 1 == commands.len());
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

/// Whether a heading of `page` has this anchor, by GitHub's rule: lower case, hyphens for spaces, no punctuation.
fn has_anchor(page: &Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(page).unwrap();
    text.lines().filter(|line| line.starts_with('#')).any(|line| {
        let title = line.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        title.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "") == anchor
    })
}

#[test]
fn every_document_is_linked_and_every_link_and_path_is_there() {
    let readme = std::fs::read_to_string(root().join("README.md")).unwrap();
    for (page, text) in documents() {
        let name = page.strip_prefix(root()).unwrap().to_str().unwrap();
        assert!(name == "README.md" || readme.contains(&format!("]({name})")), "{name} is not linked");
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            assert!(target.exists(), "{name}: {link}");
            assert!(anchor.is_empty() || has_anchor(&target, anchor), "{name}: {link}");
        }
        for quoted in text.split('`').skip(1).step_by(2).filter(|quoted| !quoted.contains([' ', '*'])) {
            let is_ours =
                quoted.split_once('/').is_some_and(|(first, _)| root().join(first).join("src").is_dir());
            assert!(!is_ours || root().join(quoted).exists(), "{name}: {quoted}");
        }
    }
}

fn read(name: &str) -> String {
    std::fs::read_to_string(root().join(name)).unwrap()
}

/// The numbers of a text, as they are written.
fn numbers(text: &str) -> Vec<&str> {
    let parts = text.split(|letter: char| !letter.is_ascii_digit() && !".,".contains(letter));
    parts.map(|part| part.trim_matches(['.', ','])).filter(|part| !part.is_empty()).collect()
}

#[test]
fn each_figure_of_the_readme_is_in_the_benchmarks() {
    let (readme, benchmarks) = (read("README.md"), read("docs/research/benchmarks.md"));
    let headline = readme.split("**").nth(1).unwrap();
    let table = readme.split_once("## Figures").unwrap().1.split_once("\n## ").unwrap().0;
    let (figures, measured) = ([numbers(headline), numbers(table)].concat(), numbers(&benchmarks));
    assert!(figures.len() > 10, "{figures:?}");
    for figure in figures {
        assert!(measured.contains(&figure), "docs/research/benchmarks.md lacks {figure}");
    }
}

#[test]
fn the_guides_are_short_and_name_no_rules() {
    let readme = read("README.md");
    let rows = readme.split_once("## Documentation").unwrap().1.split_once("| Look up").unwrap().0;
    let guides = rows.split("](").skip(1).map(|link| read(link.split_once(')').unwrap().0));
    let all: String = guides.chain([readme.clone()]).collect();
    assert!(!all.contains("`rules`") && !all.contains("--rules"));
    for (text, most) in [(all, 16_000), (read("docs/research/benchmarks.md"), 3_500)] {
        let words = text.split_whitespace().count();
        assert!((1_000..=most).contains(&words), "{words} words");
    }
}
