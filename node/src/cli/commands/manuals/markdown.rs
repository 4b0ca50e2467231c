//! Renders the clap definitions as one Markdown page: the command reference, `docs/reference/commands.md`.

use std::collections::BTreeMap;

use clap::{Arg, Command};

const INTRODUCTION: &str = "\
# Command reference

This page is generated from the definitions behind `--help`. Do not edit it: change the help text and run
`driftless man --out docs/reference/commands.md`. `driftless COMMAND --help` also shows examples.
[Output, units and exit codes](events.md) are described separately.
";

/// The reference of `program` and of all its visible subcommands.
pub(super) fn reference(mut program: Command) -> String {
    // Building fills in what the usage lines need, such as the full name of each subcommand.
    program.build();
    let link = |command: &Command| format!("[`{0}`](#driftless-{0})", command.get_name());
    let mut page =
        format!("{INTRODUCTION}\n{}\n", subcommands(&program).map(link).collect::<Vec<_>>().join(",\n"));
    page += "\n## Options of every command\n";
    page +=
        &table(program.get_arguments().filter(|argument| argument.is_global_set() && is_visible(argument)));
    page.extend(subcommands(&program).map(|command| section(&program, command)));
    page
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

/// A command's section, followed by those of its subcommands.
fn section(program: &Command, command: &Command) -> String {
    let name = command.get_bin_name().unwrap_or(command.get_name());
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let mut text = format!("\n## {name}\n\n{}\n\n", escaped(about.trim()));
    let usage = command.clone().render_usage().to_string();
    for form in usage.trim_start_matches("Usage:").lines().map(str::trim) {
        // The heading already says that much.
        if form != format!("{name} [OPTIONS]") {
            text += &format!("- Usage: `{form}`\n");
        }
    }
    let mut own = Vec::new();
    let mut shared = BTreeMap::<&str, Vec<String>>::new();
    for argument in arguments(command) {
        match (argument.get_long(), described_by(program, argument)) {
            (Some(long), Some(other)) if other != command.get_name() => {
                shared.entry(other).or_default().push(format!("`--{long}`"));
            }
            _ => own.push(argument),
        }
    }
    text += &table(own.into_iter());
    for (other, flags) in shared {
        text += &format!("\nAs for [`{other}`](#driftless-{other}): {}.\n", flags.join(", "));
    }
    text.extend(subcommands(command).map(|inner| section(program, inner)));
    text
}

/// The name of the command whose section describes an option: the largest of those that have it with the same help.
fn described_by<'a>(program: &'a Command, argument: &Arg) -> Option<&'a str> {
    let is_same = |other: &Arg| other.get_long() == argument.get_long() && row(other) == row(argument);
    let sharing = subcommands(program).filter(|command| arguments(command).any(is_same));
    sharing.max_by_key(|command| arguments(command).count()).map(Command::get_name)
}

/// A command's visible arguments, without those of every command.
fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|argument| !argument.is_global_set() && is_visible(argument))
}

fn is_visible(argument: &Arg) -> bool {
    !argument.is_hide_set() && argument.get_id() != "help"
}

fn row(argument: &Arg) -> String {
    format!("| `{}` | {} |\n", argument.to_string().replace('|', "\\|"), cell(&description(argument)))
}

/// A table of the arguments, or nothing if there are none.
fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = arguments.map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| Argument | Description |\n|---|---|\n{rows}") }
}

/// An argument's help, with its aliases, possible values and default.
fn description(argument: &Arg) -> String {
    let mut text =
        argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let help_has_default = text.contains("[default");
    let mut add = |label: &str, items: Vec<String>| {
        if !items.is_empty() {
            text += &format!(" [{label}: {}]", items.join(", "));
        }
    };
    let aliases =
        argument.get_all_aliases().unwrap_or_default().into_iter().map(|alias| format!("`--{alias}`"));
    add("also", argument.get_short().map(|short| format!("`-{short}`")).into_iter().chain(aliases).collect());
    if argument.get_action().takes_values() {
        let values = argument
            .get_possible_values()
            .into_iter()
            .filter(|value| !value.is_hide_set() && !argument.to_string().contains("true|false"));
        add("values", values.map(|value| format!("`{}`", value.get_name())).collect());
        let defaults = argument.get_default_values().iter().filter(|_| !help_has_default);
        add("default", defaults.map(|value| value.display().to_string()).collect());
    }
    text
}

/// Text as the content of a table cell.
fn cell(text: &str) -> String {
    escaped(&text.split_whitespace().collect::<Vec<_>>().join(" ")).replace('|', "\\|")
}

/// Escapes what Markdown would read as HTML or emphasis, outside code spans.
fn escaped(text: &str) -> String {
    let escape = |(index, part): (usize, &str)| match index % 2 {
        0 => part.replace('<', "\\<").replace('*', "\\*").replace('~', "\\~"),
        _ => part.to_owned(),
    };
    text.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_option_is_described_once_and_named_by_the_other_commands() {
        let command = |(name, help): (&'static str, &'static str)| {
            Command::new(name).arg(Arg::new("up").long("up").help(help))
        };
        let commands = [("new", "A limit"), ("join", "A limit"), ("plan", "A forecast")].map(command);
        let page = reference(Command::new("driftless").subcommands(commands));
        assert_eq!(["A limit", "A forecast"].map(|help| page.matches(help).count()), [1, 1], "{page}");
        assert_eq!(page.matches("As for [`join`](#driftless-join): `--up`.").count(), 1, "{page}");
    }

    #[test]
    fn visible_arguments_become_rows_and_hidden_ones_do_not() {
        let mode = Arg::new("mode").long("mode").alias("way").value_name("A|B").help("Use <a> | `<b>`");
        let train = Command::new("train")
            .about("Train it")
            .arg(mode.value_parser(["a", "b"]).default_value("a"))
            .arg(Arg::new("secret").long("secret").hide(true));
        let program = Command::new("driftless").subcommands([train, Command::new("__child").hide(true)]);
        let page = reference(program);
        let row = r"| `--mode <A\|B>` | Use \<a> \| `<b>` [also: `--way`] [values: `a`, `b`] [default: a] |";
        assert!(page.contains("\n## driftless train\n") && page.contains(row), "{page}");
        assert!(!page.contains("secret") && !page.contains("__child"), "{page}");
    }
}
