//! Sends commands to the engine, one at a time, and handles their results. An encoding or a checkpoint may be finished while the
//! engine runs the next commands.

use bincode::{Decode, Encode};

use super::Contribute;
use super::training::{Activity, Next, SavedTraining, Training};
use super::validations::{self, Validations};
use super::worker::{EngineFailure, Evaluation, Work, WorkDone};
use crate::agreed::block::{Block, Height, Slot, Work as ClaimedWork};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::{Span, Time};
use crate::basics::wire::{self, Tail};
use crate::method::one_byte::Measurement;
use crate::session::collect::slots::Slots;
use crate::session::collect::spot_checks::Check;
use crate::session::context::Context;
use crate::session::event::{Checkpoint, Event, Output, Record, Waiting};
use crate::session::machines::catch_up::CatchUp;
use crate::session::message::Validation;
use crate::session::readiness::Readiness;

/// The round in which a site first evaluates the model on its validation set. The interval then doubles.
const JUDGED_AFTER: u64 = 50;

/// From this many parameters on, a checkpoint has no copy of the outer parameters. Its uncounted work is then dropped if
/// they have changed by the time that it is loaded.
pub(crate) const LARGE_MODEL: u64 = 1 << 24;

/// The largest checkpoint that is read back, in bytes.
const MAX_CHECKPOINT: usize = 1 << 36;

/// The schedule, the engine's part, and the digest of the outer parameters if the schedule leaves them out.
#[derive(Encode, Decode)]
struct CheckpointBytes(SavedTraining, Vec<u8>, Tail<Hash>);

/// The kind of command in progress.
#[derive(Debug)]
enum Order {
    Train,
    /// With the work that theta held when the command was sent. A block may return some work before the
    /// result arrives.
    Encode {
        slot: Slot,
        work: ClaimedWork,
    },
    Change,
    ScaleRates,
    Restore,
    /// With the schedule's state when the command was sent. Blocks may arrive before the result.
    Save(Height, SavedTraining),
    Evaluate,
    /// With the height of the parameters.
    Validate(Height),
    /// With the slot of the batch.
    Measure(Slot),
    SpotCheck(Check),
}

/// A result of the engine that other parts need.
pub(in crate::session) enum Product {
    /// An encoded update.
    Update { slot: Slot, work: ClaimedWork, bytes: Vec<u8> },
    /// A step's one-byte samples: this peer's own, or another member's recomputed for an audit.
    Samples { slot: Slot, step: u32, member: PeerKey, found: Measurement },
    /// A spot check has ended after this long, with a score unless the engine failed.
    Score { check: Check, took: Span, score: Option<f32> },
}

/// The engine's current command, and its pending tasks besides training.
#[derive(Debug, Default)]
pub(in crate::session) struct Orders {
    order: Option<(Order, Time)>,
    /// A checkpoint is due as soon as theta is settled.
    pub(super) save: bool,
    /// The checkpoint that is still being written.
    saving: Option<Order>,
    /// Engine bytes of a checkpoint to load first.
    restore: Option<Vec<u8>>,
    /// The inner optimizer has been reset for all rollbacks up to this height. It is `None` until the engine is first used.
    optimizer_height: Option<Height>,
    /// The validation loss is wanted.
    evaluate: bool,
    /// A spot check that waits for the engine.
    pub check: Option<(Check, Work)>,
    pub validations: Validations,
    pub evaluated: bool,
    pub saved: bool,
}

impl Orders {
    pub(crate) fn is_working(&self) -> bool {
        self.order.is_some()
    }

    pub(super) fn activity(&self) -> Activity {
        match &self.order {
            None => Activity::Idle,
            Some((Order::Encode { .. } | Order::Change | Order::ScaleRates, _)) => Activity::Exchanging,
            Some((_, since)) => Activity::Busy(*since),
        }
    }

    /// Leaves this much time out of the running command's duration.
    pub(crate) fn discount(&mut self, now: Time, span: Span) {
        self.order.iter_mut().for_each(|(_, since)| *since = now.min(*since + span));
    }

    pub(super) fn is_saving(&self) -> bool {
        self.saving.is_some()
    }

    pub(crate) fn request_save(&mut self) {
        (self.save, self.saved) = (true, false);
    }

    pub(crate) fn request_evaluation(&mut self) {
        (self.evaluate, self.evaluated) = (true, false);
    }

    /// Without a trainer there is nothing to evaluate or save.
    fn cancel_tasks(&mut self) {
        self.evaluated |= std::mem::take(&mut self.evaluate);
        self.saved |= std::mem::take(&mut self.save);
    }

    fn order(&mut self, now: Time, cx: &mut Context, order: Order, work: Work) {
        self.order = Some((order, now));
        cx.outputs.push_back(Output::Work(work));
    }

    fn checkpoint(
        &mut self,
        now: Time,
        cx: &mut Context,
        height: Height,
        mut saved: SavedTraining,
        engine: Vec<u8>,
    ) {
        let (method, parameters) = (&cx.charter.manifest.method, cx.charter.manifest.model.parameters());
        // The engine may have put parameters, moments and residuals into a file of its own.
        let each = if method.feedback().is_some() { 16 } else { 12 };
        let apart = if engine.is_empty() { 0 } else { each * parameters };
        // With two open slots, theta may be relative to other parameters than the present ones.
        let base = (parameters >= LARGE_MODEL && method.window() == 1).then(|| saved.leave_out_base());
        let mut bytes = wire::encode_before(saved, engine);
        bytes.extend(wire::encode(&Tail(base)));
        cx.writes.checkpoints.spent(now, apart.max(bytes.len() as u64));
        cx.persist(Record::Checkpoint(Checkpoint { height, bytes }));
        self.saved = true;
    }

    /// Sites with their own rows periodically evaluate the model on their validation sets.
    pub(crate) fn judge_now_and_then(&mut self, cx: &Context, block: &Block) {
        let due =
            |rounds: u64| rounds.is_multiple_of(JUDGED_AFTER) && (rounds / JUDGED_AFTER).is_power_of_two();
        let closed = block.closings().filter(|closing| closing.slot.stream == 0);
        let mut rounds: Vec<u64> = closed.map(|closing| u64::from(closing.slot.ordinal) + 1).collect();
        let known = cx.state.control.coordination().filter(|_| !block.merged().is_empty());
        rounds.extend(known.map(|known| known.schedule.version));
        if cx.charter.counts_rounds() && rounds.into_iter().any(due) {
            self.evaluate = true;
        }
    }
}

impl Contribute {
    /// Sends the engine its next command if it is idle. Returns whether a batch of steps has ended and
    /// must be signed.
    pub(crate) fn drive_engine(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        stopping: bool,
        catch_up: &CatchUp,
    ) -> bool {
        if readiness.replaying {
            return false;
        }
        if self.orders.is_working() {
            let is_due = self.training.holds_up_batch() && !stopping && !cx.is_complete();
            return is_due && readiness.may_sign() && !readiness.repairing && self.release.hold(cx).is_none();
        }
        if readiness.repairing {
            self.set_waiting(cx, Waiting::Repair);
            return false;
        }
        if !self.training.has_trainer() {
            self.orders.cancel_tasks();
            // A follower is in its normal state.
            self.set_waiting(cx, if cx.options.contribute { Waiting::Paused } else { Waiting::Turn });
            return false;
        }
        let ending = cx.is_complete() || stopping;
        if let Some((order, work)) = self.upkeep(now, cx, ending) {
            self.orders.order(now, cx, order, work);
            return false;
        }
        if let Some((check, work)) =
            self.orders.check.take_if(|_| !ending && self.training.halted().is_none())
        {
            self.orders.order(now, cx, Order::SpotCheck(check), work);
            return false;
        }
        !ending && self.train(now, cx, readiness, catch_up)
    }

    /// Tasks that take priority over training: loading, resetting the optimizer after a rollback, evaluating, settling theta at
    /// the end, and saving.
    fn upkeep(&mut self, now: Time, cx: &Context, ending: bool) -> Option<(Order, Work)> {
        if let Some(bytes) = self.orders.restore.take() {
            return Some((Order::Restore, Work::Restore(bytes)));
        }
        let earlier = self.orders.optimizer_height.replace(cx.height());
        if earlier.is_some_and(|height| cx.state.control.rollback_after(height).is_some()) {
            return Some((Order::Change, Work::ResetOptimizer));
        }
        if std::mem::take(&mut self.orders.evaluate) {
            return Some((
                Order::Evaluate,
                Work::Evaluate { outer: cx.state.arrays[0].clone(), samples: None },
            ));
        }
        if self.orders.validations.take_due() && !ending && self.training.halted().is_none() {
            let (outer, samples) = (cx.state.arrays[0].clone(), Some(validations::samples(cx)));
            return Some((Order::Validate(cx.height()), Work::Evaluate { outer, samples }));
        }
        if ending && let Some(work) = self.training.settle(&cx.state) {
            return Some((Order::Change, work));
        }
        let is_wanted =
            self.training.is_settled() && !self.orders.is_saving() && std::mem::take(&mut self.orders.save);
        // The budget is checked only now, because another checkpoint may have been written since the request.
        let saves = is_wanted && (ending || cx.writes.checkpoints.is_due(now));
        saves.then(|| (Order::Save(cx.height(), self.training.save()), Work::Save))
    }

    /// Sends the schedule's next command. Returns whether a batch of steps must be signed instead.
    fn train(&mut self, now: Time, cx: &mut Context, readiness: Readiness, catch_up: &CatchUp) -> bool {
        let silent = (!readiness.may_sign()).then(|| why_silent(cx, readiness, catch_up));
        // Training steps sign nothing, so they need not wait until this peer knows what it signed
        // before.
        if let Some(why) = silent
            && !(cx.charter.manifest.method.trains_on() && why == Waiting::Quorum)
        {
            self.set_waiting(cx, why);
            return false;
        }
        if self.release.hold(cx).is_some() {
            self.hold_back(now, cx);
            return false;
        }
        match (self.training.next(&cx.state), silent) {
            (Next::Work(Work::Encode { .. }) | Next::Wait(_), Some(why)) => self.set_waiting(cx, why),
            (Next::Work(Work::Encode { slot, .. }), None) if !self.masks.may_encode(now, cx, slot) => {
                let why = explain(now, cx, catch_up, Waiting::Certificate);
                self.set_waiting(cx, why);
            }
            (Next::Work(work), _) => {
                let order = match &work {
                    Work::Train { .. } => Order::Train,
                    Work::Encode { slot, .. } => {
                        Order::Encode { slot: *slot, work: self.training.claim(*slot) }
                    }
                    Work::Measure { opening, .. } => {
                        Order::Measure(Slot { stream: 0, ordinal: opening.ordinal })
                    }
                    Work::ScaleRates(_) => Order::ScaleRates,
                    _ => Order::Change,
                };
                // Applying the other peers' updates does not end a pause, or the wait for a turn.
                if !matches!(order, Order::Change) || self.training.why_wait() != Some(self.waiting) {
                    self.set_waiting(cx, Waiting::No);
                }
                self.orders.order(now, cx, order, work);
            }
            (Next::Contribute(_), _) => return true,
            (Next::Wait(waiting), None) => {
                let why = explain(now, cx, catch_up, waiting);
                self.set_waiting(cx, why);
            }
        }
        false
    }

    /// While nothing may be released, the engine only keeps up with the outer parameters.
    fn hold_back(&mut self, now: Time, cx: &mut Context) {
        // A coordinator's assignment starts from the outer parameters anyway.
        match (!cx.is_federated()).then(|| self.training.settle(&cx.state)).flatten() {
            Some(work) => self.orders.order(now, cx, Order::Change, work),
            None => self.set_waiting(cx, self.training.halted().unwrap_or(Waiting::Turn)),
        }
    }

    fn set_waiting(&mut self, cx: &mut Context, waiting: Waiting) {
        if self.waiting != waiting {
            self.waiting = waiting;
            cx.event(Event::Waiting(waiting));
        }
    }

    /// Handles the engine's result.
    pub(crate) fn work_done(
        &mut self,
        now: Time,
        cx: &mut Context,
        stopping: bool,
        slots: &mut Slots,
        done: WorkDone,
    ) -> Option<Product> {
        let (order, since) = self.orders.order.take()?;
        match (order, done) {
            (order @ (Order::Encode { .. } | Order::Save(..)), WorkDone::Applied) => self.defer(order),
            (Order::Train, WorkDone::Trained(losses)) => {
                self.training.trained(losses.len() as u32, now.since(since));
                self.training.compare_speeds(&cx.state.control);
                if let Some(span) = self.training.slot_time() {
                    slots.set_own_slot_time(span);
                }
                let mean = losses.iter().sum::<f32>() / losses.len().max(1) as f32;
                let (step, speed) = (self.training.step(), self.training.speed());
                cx.event(Event::Trained { step, loss: mean, speed });
            }
            (Order::Encode { slot, work }, WorkDone::Encoded { bytes, .. }) => {
                return Some(Product::Update { slot, work, bytes });
            }
            (Order::Measure(slot), WorkDone::Measured { step, member, found }) => {
                return Some(Product::Samples { slot, step, member, found });
            }
            (Order::Evaluate, WorkDone::Evaluated(Evaluation { loss, accuracy })) => {
                self.orders.evaluated = true;
                cx.event(Event::Evaluated { height: cx.height(), loss, accuracy });
                self.metrics.report_held_out(cx, loss, accuracy);
            }
            (Order::Evaluate, WorkDone::Applied) => self.orders.evaluated = true,
            (Order::Validate(height), WorkDone::Evaluated(Evaluation { loss, accuracy })) => {
                self.orders.validations.ended(since, now, true);
                let bits = |value: f64| (value as f32).to_bits();
                let (rows, loss, accuracy) =
                    (validations::samples(cx) as u32, bits(loss), accuracy.map(bits));
                let metrics = Validation { height, rows, loss, accuracy, balanced_accuracy: None, auc: None };
                cx.event(Event::Validated { sites: 1, metrics });
            }
            (Order::Validate(_), WorkDone::Applied) => self.orders.validations.ended(since, now, false),
            (Order::Save(height, saved), WorkDone::Saved(engine)) => {
                self.orders.checkpoint(now, cx, height, saved, engine)
            }
            (Order::SpotCheck(check), done) => {
                let score = if let WorkDone::SpotChecked(score) = done { Some(score) } else { None };
                if let WorkDone::Failed(failure) = done {
                    self.engine_failed(cx, stopping, Order::SpotCheck(check.clone()), failure);
                }
                return Some(Product::Score { check, took: now.since(since), score });
            }
            (order, WorkDone::Failed(failure)) => self.engine_failed(cx, stopping, order, failure),
            _ => {}
        }
        None
    }

    fn defer(&mut self, order: Order) {
        match order {
            Order::Encode { slot, work } => self.training.encoding_began(slot, work),
            saving => self.orders.saving = Some(saving),
        }
    }

    /// Handles the result of the remainder of an encoding for this `slot`, or else of a checkpoint.
    pub(crate) fn remainder_done(
        &mut self,
        now: Time,
        cx: &mut Context,
        stopping: bool,
        slot: Option<Slot>,
        done: WorkDone,
    ) -> Option<Product> {
        // It may overtake the engine's own answer.
        let is_own = |order: &&mut Order| match order {
            Order::Encode { slot: own, .. } => slot == Some(*own),
            order => slot.is_none() && matches!(order, Order::Save(..)),
        };
        if let Some(order) = self.orders.order.as_mut().map(|(order, _)| order).filter(is_own) {
            let order = std::mem::replace(order, Order::Change);
            self.defer(order);
        }
        let Some(slot) = slot else {
            if let (Some(Order::Save(height, saved)), WorkDone::Saved(engine)) =
                (self.orders.saving.take(), done)
            {
                self.orders.checkpoint(now, cx, height, saved, engine);
            }
            // A last checkpoint may have been requested meanwhile.
            self.orders.saved = !self.orders.save;
            return None;
        };
        let work = self.training.encoded_work(slot);
        match (work, done) {
            (Some(work), WorkDone::Encoded { bytes, .. }) => {
                return Some(Product::Update { slot, work, bytes });
            }
            (Some(work), WorkDone::Failed(failure)) => {
                self.engine_failed(cx, stopping, Order::Encode { slot, work }, failure)
            }
            _ => {}
        }
        self.training.not_announced(slot);
        None
    }

    fn engine_failed(&mut self, cx: &mut Context, stopping: bool, order: Order, failure: EngineFailure) {
        if let EngineFailure::Lost(_) = failure {
            // After a failed merge, the residual is unknown too.
            self.training.align(&cx.state);
            if self.training.has_trainer() {
                cx.warn(format!("{failure}: training resumes from the outer parameters"));
            }
        }
        match order {
            Order::Save(..) => self.orders.saved = true,
            // The engine's driver may abort long work when stopping.
            _ if stopping => {}
            Order::Evaluate => {
                self.orders.evaluated = true;
                cx.warn(format!("cannot compute the validation loss: {failure}"));
            }
            _ if matches!(failure, EngineFailure::Lost(_)) => {}
            Order::Validate(_) => cx.warn(format!("cannot compute the validation loss: {failure}")),
            Order::SpotCheck(_) => cx.warn(format!("skipping a spot check: {failure}")),
            Order::ScaleRates => cx.warn(format!("training on at the unscaled learning rate: {failure}")),
            Order::Train | Order::Encode { .. } | Order::Change | Order::Measure(_) => {
                stop_training(cx, &mut self.training, &failure);
            }
            Order::Restore => {
                self.training.start_over(&cx.state);
                cx.warn(format!("ignoring the checkpoint: {failure}"));
            }
        }
    }

    pub(crate) fn take_up_checkpoint(
        &mut self,
        cx: &mut Context,
        checkpoint: Option<Checkpoint>,
        counted_since: bool,
    ) {
        // A trainer that attaches later keeps its own state.
        let Some(checkpoint) = checkpoint.filter(|_| self.training.has_trainer()) else { return };
        match wire::decode_large::<CheckpointBytes>("checkpoint", &checkpoint.bytes, MAX_CHECKPOINT) {
            Ok(CheckpointBytes(mut saved, engine, base)) => {
                base.iter().for_each(|digest| saved.take_base(*digest, &cx.state));
                let is_void = counted_since || cx.state.control.rollback_after(checkpoint.height).is_some();
                self.training.restore(saved, &cx.state, is_void);
                self.orders.restore = Some(engine);
                self.orders.optimizer_height = Some(checkpoint.height);
            }
            Err(error) => cx.warn(format!("ignoring the checkpoint: {error}")),
        }
    }
}

/// Why this peer signs nothing at present.
fn why_silent(cx: &Context, readiness: Readiness, catch_up: &CatchUp) -> Waiting {
    if readiness.barred {
        Waiting::Barred
    } else if catch_up.target() > cx.height() {
        Waiting::CatchUp
    } else {
        Waiting::Quorum
    }
}

/// Refines a wait for a certificate into a cause that the user can act on.
fn explain(now: Time, cx: &Context, catch_up: &CatchUp, waiting: Waiting) -> Waiting {
    match waiting {
        Waiting::Certificate | Waiting::Turn if catch_up.is_behind(cx.height()) => Waiting::CatchUp,
        Waiting::Certificate | Waiting::Turn if !cx.hears_quorum(now) => Waiting::Quorum,
        other => other,
    }
}

/// Stops training so that no bad values leave this peer.
pub(in crate::session) fn stop_training(cx: &mut Context, training: &mut Training, failure: &EngineFailure) {
    if let EngineFailure::Spent(what) = failure {
        training.stop(Waiting::Spent);
        return cx.warn(format!(
            "training stopped: {what}. This peer sends no more updates and keeps following the session"
        ));
    }
    training.stop(Waiting::Stopped);
    cx.warn(match failure {
        EngineFailure::NotFinite(_) => format!(
            "training stopped: {failure}. The bad values were not sent, and this peer keeps following and \
             voting. Run `driftless resume` to restart from the outer parameters; if this happens again, the \
             learning rate is too high for this data"
        ),
        _ => format!("training stopped: {failure}. `driftless resume` or `driftless run` starts it again"),
    });
}
