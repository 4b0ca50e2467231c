//! One peer's view of a batch of one-byte steps: the lists received so far, and its own samples.
//!
//! One peer, the sequencer, collects each step's samples and sends the list to the others
//! (`session/one_byte`). None of this is certified: what counts is what each contributor signs at the
//! end, which is its own bytes for the steps in which it was listed. Lists only let the peers continue
//! in the meantime, so a wrong or missing list costs that batch and nothing more.

mod audits;

use std::collections::BTreeMap;

use crate::agreed::block::Slot;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::PeerKey;
use crate::method::one_byte::{Audit, Log, Measurement, OneByte, Opening};

pub use audits::Audits;

/// The samples of one step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct List {
    /// Bit i is 1 if the i-th selected member is listed.
    pub listed: u64,
    /// The bytes of their samples, in that order.
    pub bytes: Vec<u8>,
}

/// Lists that wait for an earlier one, at most.
const EARLY: usize = 64;

/// One step's samples by member, in the order of their keys.
pub type Step = Vec<(PeerKey, Vec<u8>)>;

/// A batch in progress.
#[derive(Debug)]
pub struct Batch {
    /// Its slot.
    pub slot: Slot,
    /// What it opened with.
    pub opening: Opening,
    method: OneByte,
    /// The selected members, ascending.
    drawn: Vec<PeerKey>,
    /// This peer's index among them.
    me: Option<usize>,
    lists: Vec<List>,
    /// Lists that arrived out of order, by step.
    early: BTreeMap<u32, List>,
    /// Own samples by step.
    own: BTreeMap<u32, Vec<u8>>,
    /// The step that this peer measures next.
    next: u32,
    /// This peer measures nothing more.
    ended: bool,
    /// No further step is listed.
    is_cut_short: bool,
    audits: Audits,
}

impl Batch {
    /// A batch whose samples are those of `selected`, ascending; at most 64 of them.
    pub fn new(
        slot: Slot,
        opening: Opening,
        method: OneByte,
        selected: Vec<PeerKey>,
        me: PeerKey,
        audits: Audits,
    ) -> Batch {
        let me = selected.binary_search(&me).ok();
        Batch {
            slot,
            opening,
            method,
            drawn: selected,
            me,
            lists: Vec::new(),
            early: BTreeMap::new(),
            own: BTreeMap::new(),
            next: 0,
            ended: false,
            is_cut_short: false,
            audits,
        }
    }

    /// Those whose samples are listed.
    pub(crate) fn drawn(&self) -> &[PeerKey] {
        &self.drawn
    }

    /// Steps that are listed: the next list is of the step with this number.
    pub(crate) fn listed(&self) -> u32 {
        self.lists.len() as u32
    }

    /// Whether all steps are listed.
    pub(crate) fn is_full(&self) -> bool {
        self.is_cut_short || self.listed() >= self.method.batch_steps
    }

    /// Makes the latest list the last one.
    pub(crate) fn cut_short(&mut self) {
        self.is_cut_short = true;
    }

    /// The bitmaps of the members that are in any list, and in the latest.
    pub(crate) fn attendance(&self) -> (u64, u64) {
        self.lists.iter().fold((0, 0), |(ever, _), list| (ever | list.listed, list.listed))
    }

    /// The listed steps of all members together.
    pub(crate) fn member_steps(&self) -> u64 {
        self.lists.iter().map(|list| u64::from(list.listed.count_ones())).sum()
    }

    /// The members that are in fewer than a quarter of the lists.
    pub(crate) fn mostly_omitted(&self) -> Vec<PeerKey> {
        let steps =
            |position: usize| self.lists.iter().filter(|list| list.listed >> position & 1 == 1).count();
        let positions = (0..self.drawn.len()).filter(|position| 4 * steps(*position) < self.lists.len());
        positions.map(|position| self.drawn[position]).collect()
    }

    /// Whether this peer is selected, and missing from the latest list.
    pub(crate) fn is_left_out(&self) -> bool {
        self.me.zip(self.lists.last()).is_some_and(|(me, list)| list.listed >> me & 1 == 0)
    }

    /// The last list that a member needs before it can measure a step.
    pub(crate) fn list_before(&self, step: u32) -> Option<u32> {
        step.checked_sub(self.method.staleness + 1)
    }

    /// Whether this peer measures nothing more.
    pub(crate) fn is_over(&self) -> bool {
        self.ended || self.is_full()
    }

    /// Stops this peer from measuring. It still follows and sequences.
    pub fn end(&mut self) {
        self.ended = true;
    }

    /// The step that this peer may measure now. It skips steps that were listed without it, and then also the one that the others
    /// are measuring, for which it would be late again.
    pub(crate) fn due(&self) -> Option<u32> {
        let skips =
            self.is_left_out() && self.method.staleness > 0 && self.listed() + 1 < self.method.batch_steps;
        let step = self.next.max(self.listed() + u32::from(skips));
        let fresh = step <= self.listed().saturating_add(self.method.staleness);
        (self.me.is_some() && !self.is_over() && fresh && step < self.method.batch_steps).then_some(step)
    }

    /// The lists that must be applied to the parameters before measuring a step, from the `given`-th on.
    pub(crate) fn behind(&self, step: u32, given: u32) -> Vec<Step> {
        let end = step.saturating_sub(self.method.staleness);
        (given..end).filter_map(|step| self.step(step)).collect()
    }

    /// Notes what this peer measured; nothing where a loss was not finite.
    pub(crate) fn measured(&mut self, step: u32, bytes: Vec<u8>) {
        if self.due().is_none_or(|due| step > due) {
            // The result belongs to an earlier batch for the same slot.
            return;
        }
        self.next = step + 1;
        let me = self.me;
        // A member that was in no list so far is too slow or absent, so there is nothing to compare an audit with.
        let active = if self.lists.is_empty() { u64::MAX } else { self.attendance().0 };
        let others = self
            .drawn
            .iter()
            .enumerate()
            .filter(|(position, _)| Some(*position) != me && active >> position & 1 == 1);
        self.audits.reached(step, others.map(|(_, key)| key));
        if bytes.len() == usize::from(self.method.samples) {
            self.own.insert(step, bytes);
        }
    }

    /// The next member whose samples this peer audits before its next step.
    pub(crate) fn next_audit(&mut self) -> Option<(u32, PeerKey)> {
        self.audits.take()
    }

    /// Records the result of an audit.
    pub(crate) fn audited(&mut self, step: u32, member: PeerKey, found: Measurement) {
        if found.bytes.len() == usize::from(self.method.samples) {
            self.audits.push(Audit { member, step, listed: None, found });
        }
    }

    /// The audit results, together with the bytes that the lists attribute to each member.
    pub(crate) fn found(&self) -> impl Iterator<Item = Audit> {
        self.audits.done().iter().map(|audit| {
            let position = self.drawn.binary_search(&audit.member).ok();
            let list = self.lists.get(audit.step as usize);
            let listed = position.zip(list).and_then(|(position, list)| self.bytes_of(list, position));
            Audit { listed: listed.map(<[u8]>::to_vec), ..audit.clone() }
        })
    }

    /// Theta went back to the outer parameters.
    pub(crate) fn was_reset(&mut self) {
        self.audits.moved();
    }

    /// Another peer has become the sequencer. Other members may have lists that this one lacks.
    pub(crate) fn orderer_changed(&mut self) {
        self.audits.end(self.method.staleness + 1);
    }

    /// Whether theta in a step follows from what is certified, whatever was listed.
    pub(crate) fn is_certain(&self, step: u32) -> bool {
        step <= self.method.staleness
    }

    /// Reports the sizes and bounds of its collections.
    pub(crate) fn holdings(&self, to: Tell<'_>) {
        let steps = self.method.batch_steps as usize;
        report_size(to, "steps that are listed", self.lists.len(), steps);
        report_size(to, "lists that wait for others", self.early.len(), EARLY);
        report_size(to, "own samples of a batch", self.own.len(), steps);
        self.audits.holdings(steps, self.drawn.len(), to);
    }

    /// Own samples of steps that are not listed.
    pub(crate) fn unlisted(&self) -> impl Iterator<Item = (u32, &[u8])> {
        self.own.range(self.listed()..).map(|(step, bytes)| (*step, &bytes[..]))
    }

    /// Adds the next step's list, and any later ones that arrived early. A list that arrives too early
    /// is kept. The sender may omit the receiver's own bytes.
    ///
    /// Returns whether the list was accepted. It is rejected if it is for another step, is malformed, or
    /// omits own bytes that this peer does not know.
    pub fn push(&mut self, step: u32, listed: u64, bytes: Vec<u8>) -> bool {
        let most = self.drawn.len() * usize::from(self.method.samples);
        if step > self.listed() && self.early.len() < EARLY && bytes.len() <= most {
            self.early.insert(step, List { listed, bytes });
            return false;
        }
        let taken = self.push_next(step, listed, bytes);
        while let Some(List { listed, bytes }) = self.early.remove(&self.listed()) {
            if !self.push_next(self.listed(), listed, bytes) {
                break;
            }
        }
        self.early = self.early.split_off(&self.listed());
        taken
    }

    fn push_next(&mut self, step: u32, listed: u64, mut bytes: Vec<u8>) -> bool {
        let samples = usize::from(self.method.samples);
        let members = listed.count_ones() as usize;
        let known = self.drawn.len() == 64 || listed >> self.drawn.len() == 0;
        if step != self.listed() || self.is_full() || !known || listed == 0 {
            return false;
        }
        let me = self.me.filter(|me| listed >> me & 1 == 1);
        if let Some(me) = me
            && bytes.len() + samples == members * samples
        {
            let Some(own) = self.own.get(&step) else { return false };
            let at = rank(listed, me) * samples;
            bytes.splice(at..at, own.iter().copied());
        }
        if bytes.len() != members * samples {
            return false;
        }
        self.lists.push(List { listed, bytes });
        true
    }

    /// A step's list, either whole or without the bytes of the member that it is sent to.
    pub(crate) fn list(&self, step: u32, without: Option<usize>) -> Option<List> {
        let list = self.lists.get(step as usize)?;
        let mut list = list.clone();
        if let Some(member) = without.filter(|member| list.listed >> member & 1 == 1) {
            let samples = usize::from(self.method.samples);
            let at = rank(list.listed, member) * samples;
            list.bytes.drain(at..at + samples);
        }
        Some(list)
    }

    /// This peer's contribution: its samples where they were listed as it sent them.
    pub(crate) fn log(&self) -> Log {
        let Some(me) = self.me else { return Log::new(self.method.samples) };
        self.log_where(me, |step, bytes| self.own.get(&step).is_some_and(|own| own == bytes))
    }

    /// What `steps` steps of a member's contribution are, if the lists are right.
    pub(crate) fn log_of(&self, member: &PeerKey, steps: u32) -> Option<Log> {
        let position = self.drawn.binary_search(member).ok()?;
        let mut left = steps;
        let log = self.log_where(position, |_, _| {
            let takes = left > 0;
            left -= u32::from(takes);
            takes
        });
        (left == 0).then_some(log)
    }

    fn log_where(&self, position: usize, mut takes: impl FnMut(u32, &[u8]) -> bool) -> Log {
        let mut log = Log::new(self.method.samples);
        for (step, list) in (0..).zip(&self.lists) {
            if let Some(bytes) = self.bytes_of(list, position).filter(|bytes| takes(step, bytes)) {
                log.push(step, bytes);
            }
        }
        log
    }

    fn step(&self, step: u32) -> Option<Step> {
        let list = self.lists.get(step as usize)?;
        let members = self.drawn.iter().enumerate();
        Some(
            members
                .filter_map(|(position, key)| Some((*key, self.bytes_of(list, position)?.to_vec())))
                .collect(),
        )
    }

    fn bytes_of<'a>(&self, list: &'a List, position: usize) -> Option<&'a [u8]> {
        let samples = usize::from(self.method.samples);
        let at = rank(list.listed, position) * samples;
        (list.listed >> position & 1 == 1).then(|| list.bytes.get(at..at + samples)).flatten()
    }
}

/// The number of listed members before an index.
fn rank(listed: u64, position: usize) -> usize {
    (listed & ((1 << position) - 1)).count_ones() as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::identity::Hash;
    use crate::method::one_byte::Estimator;

    fn key(byte: u8) -> PeerKey {
        PeerKey([byte; 32])
    }

    fn batch(me: u8) -> Batch {
        let method = OneByte { samples: 2, batch_steps: 4, ..OneByte::of(Estimator::Spsa, 0.1) };
        let opening = Opening { base: Hash([0; 32]), ordinal: 0, counted: 0, budget: 1, tokens: 1, drawn: 0 };
        let slot = Slot { stream: 0, ordinal: 0 };
        Batch::new(slot, opening, method, vec![key(1), key(2), key(3)], key(me), Audits::default())
    }

    #[test]
    fn a_peer_is_one_step_ahead_of_the_lists_and_no_more() {
        let mut batch = batch(2);
        assert_eq!((batch.due(), batch.behind(0, 0)), (Some(0), vec![]));
        batch.measured(0, vec![20, 21]);
        assert_eq!((batch.due(), batch.behind(1, 0)), (Some(1), vec![]));
        batch.measured(1, vec![22, 23]);
        let unlisted = |batch: &Batch| batch.unlisted().map(|(step, _)| step).collect::<Vec<_>>();
        assert_eq!((batch.due(), unlisted(&batch)), (None, vec![0, 1]));
        assert!(batch.push(0, 0b011, vec![10, 11]));
        assert_eq!((batch.due(), unlisted(&batch)), (Some(2), vec![1]));
        let step = vec![(key(1), vec![10, 11]), (key(2), vec![20, 21])];
        assert_eq!((batch.behind(2, 0), batch.behind(2, 1)), (vec![step], vec![]));
        // The lists continue without it, so it measures ahead of them.
        assert!(batch.push(1, 0b100, vec![30, 31]) && batch.due() == Some(3));
        assert!(batch.push(2, 0b100, vec![32, 33]));
        assert_eq!((batch.due(), batch.behind(3, 1).len()), (Some(3), 1));
        assert!(batch.push(3, 0b100, vec![34, 35]) && batch.is_over());
        assert_eq!((batch.log().len(), batch.log().at(0)), (1, Some(&[20, 21][..])));
    }

    #[test]
    fn lists_leave_out_what_the_receiver_has() {
        let mut ordering = batch(1);
        ordering.measured(0, vec![10, 11]);
        assert!(ordering.push(0, 0b111, vec![10, 11, 20, 21, 30, 31]));
        let short = ordering.list(0, Some(1)).unwrap();
        assert_eq!(short, List { listed: 0b111, bytes: vec![10, 11, 30, 31] });
        let mut other = batch(2);
        // As after a restart: it asks for the whole list.
        assert!(!other.push(0, short.listed, short.bytes.clone()));
        other.measured(0, vec![20, 21]);
        assert!(other.push(0, short.listed, short.bytes));
        assert_eq!(other.list(0, None), ordering.list(0, None));
        assert_eq!(other.log_of(&key(3), 1).unwrap().at(0), Some(&[30, 31][..]));
        assert_eq!((other.log_of(&key(3), 2), other.log_of(&key(9), 1)), (None, None));
    }

    #[test]
    fn what_was_listed_is_signed_only_as_it_was_sent() {
        let mut batch = batch(2);
        batch.measured(0, vec![20, 21]);
        assert!(batch.push(0, 0b010, vec![99, 99]) && batch.push(1, 0b010, vec![98, 98]));
        assert!(batch.log().is_empty());
    }

    #[test]
    fn lists_that_overtake_others_wait_for_them() {
        let mut batch = batch(2);
        assert!(!batch.push(2, 0b001, vec![3, 3]) && !batch.push(1, 0b100, vec![2, 2]));
        assert_eq!(batch.listed(), 0);
        assert!(batch.push(0, 0b001, vec![1, 1]));
        assert_eq!((batch.listed(), batch.list(2, None).unwrap().bytes), (3, vec![3, 3]));
    }

    #[test]
    fn hostile_lists_are_refused() {
        let mut batch = batch(2);
        for (step, listed, bytes) in [
            (0, 0b1000, vec![1, 1]),
            (0, u64::MAX, vec![1; 128]),
            (0, 0b001, vec![1]),
            (0, 0b101, vec![1, 1]),
            (0, 0b110, vec![1, 1]),
        ] {
            assert!(!batch.push(step, listed, bytes.clone()), "{step} {listed:b} {bytes:?}");
        }
        assert!(!batch.push(0, 0, vec![]));
        batch.end();
        assert!(batch.push(0, 0b001, vec![1, 1]) && batch.due().is_none());
    }
}
