//! The sequencer's side of a batch: it gathers samples, lists each step, and sends the list to all
//! members.

use super::batch::{Batch, List};
use super::{ANSWER_INTERVAL, LISTS_PER_ANSWER, Stepping, WAIT_FACTOR};
use crate::agreed::block::Slot;
use crate::basics::identity::PeerKey;
use crate::basics::time::Time;
use crate::session::collect::slots::Slots;
use crate::session::context::Context;
use crate::session::contribute::training::Training;
use crate::session::message::Message;

impl Stepping {
    pub fn take_samples(
        &mut self,
        now: Time,
        open_batch: Option<&Batch>,
        step: u32,
        position: usize,
        bytes: Vec<u8>,
    ) {
        if open_batch.is_some_and(|batch| batch.listed() == step) {
            self.left_out &= !(1 << position);
        }
        self.waiting.entry((step, position)).or_insert(bytes);
        self.since.get_or_insert(now);
    }

    /// Handles a member's samples of a step.
    pub fn samples_received(
        &mut self,
        now: Time,
        cx: &mut Context,
        open_batch: Option<&Batch>,
        from: PeerKey,
        (slot, step): (Slot, u32),
        bytes: Vec<u8>,
    ) {
        let Some(method) = cx.charter.manifest.method.one_byte() else { return };
        let Some(batch) = open_batch.filter(|batch| batch.slot == slot) else { return };
        let Ok(position) = batch.drawn().binary_search(&from) else { return };
        if bytes.len() != usize::from(method.samples) {
            return;
        }
        let held = self.waiting.keys().filter(|(_, of)| *of == position).count();
        if step >= method.batch_steps || held > method.staleness as usize {
            return;
        }
        if step < batch.listed() {
            // It does not know these lists: it is slow, or was away.
            if self.answered.get(&position).is_some_and(|last| now < *last + ANSWER_INTERVAL) {
                return;
            }
            let end = batch.listed().min(step.saturating_add(LISTS_PER_ANSWER));
            let lists = (step..end).filter_map(|step| Some((step, batch.list(step, None)?)));
            let message = |(step, list): (u32, List)| Message::List {
                slot,
                step,
                listed: list.listed,
                bytes: list.bytes,
            };
            let messages: Vec<Message> = lists.map(message).collect();
            self.answered.insert(position, now);
            messages.into_iter().for_each(|message| cx.send(vec![from], message));
            return;
        }
        if self.orders(now, cx, batch) {
            let (listed, ahead) = (batch.listed(), step > batch.listed().saturating_add(method.staleness));
            // Members could make lists up: they are asked only where no voter has any, and none was made since this peer started.
            let alone = cx.voters() == [cx.me] && self.step_time.is_none();
            if ahead && self.asked.is_none() && (alone || cx.voters().contains(&from)) {
                // The member has lists from an earlier sequencer, or from this peer before its restart.
                self.asked = Some(from);
                cx.send(vec![from], Message::Samples { slot, step: listed, bytes: vec![0; bytes.len()] });
            }
            self.take_samples(now, open_batch, step, position, bytes);
        }
    }

    /// How long the samples of the next step that are here wait for others.
    pub fn waits_until(&self, batch: &Batch) -> Option<Time> {
        let (here, timeout) = (self.samples_here(batch.listed()), self.timeout(batch.listed()));
        // A step with fewer than half of the members is skipped, so wait longer. The wait is still
        // bounded, or absent members would never be dropped.
        let timeout = if 2 * here < batch.drawn().len() { timeout.times(WAIT_FACTOR) } else { timeout };
        self.since.filter(|_| here > 0).map(|since| since + timeout)
    }

    /// Members whose samples of a step wait to be listed.
    fn samples_here(&self, step: u32) -> usize {
        self.waiting.range((step, 0)..(step + 1, 0)).count()
    }

    /// Whether all samples of the next step are here that are waited for.
    pub fn is_step_ready(&self, now: Time, cx: &Context, batch: &Batch) -> bool {
        let step = batch.listed();
        let here = |position: usize| self.waiting.contains_key(&(step, position));
        let awaited = |(position, key): (usize, &PeerKey)| {
            let left_out = self.left_out >> position & 1 == 1;
            !left_out && (*key == cx.me || cx.connected.contains(key))
        };
        let all = batch
            .drawn()
            .iter()
            .enumerate()
            .filter(|member| awaited(*member))
            .all(|(position, _)| here(position));
        let waited = self.waits_until(batch).is_some_and(|until| now >= until);
        self.samples_here(step) > 0 && (all || waited) && self.next_list().is_none_or(|next| now >= next)
    }

    /// Lists the next step and sends the list to all members.
    pub fn list_step(&mut self, now: Time, cx: &mut Context, training: &mut Training, slots: &mut Slots) {
        let Some(batch) = training.batch_mut() else { return };
        let (slot, step) = (batch.slot, batch.listed());
        let (mut listed, mut bytes) = (0u64, Vec::new());
        for position in 0..batch.drawn().len() {
            if let Some(samples) = self.waiting.get(&(step, position)) {
                listed |= 1 << position;
                bytes.extend_from_slice(samples);
            }
        }
        if !batch.push(step, listed, bytes) {
            return;
        }
        let selected = batch.drawn().to_vec();
        self.note_sequencer(training, cx.me);
        let mut messages = Vec::new();
        let voters = cx.voters().iter().filter(|key| selected.binary_search(key).is_err());
        let receivers: Vec<PeerKey> = selected.iter().chain(voters).copied().collect();
        for to in receivers.into_iter().filter(|key| *key != cx.me && cx.connected.contains(key)) {
            let position = selected.binary_search(&to).ok();
            if let Some(list) = training.batch().and_then(|batch| batch.list(step, position)) {
                messages.push((to, Message::List { slot, step, listed: list.listed, bytes: list.bytes }));
            }
        }
        messages.into_iter().for_each(|(to, message)| cx.send(vec![to], message));
        let all = u64::MAX >> (64 - selected.len().clamp(1, 64));
        self.left_out = all & !listed;
        self.last = Some(now);
        self.asked = None;
        let next = training.batch().map_or(step + 1, Batch::listed);
        self.note_list(now, cx, training.batch(), slots, next);
        // Of later steps some may be here already.
        self.since = (!self.waiting.is_empty()).then_some(now);
    }
}
