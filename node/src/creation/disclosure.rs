//! Who gets the training data of a new session, decided from its finished manifest whichever options produced it.

use driftless_protocol::agreed::manifest::{Admission, Held, Manifest};

use super::request::Request;
use super::source::Source;
use crate::error::CommandError;
use crate::terminal::output::Output;

/// File names that a note lists at most.
const NAMED: usize = 4;

/// Keeps an invited session that is not closed from peers without a valid invitation, if that `is_wanted`.
pub(super) fn restrict_readers(manifest: &mut Manifest, is_wanted: bool) {
    let applies = is_wanted && !manifest.features().closed && manifest.admission != Admission::Open;
    (manifest.invited_readers, manifest.revocable_readers) = (applies, applies);
}

/// Refuses a manifest that shares the data in spite of `--private`, and tells the user who gets what.
pub(crate) fn check(request: &Request, manifest: &Manifest, output: Output) -> Result<(), CommandError> {
    let is_public = manifest.features().is_public();
    let has_samples = manifest.recipe.as_ref().is_some_and(|recipe| recipe.samples.is_some());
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
    let part = if matches!(request.source, Source::Table(_)) { "the used columns of " } else { "" };
    output.note(&format!("note: {who} receives a copy of {part}{names}; --private keeps it here"));
    if is_public && manifest.admission != Admission::Open {
        output.note("warning: an invitation is needed only to train in this session. To require one for reading too, remove [extensions.invited_readers] from the manifest");
    }
    Ok(())
}
