//! A member's side of a batch: it sends its samples to the sequencer and applies the lists that come
//! back.

use super::batch::{Batch, List};
use super::{ANSWER_INTERVAL, Stepping, UNSOUND};
use crate::agreed::block::Slot;
use crate::basics::identity::PeerKey;
use crate::basics::time::Time;
use crate::method::one_byte::Measurement;
use crate::session::collect::slots::Slots;
use crate::session::context::Context;
use crate::session::contribute::orders::stop_training;
use crate::session::contribute::training::Training;
use crate::session::event::Event;
use crate::session::machines::worker::EngineFailure;
use crate::session::message::Message;

impl Stepping {
    /// What this peer measured in a step.
    pub(crate) fn measured(
        &mut self,
        now: Time,
        cx: &mut Context,
        training: &mut Training,
        slot: Slot,
        step: u32,
        found: Measurement,
    ) {
        let Measurement { bytes, loss, .. } = found;
        training.measured();
        self.own_time = now.since(std::mem::replace(&mut self.measuring_since, now));
        if bytes.is_empty() {
            cx.warn(format!("step {step}: a loss is NaN or infinite, so nothing is sent for this step"));
        } else {
            cx.event(Event::Trained { step: training.step(), loss, speed: training.speed() });
        }
        self.unsound = if bytes.is_empty() { self.unsound + 1 } else { 0 };
        if self.unsound >= UNSOUND {
            self.unsound = 0;
            return stop_training(cx, training, &EngineFailure::NotFinite("the loss".into()));
        }
        if let Some(batch) = training.batch_mut().filter(|batch| batch.slot == slot) {
            batch.measured(step, bytes);
            if batch.due().is_none() {
                self.waits.get_or_insert(now);
            }
            self.send_samples(now, cx, training.batch());
        }
    }

    /// Tells the user once if the steps go on without this peer because of its speed.
    pub(super) fn warn_if_slow(&mut self, cx: &mut Context) {
        let Some(step) = self.step_time.filter(|step| self.own_time > step.times(2)) else { return };
        if !std::mem::replace(&mut self.has_warned, true) {
            let [own, step] = [self.own_time, step].map(|time| time.as_millis() as f64 / 1e3);
            cx.warn(format!(
                "few of this peer's samples are counted: it takes {own} s for a step, and the others take {step} s. \
                 Give it more threads, a higher CPU limit or a GPU, or run `driftless leave`"
            ));
        }
    }

    /// Sends this peer's unlisted samples to the sequencer.
    pub(crate) fn send_samples(&mut self, now: Time, cx: &mut Context, open_batch: Option<&Batch>) {
        let Some(batch) = open_batch else { return };
        let (sequencer, orders) = (self.sequencer(cx, batch), self.orders(now, cx, batch));
        let due = |step: u32| match self.sent {
            Some((last, at)) => step > last || now >= at + self.send_again(),
            None => true,
        };
        let mut last = None;
        let mut outgoing = Vec::new();
        let mut own = Vec::new();
        for (step, bytes) in batch.unlisted().filter(|_| !batch.is_over()) {
            if orders {
                own.push((step, bytes.to_vec()));
            } else if due(step) {
                let message = Message::Samples { slot: batch.slot, step, bytes: bytes.to_vec() };
                outgoing.push(message);
                last = Some(step);
            }
        }
        let position = batch.drawn().binary_search(&cx.me).ok();
        for (step, bytes) in own {
            position
                .into_iter()
                .for_each(|position| self.take_samples(now, batch, step, position, bytes.clone()));
        }
        if let (Some(step), Some(sequencer)) = (last, sequencer) {
            self.sent = Some((step, now));
            outgoing.into_iter().for_each(|message| cx.send(vec![sequencer], message));
        }
    }

    /// Handles a step's list from the sequencer.
    pub(crate) fn list_received(
        &mut self,
        now: Time,
        cx: &Context,
        training: &mut Training,
        slots: &mut Slots,
        from: PeerKey,
        (slot, step, List { listed, bytes }): (Slot, u32, List),
    ) {
        let Some(batch) = training.batch().filter(|batch| batch.slot == slot) else { return };
        if self.sequencer(cx, batch) != Some(from) && self.asked != Some(from) {
            return;
        }
        let Some(batch) = training.batch_mut() else { return };
        if batch.push(step, listed, bytes) {
            self.note_sequencer(training, from);
            self.note_list(now, cx, training, slots);
        } else if step > batch.listed() {
            // A list is missing, so ask the sequencer soon.
            self.sent.take_if(|(_, at)| now >= *at + ANSWER_INTERVAL);
        }
    }
}
