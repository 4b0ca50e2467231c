//! Keeps the best state and a few spaced older ones at the owner and the voters, within the limits on disk space and writes.
//!
//! The best state has the lowest validation loss. Without validation, it is the older state after which this peer's training loss
//! was lowest. For tables and for scripts that validate, `validation.rs` chooses it, at every site.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use driftless_external_trainer::metrics::{bytes_of, was_rolled_back};
use driftless_platform::machine::free_disk;
use driftless_protocol::agreed::block::{Change, Height};
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::state::State;
use driftless_protocol::session::event::Event;
use tokio::task::JoinHandle;

use super::Driver;
use crate::store::size::folder_size;
use crate::store::states::{self, StateWriter};
use crate::store::validation::{Metrics, Reports, SPIKE_REMEDY, is_spike};
use crate::store::{SessionFolder, StoreError};

/// Older states are at least this many blocks apart.
const MIN_SPACING: u64 = 8;
/// The next one is due once the chain has grown by one part in this many, or after this time.
const DUE_AFTER: (u64, Duration) = (16, Duration::from_secs(3600));
/// A state is written only if there is room for this many, because the session's own files come first.
const ROOM: u64 = 4;
/// The mean of fewer training losses is too noisy for a warning.
const MIN_LOSSES: u32 = 32;
/// A new learning rate shows in the loss after this many rounds.
const SETTLING_ROUNDS: u64 = 3;

pub(super) struct KeptStates {
    best_loss: Option<f32>,
    /// The height of the latest older state, and when it was written.
    latest: (Height, Instant),
    /// The counted tokens of that state, if this process wrote it.
    latest_tokens: Option<u64>,
    /// The sum and the number of the training losses since then.
    losses: (f64, u32),
    /// The state that the engine is validating.
    validated: Option<State>,
    /// The best state of `validation.rs`, until the budget of writes allows it.
    unwritten: Option<(State, Reports)>,
    /// The budget of writes has refused a better state, so it is saved for the next one.
    is_saving_up: bool,
    has_warned_of_spike: bool,
    has_warned_of_disk: bool,
    writing: Option<JoinHandle<Result<(), String>>>,
}

impl KeptStates {
    pub(super) fn of(folder: &SessionFolder) -> KeptStates {
        KeptStates {
            best_loss: states::best(folder).map(|best| best.loss),
            latest: (states::older(folder).pop().unwrap_or(0), Instant::now()),
            latest_tokens: None,
            losses: (0.0, 0),
            validated: None,
            unwritten: None,
            is_saving_up: false,
            has_warned_of_spike: false,
            has_warned_of_disk: false,
            writing: None,
        }
    }

    fn is_best(&self, loss: f32) -> bool {
        loss < self.best_loss.unwrap_or(f32::INFINITY)
    }
}

/// Whether a change at this height may not show in the loss yet.
fn is_recent(control: &ControlPage, height: Height) -> bool {
    control.height < height + SETTLING_ROUNDS * control.closed.len() as u64
}

/// Whether the learning rate has only just changed. Such a state may look good, and yet lead back to a rate that is too high.
pub(super) fn has_untried_rate(control: &ControlPage) -> bool {
    let since_new_rate =
        control.changes().iter().skip_while(|(_, change)| !matches!(change, Change::LearningRate(_)));
    since_new_rate.last().is_some_and(|(height, _)| is_recent(control, *height) || control.is_paused())
}

/// Whether this change takes the learning rate above the session's own.
fn is_high_rate(change: &Change) -> bool {
    matches!(change, Change::LearningRate(rate) if *rate > Change::WHOLE_RATE)
}

/// The height of the latest such change, or zero.
fn high_rate_at(control: &ControlPage) -> Height {
    control.changes().iter().rfind(|(_, change)| is_high_rate(change)).map_or(0, |(height, _)| *height)
}

impl Driver {
    fn state_writer(&self) -> StateWriter {
        StateWriter { folder: self.parts.folder.clone(), store: self.parts.reader.clone() }
    }

    fn is_owner_or_voter(&self) -> bool {
        let (control, me) = (&self.session.state().control, self.parts.control.key());
        self.parts.charter.owner(control) == Some(me) || control.seat_of(&me).is_some()
    }

    fn can_keep_head(&self) -> bool {
        self.is_owner_or_voter()
            && self.session.chain_end() <= self.session.state().control.height
            && !self.parts.charter.manifest.method.is_exact()
    }

    fn would_keep_head(&self) -> bool {
        self.can_keep_head() && !has_untried_rate(&self.session.state().control)
    }

    pub(super) fn validation_begins(&mut self) {
        self.kept.validated = self.would_keep_head().then(|| self.session.state().clone());
    }

    /// Keeps the state that `validation.rs` has chosen. If it `displaces` the best one, that stays as an older state.
    pub(super) fn keep_best(&mut self, state: State, reports: Reports, displaces: bool) {
        if !(self.pools_metrics() || self.parts.charter.features.validation || self.is_owner_or_voter()) {
            return;
        }
        if displaces {
            let (bytes, raised) = (bytes_of(&state), high_rate_at(&self.session.state().control));
            self.write_best();
            self.write_state(move |writer| {
                writer.demote_best().and_then(|()| thin_out(writer, bytes, raised))
            });
        }
        (self.kept.unwritten, self.kept.is_saving_up) = (Some((state, reports)), false);
    }

    /// Keeps the head if the sites may name it as the best. One that withholds its metrics may prefer another state than this site.
    pub(super) fn keep_validated(&mut self) {
        if self.parts.charter.manifest.names_best && self.pools_metrics() {
            let state = self.session.state().clone();
            self.write_state(move |writer| writer.keep_validated(&state));
        }
    }

    fn write_best(&mut self) {
        if let Some((state, reports)) = self.kept.unwritten.take() {
            self.write_state(move |writer| writer.keep_best(&state, reports));
        }
    }

    /// Writes the best state whatever the budget of writes, and waits for that.
    pub(super) async fn flush_best(&mut self) {
        self.write_best();
        self.finish_writing().await;
    }

    pub(super) fn observe_loss(&mut self, event: &Event) {
        match event {
            Event::Trained { loss, .. } => {
                // An engine without a validation set goes on without a result.
                self.kept.validated = None;
                // A script need not report its loss.
                if *loss != 0.0 {
                    self.kept.losses = (self.kept.losses.0 + f64::from(*loss), self.kept.losses.1 + 1);
                }
            }
            Event::Validated { metrics, .. } => {
                let state = self.kept.validated.take().filter(|state| state.control.height == metrics.height);
                if let Some(state) = state
                    && let Some(reports) =
                        self.claim_best(metrics.height, metrics.rows, f32::from_bits(metrics.loss))
                {
                    self.write_state(move |writer| writer.keep_best(&state, reports));
                }
            }
            _ => {}
        }
    }

    /// The reports with which to write a state, if it is the best and the budget of writes allows that.
    fn claim_best(&mut self, height: Height, rows: u32, loss: f32) -> Option<Reports> {
        let is_best = self.kept.is_best(loss);
        self.kept.is_saving_up = is_best && !self.session.may_keep_state(self.now());
        (is_best && !self.kept.is_saving_up).then(|| {
            self.kept.best_loss = Some(loss);
            let metrics = Metrics { height, rows, loss, ..Metrics::default() };
            [(self.parts.control.key(), metrics)].into()
        })
    }

    /// Keeps the head as an older state, if that is due. An unwritten best state comes first.
    pub(super) async fn keep_older_state(&mut self) {
        if self.kept.writing.as_ref().is_some_and(|writing| !writing.is_finished()) {
            return;
        }
        self.finish_writing().await;
        if self.kept.unwritten.is_some() && self.session.may_keep_state(self.now()) {
            self.write_best();
        }
        let (control, (latest, at)) = (&self.session.state().control, self.kept.latest);
        let (height, tokens) = (control.height, control.counted_tokens);
        let spacing = if at.elapsed() >= DUE_AFTER.1 { 0 } else { height / DUE_AFTER.0 };
        if height < latest + spacing.max(MIN_SPACING)
            || self.kept.latest_tokens == Some(tokens)
            || !self.would_keep_head()
        {
            return;
        }
        self.judge_by_training_loss().await;
        // A peer that has stopped training validates no more.
        let yields = self.kept.is_saving_up && at.elapsed() < 24 * DUE_AFTER.1;
        if yields || !self.session.may_keep_state(self.now()) {
            return;
        }
        (self.kept.latest, self.kept.latest_tokens, self.kept.losses) =
            ((height, Instant::now()), Some(tokens), (0.0, 0));
        self.keep_head(high_rate_at(&self.session.state().control));
    }

    /// Keeps the head, whatever the budget of writes, if the owner asks for a learning rate that may ruin it.
    pub(super) fn keep_before(&mut self, changes: &[Change]) {
        let control = &self.session.state().control;
        let (height, raised) = (control.height, high_rate_at(control));
        // Just after another high rate the head may be damaged already, and must not replace the state kept then.
        let is_new = height > self.kept.latest.0 && !(raised > 0 && is_recent(control, raised));
        if changes.iter().any(is_high_rate) && is_new && self.can_keep_head() {
            self.keep_head(height + 1);
        }
    }

    fn keep_head(&mut self, raised: Height) {
        let state = self.session.state().clone();
        self.write_state(move |writer| {
            writer.keep_older(&state)?;
            thin_out(writer, bytes_of(&state), raised)
        });
    }

    /// Judges the latest older state by the steps that have followed it, if the session has no validation.
    async fn judge_by_training_loss(&mut self) {
        let (charter, (sum, count), height) = (&self.parts.charter, self.kept.losses, self.kept.latest.0);
        let has_validation = charter.features.validation
            || !self.validating.latest.is_empty()
            || self.parts.script.is_none() && !charter.counts_rounds();
        let was_undone = was_rolled_back(&self.session.state().control, height);
        if has_validation || was_undone || count == 0 || self.kept.latest_tokens.is_none() {
            return;
        }
        if self.validating.record.add_height(height) {
            self.store_validation().await;
        }
        let loss = sum / f64::from(count);
        let best = self.kept.best_loss.filter(|best| count >= MIN_LOSSES && is_spike((*best).into(), loss));
        if let (false, Some(best)) =
            (std::mem::replace(&mut self.kept.has_warned_of_spike, best.is_some()), best)
        {
            self.report(Event::Warning(format!(
                "this peer's training loss has jumped from {best:.3} to {loss:.3}. If it stays high, the model is damaged. {}",
                self.own_noise().advise(SPIKE_REMEDY)
            )))
            .await;
        }
        if let Some(reports) = self.claim_best(height, count, loss as f32) {
            self.kept.latest_tokens = None;
            self.write_state(move |writer| writer.promote(height, reports));
        }
    }

    /// Writes in the background, after the previous write.
    fn write_state(&mut self, write: impl FnOnce(&StateWriter) -> Result<(), StoreError> + Send + 'static) {
        let (writer, previous) = (self.state_writer(), self.kept.writing.take());
        let (needed, limit) =
            (ROOM * bytes_of(self.session.state()), self.parts.disk_limit.load(Ordering::Relaxed));
        let write = move || {
            make_room(&writer, needed, limit).and_then(|()| write(&writer).map_err(|error| error.to_string()))
        };
        self.kept.writing = Some(tokio::spawn(async move {
            let earlier = outcome(previous).await;
            earlier.and(outcome(Some(tokio::task::spawn_blocking(write))).await)
        }));
    }

    async fn finish_writing(&mut self) {
        let Err(reason) = outcome(self.kept.writing.take()).await else { return };
        self.kept.best_loss = states::best(&self.parts.folder).map(|best| best.loss);
        if !std::mem::replace(&mut self.kept.has_warned_of_disk, true) {
            self.report(Event::Warning(format!("cannot keep a state to go back to: {reason}"))).await;
        }
    }
}

async fn outcome(task: Option<JoinHandle<Result<(), String>>>) -> Result<(), String> {
    let Some(task) = task else { return Ok(()) };
    task.await.map_err(|error| error.to_string())?
}

/// The number of older states of this size to keep: as many as fit into 4 GB, from 1 to 4.
fn older_states(bytes: u64) -> usize {
    (4_000_000_000 / bytes.max(1)).clamp(1, 4) as usize
}

/// Deletes an older state of this size if there are too many. Two stay, and do not count: the best displaced one, and the
/// last one before the height at which the learning rate was `raised`.
fn thin_out(writer: &StateWriter, bytes: u64, raised: Height) -> Result<(), StoreError> {
    let displaced = states::displaced(&writer.folder).unwrap_or_default();
    let mut heights = states::older(&writer.folder);
    let undamaged = heights.iter().copied().rfind(|height| *height < raised);
    heights.retain(|height| {
        Some(*height) != undamaged && displaced.values().all(|metrics| metrics.height != *height)
    });
    let surplus = least_useful(&heights).filter(|_| heights.len() > older_states(bytes));
    surplus.map_or(Ok(()), |height| writer.remove_older(height))
}

/// Deletes older states until the disk, and the `limit` on the data folder unless it is zero, leave the `needed` bytes.
fn make_room(writer: &StateWriter, needed: u64, limit: u64) -> Result<(), String> {
    let path = writer.folder.path();
    let exceeds_limit = || limit > 0 && path.ancestors().nth(2).map_or(0, folder_size) + needed > limit;
    while exceeds_limit() || free_disk(path).is_ok_and(|free| free < needed) {
        let height = least_useful(&states::older(&writer.folder));
        let height = height.ok_or("the disk, or `driftless set --disk`, leaves too little space")?;
        writer.remove_older(height).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// The one of these ascending heights that leaves the smallest gap for its age. It is never the newest, unless that is alone.
fn least_useful(heights: &[Height]) -> Option<Height> {
    let newest = *heights.last()?;
    let age = |height: Height| (newest - height + MIN_SPACING.max(newest / DUE_AFTER.0)) as f64;
    let gap = |around: &[Height]| age(around[0]) / age(around[2]);
    let all = [&[0], heights].concat();
    Some(
        all.windows(3)
            .min_by(|one, other| gap(one).total_cmp(&gap(other)))
            .map_or(newest, |around| around[1]),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn four_states_span_both_the_recent_past_and_a_quarter_of_the_run() {
        for hourly in [60, 1000, u64::MAX] {
            let (mut kept, mut height) = (Vec::new(), 0);
            while height < 200_000 {
                height += (height / DUE_AFTER.0).clamp(MIN_SPACING, hourly);
                kept.push(height);
                let surplus = least_useful(&kept).filter(|_| kept.len() > 4);
                kept.retain(|height| Some(*height) != surplus);
                assert!(
                    height < 200 || kept[3] == height && 4 * kept[2] > 3 * height && 4 * kept[0] < 3 * height,
                    "{kept:?}"
                );
            }
        }
    }
}
