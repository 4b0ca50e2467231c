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
        text.lines().filter(|line| line.starts_with("block ")).count()
    });
    assert!(calm == 1 && verbose > 10, "{calm} {verbose}");
}
