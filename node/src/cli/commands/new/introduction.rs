//! What `new` says about a session's end, its voters and its speedup.

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::Manifest;

use crate::creation::outlook::{self, Outlook};
use crate::daemon::foreground::count;
use crate::daemon::summary::{selector, unit};
use crate::terminal::hints::dir_flag;
use crate::terminal::output::Output;
use driftless_runtime::session::wait::dependence;
use driftless_runtime::store::Folder;

/// Prints the end and the speedup of a session of the data `folder`, and stores the details.
pub(super) fn print(folder: &Folder, manifest: &Manifest, outlook: Outlook, output: Output) {
    let (Outlook { speedup, mut details }, own) = (outlook, folder.session(manifest.id()));
    let unit = unit(manifest);
    if let Some(end) = manifest.stop_at.filter(|_| own.stays_online() && !manifest.method.is_exact()) {
        details.push(format!(
            "note: the session ends with its learning rate schedule, after {end} {unit}, and this peer then stays online. \
             `driftless change --end` moves the end, and a session created with --forever has none"
        ));
    }
    // A creator that asks for a sole voter knows that the session depends on it.
    let needs_all =
        manifest.committee.needs_every_seat() && !matches!(manifest.committee, Committee::SoleVoter { .. });
    let voters = manifest.committee.initial_seats().len();
    details.extend(needs_all.then(|| format!("note: {}", dependence(manifest, voters, true))));
    outlook::keep_details(&own, &details, output);

    let end = match manifest.stop_at {
        Some(tokens) if manifest.features().pooled_epochs.is_some() => {
            format!("ends after {} {unit}, or more or fewer once the sites' rows are known", count(tokens))
        }
        Some(tokens) => format!("ends after {} {unit}", count(tokens)),
        None if manifest.features().early_stopping => "ends when the validation loss stops improving".into(),
        None => "runs until it is stopped".into(),
    };
    let pause = match manifest.committee {
        _ if !needs_all => "",
        Committee::Elected { .. } => ", and pauses while this peer is offline",
        _ => ", and pauses while any voter is offline",
    };
    output.note(&format!("note: training {end}{pause}"));
    if !outlook::shows_details(output) {
        let command = format!("`driftless plan {}{}`", selector(folder, manifest), dir_flag());
        output.note(&match speedup {
            Some(speedup) => format!("plan: {speedup}; see {command}"),
            None => format!("plan: {command} shows the estimated costs"),
        });
    }
}
