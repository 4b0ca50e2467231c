//! The help uses standard terms, and the earlier spellings of renamed options keep working.

use driftless_tests::peers::program::{self, Outcome};

/// Words and phrases that have a standard equivalent, such as GPU, site or bootstrap node.
const JARGON: [&str; 22] = [
    "graphics card",
    "gpu card",
    "processor",
    "processors",
    "house",
    "houses",
    "told",
    "shown out",
    "enciphered",
    "drawn",
    "founder",
    "founds",
    "founded",
    "steward",
    "stranger",
    "strangers",
    "seat",
    "seats",
    "entry point",
    "entry points",
    "whoever",
    "nobody",
];

fn assert_plain(name: &str, help: &str) {
    let help = help.to_lowercase();
    let words: Vec<&str> = help.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()).collect();
    let text = format!(" {} ", words.join(" "));
    for word in JARGON {
        assert!(!text.contains(&format!(" {word} ")), "the help of {name} contains {word:?}:\n{help}");
    }
}

fn assert_all_plain(command: &mut clap::Command) {
    let help = command.render_long_help().to_string();
    assert_plain(command.get_name(), &help);
    command.get_subcommands_mut().for_each(assert_all_plain);
}

#[test]
fn no_help_text_contains_jargon() {
    assert_all_plain(&mut driftless::command());
    let bootstrap = Outcome::of(std::process::Command::new(program::bootstrap()).arg("--help"));
    assert_plain("driftless-bootstrap", &bootstrap.done());
}

#[test]
fn the_help_of_import_names_every_model_family() {
    let help = driftless::command().find_subcommand_mut("import").unwrap().render_long_help().to_string();
    for family in ["GPT-2", "Llama", "Mistral", "Qwen2", "Qwen3", "SmolLM3"] {
        assert!(help.contains(family), "{family} is missing:\n{help}");
    }
}

#[test]
fn the_earlier_spelling_of_an_option_means_the_same() {
    let parse = |line: String| {
        format!("{:?}", driftless::command().try_get_matches_from(line.split_whitespace()).unwrap())
    };
    let key = driftless_protocol::basics::identity::Signer::from_seed([1; 32]).key().to_string();
    for (command, current, earlier, value) in [
        ("join x", "--candidate", "--stand", ""),
        ("new x", "--aggregation", "--combine", "median"),
        ("new x", "--missing", "--gaps", "fill"),
        ("new x --private", "--equal-weights", "--equal", ""),
        ("new x --private", "--min-sites", "--start-with", "3"),
        ("reset", "--voters", "--seats", key.as_str()),
    ] {
        let with = |option: &str| parse(format!("driftless {command} {option} {value}"));
        assert_eq!(with(current), with(earlier));
        assert_ne!(with(current), parse(format!("driftless {command}")), "{current} has no effect");
    }
}
