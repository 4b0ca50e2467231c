//! Measures this member's upload bandwidth, and declares it to the voters.
//!
//! Ordinary pushes say little about it, since all members share the voters' downlinks. So a member times a *probe*: a blob of an
//! update's length, which it pushes to several other members at once, ahead of its other uploads.

use crate::agreed::block::{Change, ChangeRequest, Height};
use crate::agreed::transition::change_scope;
use crate::basics::identity::{Domain, Hash, PeerKey};
use crate::basics::time::{Span, Time};
use crate::session::context::Context;
use crate::session::decide::pending::Pending;
use crate::session::event::{Output, Record};
use crate::session::message::Message;
use crate::session::readiness::Readiness;

/// The receivers of a probe. Their downlinks limit what it can show, so a link that is faster than most gets a second one.
const RECEIVERS: [usize; 2] = [4, 16];
/// Members take turns over this many blocks, so that their probes do not fill the receivers' downlinks.
const TURNS: u64 = 8;
/// The most rounds between two measurements.
const MAX_ROUNDS: u32 = 256;
/// A voter's duties may lower its measurements by this factor, so only a greater fall is declared.
const BUSY_VOTER: u64 = 8;
/// The time for connecting to a receiver, and for waiting there.
const DELAYS: Span = Span::seconds(15);
/// A statement that no block has taken is signed again after this many blocks.
const BLOCKS_TO_RESEND: Height = 4;

/// This member's measurements since it started.
#[derive(Default)]
pub(in crate::session) struct Measuring {
    /// The user's limit on downloads, in bytes per second. A voter downloads most, so no more than this is declared.
    pub download_limit: Option<u64>,
    probe: Option<Probe>,
    count: u32,
    /// The round of the last measurement, or else the first round as a member.
    round: Option<u32>,
    /// The last measurement, in bytes per second.
    rate: Option<u64>,
    /// What the chain does not show yet, and the height at which it was last sent.
    undeclared: Option<(u64, Option<Height>)>,
}

/// A probe on its way.
struct Probe {
    root: Hash,
    length: u64,
    began: Time,
    is_first: bool,
    receivers: u64,
    answers: u64,
    arrivals: u64,
    /// The highest rate up to any arrival, so that one slow receiver does not lower it.
    rate: u64,
}

impl Measuring {
    /// The blob that goes ahead of all others. The slower half of its receivers does not hold those up.
    pub(in crate::session) fn urgent_blob(&self) -> Option<Hash> {
        self.probe.as_ref().filter(|probe| 2 * probe.answers < probe.receivers).map(|probe| probe.root)
    }

    /// Starts a measurement if one is due, and sends the last one until a block has it.
    pub(in crate::session) fn advance(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        pending: &mut Pending,
    ) {
        let control = &cx.state.control;
        let may_measure = cx.charter.manifest.fast_voters
            && readiness.may_sign()
            && !readiness.replaying
            && !cx.is_complete();
        let Some(index) = control.index_of(&cx.me).filter(|_| may_measure) else { return };
        let (declared, round, height) = (control.uplink(&cx.me), control.closed[0], cx.height());
        self.undeclared.take_if(|(rate, _)| *rate == declared);
        if let Some((rate, sent)) = &mut self.undeclared {
            if sent.is_none_or(|sent| height >= sent + BLOCKS_TO_RESEND) {
                *sent = Some(height);
                let request = ChangeRequest { number: 0, height, change: Change::Uplink(*rate) };
                let signed = cx.signer.seal(Domain::Change, change_scope(&cx.charter), request);
                pending.change_received(cx, signed.clone());
                cx.send(cx.other_voters(), Message::Change(signed));
            }
            return;
        }
        let is_due =
            round >= self.round.get_or_insert(round).saturating_add(rounds_to_wait(self.count, declared > 0));
        // A member that was not counted is paused or behind, unless it is a reserve. Of those, only the possible voters measure.
        let member = &control.members[index];
        let is_reserve = || {
            let maximum = cx.charter.manifest.max_contributors.into();
            cx.charter.features.reserves && !control.drawn(round, cx.head, maximum).contains(&cx.me)
        };
        let is_turn = (height + index as u64).is_multiple_of(TURNS)
            && (member.recent & 1 == 1 || (member.stands || cx.is_voter()) && is_reserve());
        if self.probe.is_none() && is_due && is_turn && cx.state.control.members.len() > cx.voters().len() {
            (self.count, self.round) = (self.count + 1, Some(round));
            self.probe = Probe::start(now, cx, true);
        }
    }

    /// Handles the end of a push to the peers `to`.
    pub(in crate::session) fn pushed(&mut self, now: Time, cx: &mut Context, root: Hash, to: &[PeerKey]) {
        let Some(probe) = self.probe.as_mut().filter(|probe| probe.root == root) else { return };
        (probe.answers, probe.arrivals) = (probe.answers + 1, probe.arrivals + to.len() as u64);
        let bytes = probe.length.saturating_mul(probe.arrivals);
        probe.rate = probe.rate.max(bytes.saturating_mul(1_000_000) / now.since(probe.began).0.max(1));
        let Some(Probe { rate, is_first, .. }) = self.probe.take_if(|probe| probe.answers == probe.receivers)
        else {
            return;
        };
        cx.outputs.push_back(Output::Forget(vec![root]));
        let control = &cx.state.control;
        let (declared, usual) = (control.uplink(&cx.me), control.usual_uplink());
        if is_first && rate > usual.saturating_add(usual / 2) {
            self.probe = Probe::start(now, cx, false).map(|probe| Probe { rate, ..probe });
        }
        if self.probe.is_none() && rate > 0 {
            // Other traffic only ever lowers a measurement, so it takes two to lower the declared one.
            let best = rate.max(self.rate.replace(rate).unwrap_or(declared));
            let is_busy = cx.is_voter() && best > declared / BUSY_VOTER;
            let best =
                if is_busy { best.max(declared) } else { best }.min(self.download_limit.unwrap_or(u64::MAX));
            self.undeclared = (best.abs_diff(declared) > declared / 4).then_some((best, None));
        }
    }
}

/// The rounds until the next measurement, after `count` of them. Without a declared bandwidth it comes sooner, but ever more
/// rarely, since a voter that keeps losing its seat must not keep taking it back.
fn rounds_to_wait(count: u32, is_declared: bool) -> u32 {
    match (count, is_declared) {
        (0, false) => 0,
        (0, true) => MAX_ROUNDS,
        (_, false) => 2_u32.saturating_pow(count + 1).min(MAX_ROUNDS),
        (_, true) => 16_u32.saturating_pow(count).min(MAX_ROUNDS),
    }
}

impl Probe {
    /// Pushes a new blob to connected members without a seat, if there are any.
    fn start(now: Time, cx: &mut Context, is_first: bool) -> Option<Probe> {
        let (control, manifest) = (&cx.state.control, &cx.charter.manifest);
        let mut receivers: Vec<PeerKey> = cx.connected.iter().copied().collect();
        receivers.retain(|key| control.member(key).is_some() && !control.seats.contains(key));
        // A probe goes ahead of the updates, so a receiver with a slow downlink would hold those up.
        let is_prompt = |key: &PeerKey| {
            control.member(key).is_some_and(|member| member.missed.iter().all(|missed| *missed == 0))
        };
        if cx.charter.link_budget.is_some() {
            receivers.retain(is_prompt);
        }
        cx.shuffle(&mut receivers, &cx.head);
        // Candidates are known to accept connections.
        receivers.sort_by_key(|key| control.member(key).is_none_or(|member| !member.stands));
        receivers.truncate(RECEIVERS[usize::from(!is_first)]);
        if receivers.is_empty() {
            return None;
        }
        // A receiver that has the blob already would answer at once.
        let (length, count) = (manifest.method.usual_bytes(cx.charter.lengths[0]), receivers.len() as u64);
        let (mut hasher, mut bytes) = (blake3::Hasher::new(), vec![0; length as usize]);
        hasher
            .update(&cx.me.0)
            .update(&cx.head.0)
            .update(&now.0.to_le_bytes())
            .finalize_xof()
            .fill(&mut bytes);
        let root = Hash::of(&bytes);
        let within = Span((length * count).saturating_mul(1_000_000) / manifest.slowest_link.max(1)) + DELAYS;
        cx.persist(Record::Blob { root, bytes });
        cx.outputs.extend(receivers.into_iter().map(|key| Output::Push {
            root,
            to: vec![key],
            copies: 1,
            within,
        }));
        Some(Probe { root, length, began: now, is_first, receivers: count, answers: 0, arrivals: 0, rate: 0 })
    }
}
