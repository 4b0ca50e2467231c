//! Piped output is calm, and `-v` shows the blocks.

use std::fs::{self, File};

use driftless_tests::peers::process::Process;
use driftless_tests::peers::program::{SMALL, eventually};

use super::User;

#[test]
fn only_the_last_block_is_printed_unless_verbose() {
    let [calm, verbose] = ["", "-v"].map(|flag| {
        let outcome = User::new().runs(&format!(
            "{flag} new plays --data text.txt --model {SMALL} --period 2 --batch 2 --stop-at 3000"
        ));
        assert!(outcome.stderr.contains("plays: ") && outcome.stderr.contains("my share"), "{outcome:?}");
        let text = outcome.done();
        assert!(text.contains("validation loss") && text.contains("the session is complete"), "{text}");
        let height = |line: &str| line.strip_prefix("block ")?.split_once(':')?.0.parse().ok();
        text.lines().filter_map(height).collect::<Vec<usize>>()
    });
    assert!(calm.len() == 1 && calm[0] > 1, "{calm:?}");
    assert!(verbose.len() > 1 && verbose.iter().copied().eq(1..=verbose.len()), "{verbose:?}");
}

/// The tests of `homes` count the words behind each kind of router.
#[test]
fn the_start_of_the_tutorial_is_short_and_plan_has_the_rest() {
    let user = User::new();
    let path = user.home.path().join("printed");
    let (file, mut command) =
        (File::create(&path).unwrap(), user.command("new plays --min-members 2 --data"));
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../compute/data/tinyshakespeare.txt"));
    let _node = Process(command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap());
    let phrases = [
        "driftless join",
        "reach: ",
        "invited",
        "ends after 4.02M tokens",
        "2 peers give a speedup",
        "one more member",
    ];
    let is_whole = |text: &String| phrases.iter().all(|phrase| text.contains(phrase));
    let text = eventually("the start", || fs::read_to_string(&path).ok().filter(is_whole));
    assert!(text.split_whitespace().filter(|word| !word.starts_with("driftless1-")).count() <= 120, "{text}");

    assert!(text.contains("`driftless plan plays`"), "{text}");
    let plan = user.runs("plan plays").done();
    for phrase in ["4.000 passes", "2 peers reach", "is counted", "of memory", "change --end", "--candidate"]
    {
        assert!(plan.contains(phrase) && !plan.contains("4 peers"), "{phrase}: {plan}");
    }
}
