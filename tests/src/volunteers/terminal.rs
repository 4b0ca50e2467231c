//! Piped output is calm, and `-v` shows the blocks.

use driftless_tests::peers::program::SMALL;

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
