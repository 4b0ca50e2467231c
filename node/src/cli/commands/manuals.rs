//! `driftless completions` and `driftless man`, generated from the same definitions as `--help`.

mod markdown;

use std::path::PathBuf;

use clap::Args;
use clap_complete::Shell;
use driftless_output::{Destination, Inputs, OutputFolder};
use serde_json::json;

use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::output::Output;

/// Print a shell completion script.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Example: driftless completions bash > ~/.local/share/bash-completion/completions/driftless"
)]
pub(crate) struct CompletionsOptions {
    /// The shell to generate the script for.
    pub shell: Shell,
}

/// Write a man page for every command, or the command reference as Markdown.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless man --out ~/.local/share/man/man1")]
pub(crate) struct ManOptions {
    /// The folder for the man pages, or a file ending in .md for the Markdown reference.
    #[arg(long, value_name = "DIR|FILE.md")]
    pub out: PathBuf,
}

pub(crate) fn completions(options: &CompletionsOptions, output: Output) -> Result<(), CommandError> {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut for_people(), "driftless", &mut script);
    let script = String::from_utf8_lossy(&script);
    output.result(&json!({ "event": "completions", "script": script }), || script.trim_end().to_owned());
    Ok(())
}

pub(crate) fn man(ManOptions { out }: &ManOptions, output: Output) -> Result<(), CommandError> {
    if out.extension() == Some("md".as_ref()) && !out.is_dir() {
        files::write(out, markdown::reference(crate::command()), &Inputs::default())?;
        let file = out.display().to_string();
        output.result(&json!({ "event": "man", "file": file }), || {
            format!("wrote the command reference to {file}")
        });
        return Ok(());
    }
    let is_page = |name: &str| {
        name.starts_with("driftless")
            && std::fs::read_to_string(out.join(name)).is_ok_and(|page| page.contains("\n.TH "))
    };
    let written = Destination::open(out).and_then(|found| {
        let folder = OutputFolder::at(found.with_earlier(is_page))?;
        clap_mangen::generate_to(crate::command(), folder.staging())?;
        folder.commit(&Inputs::default(), |_| false)
    });
    written.map_err(files::failed(out))?;
    let folder = out.display().to_string();
    output
        .result(&json!({ "event": "man", "folder": folder }), || format!("wrote the man pages to {folder}"));
    Ok(())
}

/// The command tree without hidden subcommands, which the generators would otherwise include.
fn for_people() -> clap::Command {
    let all = crate::command();
    let shown = all.get_subcommands().filter(|command| !command.is_hide_set());
    clap::Command::new("driftless")
        .version(env!("CARGO_PKG_VERSION"))
        .args(all.get_arguments())
        .subcommands(shown)
}
