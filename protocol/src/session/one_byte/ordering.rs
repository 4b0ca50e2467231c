//! The sequencer's side of a batch: it gathers samples, lists each step, and sends the list to all
//! members.

use super::batch::{Batch, List};
use super::waits::{Arrival, MIN_INTERVAL, OpenStep, sending_time};
use super::{ANSWER_INTERVAL, LISTS_PER_ANSWER, Stepping};
use crate::agreed::block::Slot;
use crate::agreed::manifest::Admission;
use crate::basics::identity::PeerKey;
use crate::basics::time::{Span, Time};
use crate::session::collect::slots::Slots;
use crate::session::context::Context;
use crate::session::contribute::training::Training;
use crate::session::message::Message;

/// The extra wait in a batch's first step, since a block does not reach all peers at once.
const OPENING: Span = Span::seconds(1);
/// That wait before any step has been timed, while engines may still be starting.
const FIRST_OPENING: Span = Span::seconds(3);

impl Stepping {
    /// Keeps a member's samples until their step is listed.
    pub(crate) fn take_samples(
        &mut self,
        now: Time,
        batch: &Batch,
        step: u32,
        position: usize,
        bytes: Vec<u8>,
    ) {
        self.waiting.entry((step, position)).or_insert_with(|| {
            let needed = batch.list_before(step).and_then(|list| self.listed_at.get(list as usize));
            let began = self.heard.insert(position, now).max(needed.copied()).unwrap_or(self.opened);
            (bytes, Arrival { at: now, took: now.since(began) })
        });
    }

    /// Handles a member's samples of a step.
    pub(crate) fn samples_received(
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
        if step >= method.batch_steps {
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
            let held = self.waiting.keys().filter(|(_, of)| *of == position).count();
            let has_room = held <= method.staleness as usize;
            // Members could make lists up: they are asked only where no voter has any, and none was made since this peer started.
            let alone = cx.voters() == [cx.me] && self.step_time.is_none();
            // A member repeats its samples until they are listed, so a question that was lost is repeated too.
            let may_ask = self.asked.is_none_or(|asked| asked == from);
            if ahead && may_ask && (alone || cx.voters().contains(&from)) {
                // The member has lists from an earlier sequencer, or from this peer before its restart.
                self.asked = Some(from);
                cx.send(vec![from], Message::Samples { slot, step: listed, bytes: vec![0; bytes.len()] });
            }
            if has_room {
                self.take_samples(now, batch, step, position, bytes);
            }
        }
    }

    /// How long the samples of the next step that are here wait for others.
    pub(crate) fn waits_until(&self, cx: &Context, batch: &Batch) -> Option<Time> {
        let (manifest, next) = (&cx.charter.manifest, batch.listed());
        let arrivals = self.waiting.range((next, 0)..(next + 1, 0)).map(|(_, (_, arrival))| *arrival);
        let (arrivals, missing): (Vec<Arrival>, _) = (arrivals.collect(), self.missing(cx, batch));
        let first = arrivals.iter().map(|arrival| arrival.at).min()?;
        if missing.is_empty() {
            return Some(first);
        }
        // No other member has an invited site's data.
        let is_needed = manifest.data.is_private() && manifest.admission != Admission::Open
            || arrivals.len() < cx.charter.step_rule().quorum(batch.drawn().len());
        let opening = match next == 0 && (is_needed || missing.iter().any(|key| !self.slow.contains(key))) {
            true => self.step_time.map_or(FIRST_OPENING, |_| OPENING),
            false => Span::ZERO,
        };
        let runs_ahead = manifest.method.one_byte()?.staleness > 0;
        let step = OpenStep { began: self.progress(), arrivals, missing: missing.len(), opening, runs_ahead };
        let until = if is_needed {
            step.needed_until(self.step_time.unwrap_or_default())
        } else {
            step.worth_until()
        };
        Some(until?.min(first.max(step.began) + Span(manifest.deadline.maximum.0 / 2)))
    }

    /// The members whose samples of the next step are waited for.
    fn missing(&self, cx: &Context, batch: &Batch) -> Vec<PeerKey> {
        let is_missing = |(position, key): &(usize, PeerKey)| {
            self.left_out >> position & 1 == 0
                && (*key == cx.me || cx.connected.contains(key))
                && !self.waiting.contains_key(&(batch.listed(), *position))
        };
        batch.drawn().iter().copied().enumerate().filter(is_missing).map(|(_, key)| key).collect()
    }

    /// Whether the next step has waited long enough.
    pub(crate) fn is_step_ready(&self, now: Time, cx: &Context, batch: &Batch) -> bool {
        self.next_list.is_none_or(|next| now >= next)
            && self.waits_until(cx, batch).is_some_and(|until| now >= until)
    }

    /// Lists the next step and sends the list to all members.
    pub(crate) fn list_step(
        &mut self,
        now: Time,
        cx: &mut Context,
        training: &mut Training,
        slots: &mut Slots,
    ) {
        let Some(batch) = training.batch_mut() else { return };
        let (slot, step) = (batch.slot, batch.listed());
        let (mut listed, mut bytes) = (0u64, Vec::new());
        for position in 0..batch.drawn().len() {
            if let Some((samples, _)) = self.waiting.get(&(step, position)) {
                listed |= 1 << position;
                bytes.extend_from_slice(samples);
            }
        }
        let samples = bytes.len();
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
        // A peer whose bandwidth limits are below `slowest_link` does not train, so this keeps within every member's.
        let sending = sending_time(samples, messages.len(), cx.charter.manifest.slowest_link);
        let interval = if cx.charter.features.flexible_steps { sending } else { Span::ZERO };
        self.next_list = Some(now + interval.max(MIN_INTERVAL));
        messages.into_iter().for_each(|(to, message)| cx.send(vec![to], message));
        let all = u64::MAX >> (64 - selected.len().clamp(1, 64));
        self.left_out = all & !listed;
        self.asked = None;
        self.note_list(now, cx, training, slots);
    }
}
