//! Following: own samples go to whoever orders, lists come back, and what they say nobody has to fetch.

use super::batch::{Batch, List};
use super::{Stepping, TELL_AGAIN, UNSOUND};
use crate::agreed::block::{Block, Payload, Slot};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::Time;
use crate::method::one_byte::Measurement;
use crate::session::collect::Collect;
use crate::session::collect::slots::Slots;
use crate::session::context::Context;
use crate::session::contribute::orders::stop_training;
use crate::session::contribute::training::Training;
use crate::session::contribute::worker::EngineFailure;
use crate::session::event::Event;
use crate::session::message::Message;

impl Stepping {
    /// What this peer measured in a step.
    pub fn measured(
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
        if bytes.is_empty() {
            cx.warn(format!("step {step}: a loss is not finite, nothing of it is sent"));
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

    /// Sends own samples that are not listed to whoever orders them.
    pub fn send_samples(&mut self, now: Time, cx: &mut Context, open_batch: Option<&Batch>) {
        let Some(batch) = open_batch else { return };
        let (orderer, orders) = (self.orderer(cx, batch), self.orders(now, cx, batch));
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
        let place = batch.drawn().binary_search(&cx.me).ok();
        for (step, bytes) in own {
            place
                .into_iter()
                .for_each(|place| self.take_samples(now, open_batch, step, place, bytes.clone()));
        }
        if let (Some(step), Some(orderer)) = (last, orderer) {
            self.sent = Some((step, now));
            outgoing.into_iter().for_each(|message| cx.send(vec![orderer], message));
        }
    }

    /// Whoever orders sent a step's list.
    pub fn list_received(
        &mut self,
        now: Time,
        cx: &Context,
        training: &mut Training,
        slots: &mut Slots,
        from: PeerKey,
        (slot, step, List { listed, bytes }): (Slot, u32, List),
    ) {
        let Some(batch) = training.batch().filter(|batch| batch.slot == slot) else { return };
        if self.orderer(cx, batch) != Some(from) && self.asked != Some(from) {
            return;
        }
        let Some(batch) = training.batch_mut() else { return };
        if batch.push(step, listed, bytes) {
            let next = batch.listed();
            self.note_orderer(training, from);
            self.note_list(now, cx, training.batch(), slots, next);
        } else if step > batch.listed() {
            // One is missing: whoever orders is asked soon.
            self.sent.take_if(|(_, at)| now >= *at + TELL_AGAIN);
        }
    }
}

/// What a block counts, as far as the lists have it.
pub(in crate::session) fn take_listed(
    cx: &mut Context,
    open_batch: Option<&Batch>,
    collect: &mut Collect,
    block: &Block,
) {
    if cx.charter.manifest.method.one_byte().is_none() {
        return;
    }
    for closing in block.closings() {
        for counted in &closing.counted {
            let member = cx.state.control.members.get(usize::from(counted.member));
            if let (Some(key), Payload::Blob { root, length }) =
                (member.map(|member| member.key), &counted.payload)
            {
                take_from_lists(cx, open_batch, collect, closing.slot, &key, *root, *length);
            }
        }
    }
}

/// A contribution whose bytes are known from the lists: nobody has to fetch it.
pub(in crate::session) fn take_from_lists(
    cx: &mut Context,
    open_batch: Option<&Batch>,
    collect: &mut Collect,
    slot: Slot,
    by: &PeerKey,
    root: Hash,
    length: u64,
) {
    let Some(method) = cx.charter.manifest.method.one_byte() else { return };
    let batch = open_batch.filter(|batch| batch.slot == slot);
    let Some(batch) = batch.filter(|_| !collect.blobs.holds(&root)) else { return };
    let log = method.steps_of(length).and_then(|steps| batch.log_of(by, steps));
    let bytes = log.map(|log| log.encode(method.batch_steps));
    if let Some(bytes) = bytes.filter(|bytes| Hash::of(bytes) == root) {
        collect.store(cx, root, bytes);
    }
}
