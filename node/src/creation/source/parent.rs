//! A session that continues from another session's state.

use std::path::Path;

use driftless_compute::DataError;
use driftless_datasets::preparation::{self, OtherSamples};
use driftless_presets::settings::ExpectedPeers;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, Held, Manifest, PlannedLink};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::model::Model;
use driftless_protocol::planner::Line;

use super::model::LASTING_RATE;
use super::other_data;
use super::texts::TextOptions;
use crate::creation::request::{Created, Creator, Request, Voters};
use crate::creation::{hub, successor};
use crate::error::CommandError;
use crate::states::earlier::{Earlier, state_at};
use crate::terminal::output::Output;
use crate::terminal::verification::with_progress;
use driftless_runtime::offline;
use driftless_runtime::store::SessionFolder;

/// The session to continue, and what the creator says about it.
pub(crate) struct Parent {
    pub folder: SessionFolder,
    pub manifest: Box<Manifest>,
    /// The state to continue from, unless it is the latest.
    pub earlier: Option<Earlier>,
    /// The model, if one was given; it must be the parent's.
    pub model: Option<Model>,
    pub text: TextOptions,
}

/// The session that the value of `--from` names in the data folder `dir`. `None` means that it names a pretrained model.
pub(crate) fn find(from: &Path, dir: &Path) -> Result<Option<SessionFolder>, CommandError> {
    let is_gguf = from.is_file() && from.extension() == Some("gguf".as_ref());
    let is_model =
        is_gguf || (from.is_dir() && !from.join("chain").is_dir() && !from.join("sessions").is_dir());
    let Some(text) = from.to_str().filter(|_| !is_model) else { return Ok(None) };
    match offline::find(dir, Some(text)) {
        Err(_) if hub::Name::of_model(from).is_some() => Ok(None),
        Err(error) if !from.exists() => {
            Err(CommandError::Failed(format!("--from {text:?}: there is no such folder, and {error}")))
        }
        Ok(parent) if parent.manifest().is_ok_and(|signed| signed.manifest().model.is_external()) => {
            Err(CommandError::Failed(format!(
                "--from {text:?}: a script trains this session's model. To continue, load the output of `driftless \
                 export` into the model and call `driftless.create` again"
            )))
        }
        Ok(parent) if parent.manifest().is_ok_and(|signed| signed.manifest().method.is_exact()) => {
            Err(CommandError::Failed(format!(
                "--from {text:?}: an exact fit cannot be continued. Create a new session without --from"
            )))
        }
        found => Ok(Some(found?)),
    }
}

impl Parent {
    /// Verifies the parent's folder and creates a session from its state.
    pub(in crate::creation) fn create(
        &self,
        request: &Request,
        creator: Creator<'_>,
    ) -> Result<Created, CommandError> {
        let (Creator { signer, scratch, output, .. }, mut data) = (creator, request.data.clone());
        let mut has_other_data = false;
        if self.manifest.model.is_of_texts() || self.manifest.data.schema().is_some() {
            // The files get the form in which the parent stores its own.
            match preparation::for_session(
                &self.manifest,
                &self.folder.blobs(),
                &data,
                (&self.text.columns, request.encoding),
                scratch,
            ) {
                Err(DataError::Other(error)) if error.is::<OtherSamples>() => {
                    has_other_data = self.manifest.model.is_of_texts()
                }
                prepared => {
                    let notes;
                    (data, notes) = prepared?;
                    notes.iter().for_each(|line| output.note(line));
                }
            }
        }
        let mut options = successor::SuccessionOptions {
            name: request.name.clone(),
            model: self.model,
            data,
            tokenizer: self.text.tokenizer.clone(),
            overrides: request.overrides,
            committee: request
                .voters
                .clone()
                .unwrap_or_else(|| self.voters(output))
                .committee(signer.key())?,
            admission: request.admission(signer.key()),
            combine: request.overrides.combine,
            pacing: request.pacing,
            stop_at: request.stop_at,
        };
        let parent = with_progress(output, |on_progress| successor::read_parent(&self.folder, on_progress))?;
        if parent.missing > 0 {
            output.note(&format!(
                "note: the last {} blocks are ignored because their contributions are not stored in the folder",
                parent.missing
            ));
        }
        let parent = state_at(parent, self.earlier, output)?;
        if self.manifest.admission == Admission::Open && !request.is_open {
            output
                .note("note: unlike its parent, this session needs an invitation; --open lets anybody join");
        }
        let mut inherited = successor::as_changed(&parent)?;
        inherited.seats = request.seats.or(inherited.seats);
        inherited.planned_link = planned_link(&inherited, request.peers);
        if let Some(up) = request.peers.peer_up.and_then(Rate::limit) {
            inherited.slowest_link = inherited.slowest_link.min(up.div_ceil(2));
        }
        let mut epochs = request.epochs;
        if has_other_data {
            let usual;
            (options.data, usual) =
                other_data::replace(&mut inherited, &parent, &self.text.columns, request, creator)?;
            epochs = epochs.or(Some(usual).filter(|_| request.overrides.budget_tokens.is_none()));
        }
        if let Some(epochs) = epochs {
            let end = add_epochs(&mut inherited, parent.state.control.counted_tokens, epochs, output)?;
            options.stop_at = options.stop_at.or(Some(end).filter(|_| !request.is_forever));
        }
        // An end that nobody asked for follows the schedule.
        let is_default = self.folder.stays_online()
            && inherited.stop_at.is_some()
            && parent.state.control.changed_end().is_none();
        inherited.stop_at.take_if(|_| is_default || request.is_forever);
        let schedule = request.overrides.budget_tokens.unwrap_or(inherited.training.budget_tokens);
        let has_default_end = is_default
            && epochs.is_none()
            && request.ends_by_default()
            && schedule > parent.state.control.counted_tokens;
        options.stop_at = options.stop_at.or(has_default_end.then_some(schedule));
        let outlasts_schedule = options.stop_at.or(inherited.stop_at).is_none_or(|end| end > schedule);
        let final_share = &mut inherited.training.final_share;
        if request.is_forever || (outlasts_schedule && *final_share == 0.0) {
            *final_share = final_share.max(LASTING_RATE);
        }
        let session = successor::create(&parent, &inherited, &options, has_other_data, signer)?;
        warn_of_budget(session.manifest.manifest(), output);
        Ok(Created {
            session,
            budget: request.privacy,
            has_default_end,
            settings: None,
            dataset_memory: 0,
            own_rows: None,
            outlook: Default::default(),
        })
    }

    /// The successor's voters, unless others are given. With elections, a session on a shared dataset is not closed.
    fn voters(&self, output: Output) -> Voters {
        match self.manifest.committee {
            Committee::Elected { .. } => Voters::Elected,
            Committee::SoleVoter { .. } => Voters::Sole,
            Committee::Named { .. } => {
                output.note(
                    "note: this peer is the sole voter, since the named voters may be gone; --committee named:KEY,... names them again",
                );
                Voters::Sole
            }
        }
    }
}

/// Makes the schedule end after this many further `epochs`, and returns the tokens at that end.
fn add_epochs(
    inherited: &mut Manifest,
    counted: u64,
    epochs: u32,
    output: Output,
) -> Result<u64, CommandError> {
    let samples = match inherited.data.held() {
        Held::ByAll { samples_per_epoch, .. } => samples_per_epoch,
        Held::ByEach { .. } => inherited.epoch_samples.ok_or_else(|| {
            CommandError::Usage(format!(
                "--epochs cannot be used here: {} has not recorded how much data its sites have. Give the total tokens with \
                 --stop-at; {counted} are counted",
                inherited.name
            ))
        })?,
    };
    let added = samples.saturating_mul(inherited.model.context().into()).saturating_mul(epochs.into());
    let passes = crate::creation::epochs::text(epochs);
    output.note(&format!(
        "note: the schedule goes on for {added} tokens ({passes}) after the {counted} that are counted"
    ));
    inherited.training.budget_tokens = counted.saturating_add(added);
    Ok(inherited.training.budget_tokens)
}

/// The parent's planned link, with the bandwidths that were given for the `peers`. An unlimited uplink needs none.
fn planned_link(parent: &Manifest, mut peers: ExpectedPeers) -> Option<PlannedLink> {
    const UNLIMITED: u64 = 1 << 40;
    let inherited = parent.planned_link;
    if peers.peer_up.or(peers.peer_down).is_none() || !parent.model.is_of_texts() || parent.data.is_private()
    {
        return inherited;
    }
    peers.peer_up = peers.peer_up.or(inherited.map(|link| Rate::bytes_per_second(link.up)));
    peers.peer_down = peers.peer_down.or(inherited.map(|link| Rate::bytes_per_second(link.down)));
    let Line { up, down } = peers.circumstances(parent).lines.contributor;
    Some(PlannedLink::new(up.limit()?, down.limit().unwrap_or(UNLIMITED)))
}

/// Warns if the learning rate schedule has already ended.
fn warn_of_budget(manifest: &Manifest, output: Output) {
    let (counted, budget) = (manifest.origin.progress().tokens, manifest.training.budget_tokens);
    if counted >= budget {
        output.note(&format!(
            "note: {counted} tokens have been trained on and the learning rate schedule ends at {budget}, \
             so the learning rate stays at {:.0}% of its peak. Use --tokens to extend the schedule",
            100.0 * manifest.training.final_share
        ));
    }
}
