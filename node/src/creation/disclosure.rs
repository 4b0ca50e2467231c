//! Who gets the training data of a new session, decided from its finished manifest whichever options produced it.

use driftless_protocol::agreed::manifest::{Admission, Held, Manifest};

use super::request::Request;
use super::source::Source;
use crate::error::CommandError;
use crate::terminal::output::Output;

/// File names that a note lists at most.
const NAMED: usize = 4;

/// Sets the extensions `invited_readers` and `revocable_readers` if they apply: both if the restriction `is_new`, and otherwise those
/// that the manifest has. Elsewhere they would only keep earlier releases out.
pub(super) fn restrict_readers(manifest: &mut Manifest, is_new: bool) {
    let (features, mut extensions) = (manifest.features(), manifest.extensions());
    let applies = features.extensions && !features.closed && manifest.admission != Admission::Open;
    extensions.invited_readers = applies && (is_new || extensions.invited_readers);
    extensions.revocable_readers = extensions.invited_readers && (is_new || extensions.revocable_readers);
    manifest.set_extensions(extensions);
}

/// Refuses a manifest that shares the data in spite of `--private`, and tells the user who gets what.
pub(crate) fn check(request: &Request, manifest: &Manifest, output: Output) -> Result<(), CommandError> {
    let is_public = manifest.features().is_public();
    let has_samples = manifest.extensions().recipe.is_some_and(|recipe| recipe.samples.is_some());
    if manifest.model.is_external() && !has_samples {
        output.note("note: every invited peer receives the model's parameters. The dataset is not sent");
        return Ok(());
    }
    let Held::ByAll { files, .. } = manifest.data.held() else {
        output.note("The data stays on this machine. Each peer that joins brings its own with --data FILE.");
        if is_public {
            output.note(
                "warning: this session is open: any peer that can connect gets the manifest, the model and every site's \
                 updates, without an invitation. Updates can reveal the data that they were computed from. A session created \
                 with --private and without --open shows them to invited peers only",
            );
        }
        return Ok(());
    };
    let mut names: Vec<String> = files.iter().take(NAMED).map(|file| file.name.clone()).collect();
    names.extend((files.len() > NAMED).then(|| format!("{} more files", files.len() - NAMED)));
    names.extend(has_samples.then(|| "the dataset's tokens".into()));
    let names = names.join(" and ");
    if request.sites.are_private {
        let remedy = match &request.source {
            Source::Manifest(file) => format!(
                "Remove the `data` section from {}, or print the manifest again with --private",
                file.path.display()
            ),
            Source::Parent(_) => {
                "A session continued with --from keeps its shared dataset. To train on private data, \
                                export its model and pass that folder to --from"
                    .into()
            }
            _ => "Leave --private out to share the data".into(),
        };
        return Err(CommandError::Usage(format!(
            "--private was given, but this session's manifest shares {names} with every peer that joins. {remedy}"
        )));
    }
    let who = if is_public { "any peer that can connect" } else { "only an invited peer" };
    output.note(&format!("note: {who} receives a copy of {names}; --private keeps it here"));
    if is_public && manifest.admission != Admission::Open {
        output.note(&format!("warning: an invitation is needed only to train in this session. To require one for reading too, {}", remedy_for_readers(request, manifest)));
    }
    if request.privacy.is_some() {
        output.note(
            "warning: --privacy-budget adds noise to updates only, and does not protect data that is shared",
        );
    }
    Ok(())
}

fn remedy_for_readers(request: &Request, manifest: &Manifest) -> &'static str {
    match &request.source {
        _ if !manifest.features().extensions => "use the newest rules",
        Source::Manifest(_) => "add a table [extensions.invited_readers] with `value = true` to the manifest",
        _ => "pass --committee sole-voter",
    }
}
