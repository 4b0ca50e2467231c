//! The list of commands in `driftless --help`, grouped by task. clap itself can only print one flat list.

/// Each task with its commands, and a summary of each that fits on one line.
const TASKS: &[(&str, &[(&str, &str)])] = &[
    (
        "Everyday commands",
        &[
            ("demo", "Train a small model with several peers on this machine"),
            ("new", "Create a session and print its invitation"),
            ("join", "Join a session with an invitation"),
            ("status", "Show progress, or what this peer is waiting for"),
            ("run", "Resume the sessions in the data folder"),
            ("stop", "Stop running sessions"),
        ],
    ),
    (
        "Use the model",
        &[
            ("sample", "Generate text"),
            ("chat", "Chat with a language model"),
            ("eval", "Compute the validation loss and other metrics"),
            ("predict", "Predict the label of each row of a table"),
            ("export", "Export the model"),
        ],
    ),
    (
        "Prepare a session",
        &[
            ("plan", "Estimate traffic, time, memory and disk space"),
            ("preview", "Show how a text dataset is read"),
            ("summarize", "Write a summary of this site's table for the other sites"),
            ("schema", "Merge the sites' summaries into a schema"),
            ("import", "Check a pretrained model and copy it to the data folder"),
            ("bench", "Benchmark this machine"),
        ],
    ),
    (
        "Manage sessions",
        &[
            ("list", "List the sessions in the data folder"),
            ("change", "Change the end, learning rate or period for all members"),
            ("pause", "Pause training"),
            ("resume", "Resume training after a pause"),
            ("finish", "Finish the current round, then leave"),
            ("leave", "Leave a session immediately"),
            ("remove", "Delete a session's folder"),
            ("serve", "Stay online so that members can fetch the final model"),
            ("reset", "Replace voters that have left for good"),
        ],
    ),
    (
        "Manage members",
        &[
            ("invite", "Print an invitation"),
            ("accept", "Connect to a joiner that has sent a reply"),
            ("invitations", "List the invitations that can still be used"),
            ("revoke", "Remove a member or revoke an invitation"),
            ("members", "List the members and what they contributed"),
        ],
    ),
    (
        "Check a session",
        &[
            ("history", "List the blocks and the updates that they count"),
            ("verify", "Verify a session's folder"),
            ("audit", "Show what this site has sent, and its privacy budget"),
        ],
    ),
    (
        "Set up this machine",
        &[
            ("set", "Set limits on bandwidth, hours, CPU, memory and disk"),
            ("dashboard", "Print the dashboard's address"),
            ("service", "Run the node in the background"),
            ("doctor", "Diagnose this machine and its network"),
            ("devices", "List the GPUs"),
            ("identity", "Print this peer's key"),
            ("completions", "Print a shell completion script"),
            ("man", "Write the man pages"),
        ],
    ),
];

/// clap's template for the program's help.
pub(super) fn template() -> String {
    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (task, commands) in TASKS {
        text += &format!("\n{task}:\n");
        text.extend(commands.iter().map(|(name, summary)| format!("  {name:13}{summary}\n")));
    }
    text + "\n`driftless help COMMAND` describes a command.\n\nOptions:\n{options}{after-help}"
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory};

    use super::*;
    use crate::cli::tree::CommandLine;

    fn visible(command: &Command) -> impl Iterator<Item = &Command> {
        command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
    }

    #[test]
    fn every_command_is_in_one_group() {
        let program = CommandLine::command();
        let mut commands: Vec<&str> = visible(&program).map(Command::get_name).collect();
        let mut listed: Vec<&str> =
            TASKS.iter().flat_map(|(_, commands)| *commands).map(|(name, _)| *name).collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
    }

    fn check_help(command: &Command) {
        let (short, long) =
            (command.clone().render_help().to_string(), command.clone().render_long_help().to_string());
        for line in short.lines().chain(long.lines()) {
            assert!(line.chars().count() <= 80, "the help of {} is too wide: {line}", command.get_name());
        }
        visible(command).for_each(check_help);
    }

    #[test]
    fn all_help_fits_into_80_columns_and_every_command_has_an_example() {
        let mut program = CommandLine::command();
        program.clone().debug_assert();
        program.build();
        check_help(&program);
        for command in visible(&program) {
            assert!(
                command.clone().render_long_help().to_string().contains("Example"),
                "{}",
                command.get_name()
            );
        }
    }

    #[test]
    fn the_short_help_of_new_join_and_demo_fits_on_one_screen() {
        let mut program = CommandLine::command();
        program.build();
        for name in ["new", "join", "demo"] {
            let help = program.find_subcommand_mut(name).unwrap().render_help().to_string();
            assert!(help.lines().count() < 24, "{help}");
        }
    }
}
