//! Chooses the contributions that this voter spot-checks, and turns their scores into findings.
//!
//! A check measures how much an update lowers the loss on a batch that its author claims to have trained on
//! (`machines/worker/spot_check.rs`). Members that a voter has accused come first, then newcomers.
//!
//! `scores.rs` judges the result against those of the other members. After several failures in a row a voter checks its own
//! update, and if that fails too, it withdraws its findings.

use std::collections::BTreeMap;

use super::Collect;
use super::scores::{self, Scores};
use crate::agreed::block::{Announcement, Evidence, Finding, Slot};
use crate::agreed::membership::{MAX_MEMBERS, NEWCOMER_SLOTS};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, Hash, PeerKey, Signed};
use crate::basics::time::{Span, Time};
use crate::session::context::Context;
use crate::session::machines::worker::{Samples, Work};
use crate::session::message::Message;

/// A voter spends at most one part in this many of its time on checks.
const TIME_PARTS: u64 = 20;
/// Smaller contributions have too few values for a reliable score.
const FEWEST_BYTES: u64 = 512;
/// After this many failures in a row, a voter checks its own update.
const DOUBT_AFTER: u32 = scores::FRESH as u32;
/// One check in this many takes the members in turn, so that accusations and new keys cannot direct all of them.
const ROUTINE_EVERY: u64 = 6;
/// A voter begins with this many checks in a row, so that the voters cover a small session at once.
const FIRST_CHECKS: u64 = 2;

/// This voter's checks.
#[derive(Debug, Default)]
pub(in crate::session) struct SpotChecks {
    /// When the next check may begin; `None` while one is under way.
    free_at: Option<Time>,
    /// Whether the engine may be used.
    pub(in crate::session) is_enabled: bool,
    /// The number of checks so far, and of those that took the members in turn.
    done: u64,
    routine: usize,
    /// The number of checks before the last of those.
    routine_at: u64,
    /// The number of the last check of each member.
    checked: BTreeMap<PeerKey, u64>,
    failures_in_a_row: u32,
    scores: Scores,
}

/// A contribution that was chosen for a check.
#[derive(Debug, Clone)]
pub(in crate::session) struct Check {
    pub(in crate::session) root: Hash,
    member: PeerKey,
    slot: Slot,
    batch: Vec<u64>,
    is_routine: bool,
}

impl SpotChecks {
    pub(super) fn new(now: Time) -> SpotChecks {
        SpotChecks { free_at: Some(now), ..SpotChecks::default() }
    }

    /// Begins a check of these bytes, on the head that the check was chosen on.
    pub(in crate::session) fn begin(&mut self, cx: &Context, check: &Check, update: Vec<u8>) -> Work {
        self.free_at = None;
        let outer = cx.state.base(&cx.charter.manifest.method, check.slot).clone();
        Work::SpotCheck {
            fragment: check.slot.stream.into(),
            outer,
            update,
            samples: Samples::Leased(check.batch.clone()),
        }
    }

    pub(super) fn forget_stale(&mut self, cx: &Context) {
        self.checked.retain(|key, _| cx.state.control.index_of(key).is_some());
        self.scores.forget(&cx.state.control.convicted);
    }

    pub(super) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "members that were spot-checked", self.checked.len(), MAX_MEMBERS + 1);
        report_size(to, "scores of spot checks", self.scores.len(), scores::KEPT);
    }
}

impl Collect {
    /// The contribution to a closing slot that this voter checks, if it has time for one.
    pub(in crate::session) fn choose_check(&self, now: Time, cx: &Context, slot: Slot) -> Option<Check> {
        let SpotChecks { free_at, is_enabled, done, routine, routine_at, checked, failures_in_a_row, scores } =
            &self.spot_checks;
        if !is_enabled || now < (*free_at)? || !are_meaningful(cx, slot) {
            return None;
        }
        let checks = self.slots.held(slot).filter_map(|signed| check_of(cx, signed));
        let (own, others): (Vec<Check>, Vec<Check>) = checks.partition(|check| check.member == cx.me);
        if *failures_in_a_row >= DOUBT_AFTER {
            return own.into_iter().next();
        }
        // In a small session, this voter's own updates are all that another member's can be compared with.
        let accused = self.findings.accused_by(&cx.me);
        if !own.is_empty() && scores.lacks_others(&cx.me, &accused) {
            return own.into_iter().next();
        }
        let is_doubtful =
            |check: &Check| !accused.contains(&check.member) && scores.is_doubtful(&check.member);
        // A sole voter cannot ban, so the members that it leaves out would take its checks for good. They get every other one.
        let is_put_off = |member: PeerKey| {
            cx.voters().len() == 1 && done % 2 == 0 && self.findings.leaves_out(cx, &member)
        };
        let is_accused = |check: &Check| {
            *done >= FIRST_CHECKS
                && self.findings.against(&check.member).next().is_some()
                && !is_put_off(check.member)
        };
        let is_new = |check: &Check| {
            let member = cx.state.control.member(&check.member);
            !checked.contains_key(&check.member)
                && member.is_some_and(|member| member.joined > 0 && member.counted < NEWCOMER_SLOTS)
        };
        let (seat, seats) = (cx.voters().iter().position(|key| *key == cx.me)?, cx.voters().len());
        // A check of its own update may have taken the place of the one in turn.
        let is_routine_due = done % ROUTINE_EVERY == 0 || routine_at / ROUTINE_EVERY < done / ROUTINE_EVERY;
        for is_urgent in [&is_doubtful as &dyn Fn(&Check) -> bool, &is_accused, &is_new] {
            let mut urgent: Vec<&Check> = others.iter().filter(|check| is_urgent(check)).collect();
            if !is_routine_due && !urgent.is_empty() {
                let first = (seat + *done as usize * (seats + 1)) % urgent.len();
                urgent.rotate_left(first);
                return urgent.into_iter().min_by_key(|check| checked.get(&check.member)).cloned();
            }
        }
        // The seats take consecutive members, and move on together.
        let covered = routine * seats;
        let place = (seat + covered + covered.checked_div(others.len())?) % others.len();
        Some(Check { is_routine: true, ..others[place].clone() })
    }

    /// Ends a check that occupied the engine for `took`. Its score is `None` if the engine failed, and NaN for zeros.
    pub(in crate::session) fn end_check(
        &mut self,
        now: Time,
        cx: &mut Context,
        check: &Check,
        took: Span,
        score: Option<f32>,
    ) -> Option<Evidence> {
        let state = &mut self.spot_checks;
        let is_first = state.done + 1 < FIRST_CHECKS && score.is_some();
        state.free_at = Some(if is_first { now } else { now + took.times(TIME_PARTS - 1) });
        let score = score?;
        let accused = self.findings.accused_by(&cx.me);
        state.scores.begin(check.slot.ordinal);
        let defect = state.scores.judge(&cx.me, (check.member, score), &accused);
        state.scores.add(check.member, score);
        state.routine_at = if check.is_routine { state.done } else { state.routine_at };
        state.done += 1;
        state.routine += usize::from(check.is_routine);
        state.checked.insert(check.member, state.done);
        state.failures_in_a_row = if defect.is_some() && check.member != cx.me {
            state.failures_in_a_row.saturating_add(1)
        } else {
            0
        };
        let (members, defect) = match (check.member == cx.me, defect) {
            (true, _) if !scores::passes(score) => (accused, None),
            // The first statement withdraws this voter's findings, and one without any clears the member of the others'.
            (false, None)
                if scores::is_clear(score) && self.findings.against(&check.member).next().is_some() =>
            {
                (vec![check.member; 1 + usize::from(accused.contains(&check.member))], None)
            }
            (false, None) if state.scores.lacks_others(&cx.me, &accused) => return None,
            (false, _) if defect.is_some() || accused.contains(&check.member) => (vec![check.member], defect),
            _ => return None,
        };
        let mut evidence = None;
        for member in members {
            let finding =
                cx.signer.seal(Domain::Finding, cx.scope(), Finding { member, slot: check.slot, defect });
            cx.send(cx.other_voters(), Message::Finding(finding.clone()));
            evidence = self.finding_received(cx, cx.me, finding);
        }
        evidence
    }

    /// Handles a voter's finding. Returns the evidence against its member, if that is enough for a ban.
    pub(in crate::session) fn finding_received(
        &mut self,
        cx: &Context,
        from: PeerKey,
        finding: Signed<Finding>,
    ) -> Option<Evidence> {
        let member = finding.content.member;
        // Another peer could replay a failure that its author has withdrawn.
        if from != finding.by || !cx.is_voter() {
            return None;
        }
        self.findings.keep(cx, finding);
        if self.findings.leaves_out(cx, &member) {
            self.slots.leave_out(&member);
        }
        self.findings.evidence(&member)
    }
}

/// Whether an honest update to this slot can be told from random values.
fn are_meaningful(cx: &Context, slot: Slot) -> bool {
    let (manifest, values) = (&cx.charter.manifest, cx.charter.lengths[usize::from(slot.stream)]);
    let training = &manifest.training;
    // Updates shrink to rounding errors where the learning rate ends at zero.
    let has_run_down = training.final_share < 0.01
        && cx.state.control.counted_tokens > cx.charter.schedule_tokens(&cx.state.control) / 10 * 9;
    let is_possible = cx.charter.features.spot_checks && !manifest.data.is_private();
    is_possible && !has_run_down && manifest.method.usual_bytes(values) >= FEWEST_BYTES
}

/// A check on a batch from the early steps of a contribution, if those are known. Momentum delays the effect of late ones.
fn check_of(cx: &Context, signed: &Signed<Announcement>) -> Option<Check> {
    let Announcement { slot, payload, work, .. } = &signed.content;
    let (control, manifest) = (&cx.state.control, &cx.charter.manifest);
    let (member, batch) = (control.member(&signed.by)?, u64::from(manifest.training.batch));
    let samples = match slot.stream {
        0 => work.samples.first((work.samples.len() / 2).max(batch)),
        // Only stream 0 names samples. Those after its last claim were trained before the other streams' turns.
        _ if control.closed[0] == slot.ordinal + 1
            && member.missed[0] == 0
            && 2 * work.steps >= cx.charter.period(control) =>
        {
            member.positions().first(batch * u64::from(manifest.method.schedule().stagger / 2).max(1))
        }
        _ => return None,
    };
    let random = u64::from_le_bytes(*cx.rank(&signed.by, &cx.head).0.last_chunk()?);
    let first = random % (samples.len() / batch).max(1) * batch;
    let positions: Vec<u64> = samples.iter().skip(first as usize).take(batch as usize).collect();
    let batch: Vec<u64> = positions.iter().copied().cycle().take(batch as usize).collect();
    (!batch.is_empty()).then_some(Check {
        root: payload.blob()?.0,
        member: signed.by,
        slot: *slot,
        batch,
        is_routine: false,
    })
}
