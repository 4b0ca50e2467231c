//! What `join` does if the inviter does not answer: it prints a reply and waits, or names the step that is missing.

use std::time::{Duration, Instant};

use driftless_protocol::agreed::invitation::Invitation;
use serde_json::json;

use super::join::Options;
use crate::daemon::download::Found;
use crate::daemon::host::Host;
use crate::daemon::reach::{self, Changes, NextStep, RELAY_COMMAND, SUGGESTED_STUN, Verdict};
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::prompt;
use crate::terminal::report::short;
use driftless_runtime::session::node::{Nat, NodeError, Reply, has_port};
use driftless_runtime::store::Folder;
use driftless_runtime::text::quoted;

/// An inviter that can be reached has answered by then.
const SILENCE: Duration = Duration::from_secs(8);
/// How long a reply may take to be accepted, with `--wait` and on a terminal.
const LONG_WAIT: Duration = Duration::from_secs(24 * 3600);
const TERMINAL_WAIT: Duration = Duration::from_secs(3600);

/// Fetches an invitation's manifest. Also returns whether a reply was printed.
pub(super) async fn inspect(
    host: &mut Host,
    invitation: &Invitation,
    options: &Options,
    output: Output,
) -> Result<(Found, bool), CommandError> {
    let (folder, began) = (host.folder().clone(), Instant::now());
    let mut found = None;
    let advising = async {
        found = diagnose(&folder, invitation).await;
        if let Some((NextStep::Reply, verdict)) = &found {
            say_reply(&folder, invitation, verdict, output);
        }
        std::future::pending().await
    };
    let mut outcome = tokio::select! {
        outcome = host.inspect(invitation, output) => outcome,
        never = advising => never,
    };
    let has_replied = matches!(found, Some((NextStep::Reply, _)));
    if has_replied
        && (options.wait || !options.yes && prompt::is_possible(output))
        && outcome.as_ref().is_err_and(is_silence)
    {
        let (wait, words) = if options.wait { (LONG_WAIT, "a day") } else { (TERMINAL_WAIT, "an hour") };
        output.note(&format!(
            "waiting up to {words} for the reply to be accepted; the inviting node must be running"
        ));
        while outcome.as_ref().is_err_and(is_silence) && began.elapsed() < wait {
            outcome = host.inspect(invitation, output).await;
        }
    }
    match (outcome, found) {
        (Err(error), Some((step, verdict))) if is_silence(&error) => Err(CommandError::Failed(format!(
            "{error}\n\n{}",
            advice(step, &verdict, &folder, invitation, options)
        ))),
        (outcome, _) => Ok((outcome?, has_replied)),
    }
}

/// Prints a reply for a member that joins again and finds no peer, as after a change of its address.
pub(super) async fn reply_if_alone(folder: Folder, invitation: Invitation, output: Output) {
    if let Some((NextStep::Reply, verdict)) = diagnose(&folder, &invitation).await
        && verdict.exposure.peers.is_empty()
    {
        say_reply(&folder, &invitation, &verdict, output);
    }
}

/// Gives the inviter time to answer, and then asks the folder's node what could help.
async fn diagnose(folder: &Folder, invitation: &Invitation) -> Option<(NextStep, Verdict)> {
    tokio::time::sleep(SILENCE).await;
    let verdict = reach::ask(folder, None, Changes::default()).await.ok()?;
    Some((NextStep::between(&verdict.exposure, &invitation.addresses)?, verdict))
}

/// Compares texts, because that is all that a node in another process returns.
fn is_silence(error: &CommandError) -> bool {
    error.to_string().starts_with(&NodeError::Unreachable(String::new()).to_string())
}

fn say_reply(folder: &Folder, invitation: &Invitation, verdict: &Verdict, output: Output) {
    let Ok(Some(signer)) = folder.identity() else { return };
    if verdict.exposure.router.is_open() {
        verdict.say(output);
    }
    let addresses = verdict.exposure.addresses.iter().filter(|address| has_port(address)).cloned().collect();
    let reply = Reply::new(invitation.session, signer.key(), addresses).to_text();
    output.object(&json!({ "event": "reply", "session": short(invitation.session), "reply": reply }));
    output.note(&format!(
        "The inviting node does not answer, so it must dial this one. Send this command to the person who invited you:\n  \
         driftless accept {reply}"
    ));
}

fn advice(
    step: NextStep,
    verdict: &Verdict,
    folder: &Folder,
    invitation: &Invitation,
    options: &Options,
) -> String {
    let id = short(invitation.session);
    let again = |stun| repeated(folder, invitation, options, stun);
    let text = match step {
        NextStep::Reply => {
            return format!(
                "The reply stays valid. While you pass it on, keep trying with:\n  {}",
                again(None)
            );
        }
        NextStep::OwnAddress if verdict.exposure.nat == Nat::NoAnswer => format!(
            "it must dial this machine, but the STUN server reports no public address. Try another as HOST:\n  {}",
            again(Some("HOST"))
        ),
        NextStep::OwnAddress => format!(
            "it must dial this machine's public address. To ask a STUN server for it, run:\n  {}",
            again(Some(SUGGESTED_STUN))
        ),
        NextStep::InvitersAddress => format!(
            "its invitation needs a public IPv4 address. Ask the person who invited you to run this, and join with the \
             invitation that it prints:\n  driftless invite {id} --stun {SUGGESTED_STUN}"
        ),
        NextStep::Relay => format!(
            "the two networks allow no direct connection. Share a mesh VPN such as Tailscale, or run this on a machine with a \
             public address:\n  {RELAY_COMMAND}\nAsk the person who invited you to run this with that machine as HOST, and \
             join with the invitation that it prints:\n  driftless invite {id} --bootstrap HOST"
        ),
    };
    let withheld = verdict.is_withheld.then(|| {
        let names = verdict.readable.join(" and ");
        format!("Your router was not asked to open a port, because anyone could then read {names}; another --dir avoids that.\n")
    });
    format!("{}If the inviting node is running in another network, {text}", withheld.unwrap_or_default())
}

/// This process's command with `--wait` and this STUN server. It keeps the other flags, which may protect the user's data.
fn repeated(folder: &Folder, invitation: &Invitation, options: &Options, stun: Option<&str>) -> String {
    let flags = stun.map_or("--wait".into(), |server| format!("--stun {server} --wait"));
    let whole = || {
        let words = std::env::args_os().skip(1).map(|word| word.into_string().ok());
        let mut words: Vec<String> = words.collect::<Option<_>>()?;
        // A proxy's URL may have a password.
        let at = words
            .iter()
            .position(|word| *word == options.invitation)
            .filter(|_| options.network.remembered.proxy.is_none())?;
        if !std::path::Path::new(&options.invitation).is_file() {
            // An invitation is too long and too secret for a printed command.
            let file = format!("invitation-{}", short(invitation.session));
            folder.put(&file, invitation.to_text().ok()?.as_bytes()).ok()?;
            words[at] = folder.path().join(file).to_str()?.into();
        }
        let words: Vec<String> =
            words.iter().filter(|word| !["--", "--wait"].contains(&word.as_str())).map(quoted).collect();
        Some(format!("driftless {} {flags}", words.join(" ")))
    };
    whole().unwrap_or_else(|| format!("the same command with {flags}"))
}
