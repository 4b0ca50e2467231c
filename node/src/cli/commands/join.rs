//! `driftless join`: joins a session with an invitation and runs it.

use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::ArgPredicate;
use driftless_protocol::agreed::invitation::{Invitation, InvitationError};
use tokio::sync::watch;

use super::open_sessions;
use crate::cli::error::CommandError;
use crate::cli::foreground::{Foreground, Opening};
use crate::cli::invocation::ExtraOptions;
use crate::cli::kept::{self, PrivacyArguments};
use crate::cli::output::{Output, bytes};
use crate::cli::report::short;
use crate::cli::settings::{NetworkArguments, session_options};
use crate::cli::terms;
use crate::session::node::{JoinProgress, Reading, SessionOptions, private_addresses_note};

/// Characters of an invalid argument that an error shows. It may be an invitation, which is secret.
const SHOWN: usize = 24;

/// Join a session with an invitation and start training.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless join invitation.txt --up 5Mbit --down 20Mbit\n  \
                        cat invitation.txt | driftless join -\n  driftless join driftless1-abc...\n  \
                        driftless join --list boot.example.org")]
pub struct JoinArguments {
    /// The invitation, a file that contains it, or - to read it from standard input.
    #[arg(
        required = false,
        required_unless_present = "list",
        default_value_if("list", ArgPredicate::IsPresent, "")
    )]
    pub invitation: String,
    /// List the open sessions known to this bootstrap node, each with an invitation.
    #[arg(long, value_name = "HOST", conflicts_with = "invitation")]
    pub list: Option<String>,
    /// In a private session, this site's own training data. Otherwise, local copies of the session's dataset
    /// [default: download it from peers].
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// Follow the session without training: keep the model up to date, but contribute nothing.
    #[arg(long)]
    pub follow: bool,
    /// Differential privacy options.
    #[command(flatten)]
    pub privacy: PrivacyArguments,
    /// Network and compute options.
    #[command(flatten)]
    pub network: NetworkArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ScriptFlag {
    /// Let a training script do the training, instead of the built-in engine. `python -m driftless join` passes this.
    #[arg(long, conflicts_with = "follow")]
    pub script: bool,
}

/// Joins and runs until the session ends or is stopped.
pub(crate) async fn run(
    options: &JoinArguments,
    extra: &ExtraOptions,
    dir: PathBuf,
    output: Output,
) -> Result<(), CommandError> {
    let mut typed = extra.settings(&options.network)?;
    if let Some(host) = &options.list {
        let (_, proxy) = typed.resolve(dir)?;
        return open_sessions::run(host, proxy, output).await;
    }
    let invitation = Invitation::from_text(&read_invitation(&options.invitation)?)?;
    typed.settings.contribute = options.follow.then_some(false);
    let (typed, invitation) = kept::joined_before(&dir, typed, invitation)?;
    let (config, proxy) = typed.resolve(dir)?;
    if let Some(path) = options.data.iter().find(|path| !path.exists()) {
        return Err(CommandError::Failed(format!("{}: no such file", path.display())));
    }
    let mut foreground = Foreground::start(&config, proxy, output).await?;
    foreground.uses_script = extra.script;
    foreground.say_started();
    output.note("contacting the peers listed in the invitation");
    if let Some(note) = private_addresses_note(&invitation) {
        output.note(&format!("note: {note}"));
    }
    let id = invitation.session;
    let (sender, receiver) =
        watch::channel(Opening::new(id, &short(id), "asking the invitation's peers for it"));
    let node = foreground.node().clone();
    let own = node.folder().session(id);
    let manifest = match own.exists() {
        true => own.manifest()?,
        false => foreground.before(receiver.clone(), node.fetch_manifest(&invitation)).await??.0,
    };
    if extra.terms.show_terms {
        return terms::show(&own, &manifest, &extra.terms, options.privacy.terms(), output);
    }
    terms::accept(&own, &manifest, &extra.terms, options.privacy.terms(), output)?;
    let mut follows = false;
    let mut progress = |progress| match progress {
        JoinProgress::Manifest { name, parent } => {
            output.note(&match parent {
                None => format!("joining {name}"),
                Some((session, height)) => {
                    format!("joining {name}, which was created from height {height} of session {session}")
                }
            });
            sender.send_modify(|opening| opening.name = name);
        }
        JoinProgress::OnlyFollows { what, remedy } => {
            output.note(&format!("note: {what}\n  - {remedy}"));
            follows = true;
        }
        JoinProgress::FewRows { rows } => {
            output.note(&format!(
                "note: this site has only {rows} rows, so its updates may have little weight"
            ));
        }
        JoinProgress::Fetching { name, length } => {
            // Later files appear in the progress line.
            if sender.borrow().download.is_none() {
                output.note(&format!("fetching {name}, {}", bytes(length)));
            }
            sender.send_modify(|opening| opening.what = format!("fetching {name}"));
        }
        JoinProgress::Arrived { bytes, length } => {
            sender.send_modify(|opening| opening.arrived(bytes, length))
        }
    };
    let reading = Reading { columns: &extra.columns, note: &move |line| output.note(line) };
    let joining = node.join_reading(&invitation, options.data.clone(), reading, config.caps, &mut progress);
    let session = foreground.before(receiver, joining).await??;
    foreground.set_follow_reported(follows);
    kept::keep(&own, &typed, Some(&invitation.to_text()?))?;
    kept::mark_left(node.folder(), session, false);
    node.require_block_of(&invitation);
    let options = with_invitation(session_options(&config), &invitation);
    foreground.open(session, options).await?;
    foreground.run(std::future::pending()).await
}

/// The options of a session that was joined with this invitation.
pub(crate) fn with_invitation(options: SessionOptions, invitation: &Invitation) -> SessionOptions {
    let addresses = invitation.addresses.iter().filter_map(|address| address.parse().ok());
    let peers = addresses.map(|address| (None, address)).collect();
    let invited = Some((invitation.height, invitation.seats.clone()));
    SessionOptions { peers, ticket: invitation.ticket.clone(), invited, ..options }
}

/// Reads an invitation from the argument, a file or standard input. A leading `driftless join` is ignored.
pub(crate) fn read_invitation(argument: &str) -> Result<String, CommandError> {
    let text = read_text(argument)?;
    let bare = text.trim_start().strip_prefix("driftless join ").map(str::to_owned);
    Ok(bare.unwrap_or(text))
}

fn read_text(argument: &str) -> Result<String, CommandError> {
    let limit = 4 * Invitation::MAX_TEXT as u64;
    let mut text = String::new();
    let read = |from: &mut dyn Read, text: &mut String| from.take(limit).read_to_string(text);
    if argument == "-" {
        let path = PathBuf::from("standard input");
        let result = read(&mut std::io::stdin(), &mut text);
        result.map_err(|source| CommandError::File { path, source })?;
        return Ok(text);
    }
    // Text with the invitation prefix is treated as an invitation, valid or not, unless it names a file.
    let path = Path::new(argument);
    let is_text = argument.trim_start().starts_with("driftless") && argument.contains('-') && !path.is_file();
    if is_text {
        return Ok(argument.to_owned());
    }
    match std::fs::File::open(path) {
        Ok(mut file) => {
            let result = read(&mut file, &mut text);
            result.map_err(|source| CommandError::File { path: path.to_owned(), source })?;
            Ok(text)
        }
        // An argument too long for a path is probably an invitation without its prefix.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidFilename) => {
            Err(neither(argument))
        }
        Err(source) => Err(CommandError::File { path: path.to_owned(), source }),
    }
}

fn neither(argument: &str) -> CommandError {
    let mut shown: String = argument.chars().take(SHOWN).collect();
    if shown.len() < argument.len() {
        shown.push('…');
    }
    CommandError::Failed(format!(
        "{shown:?} is neither an invitation nor a file: {}",
        InvitationError::NotAnInvitation
    ))
}
