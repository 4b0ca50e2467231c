//! Manages this peer's membership: its requests to join, to be a candidate for a seat, and to leave.

mod declaring;
mod ending;
mod measuring;

use super::context::Context;
use super::decide::pending::Pending;
use super::machines::catch_up::CatchUp;
use super::message::Message;
use super::readiness::Readiness;
use crate::agreed::block::{Height, Join, Leave, Role, Stand};
use crate::agreed::election::{CANDIDATE_SLOTS, FEWEST, QUICK_SLOTS};
use crate::agreed::link_budget::Load;
use crate::agreed::transition;
use crate::basics::identity::Domain;
use crate::basics::time::{Span, Time};
use ending::Ending;

/// A request to join is repeated after this long.
const JOIN_AGAIN: Span = Span::seconds(2);

/// The interval at which a candidacy that is not in a block yet is resent.
const STAND_AGAIN: Span = Span::seconds(5);

/// With an encoded mean, a candidate waits this many more slots for each halving of its bandwidth, ...
const SLOTS_PER_DOUBLING: u32 = 4;
/// ... from this many doublings of the session's minimum down.
const DOUBLINGS: u32 = 6;

/// What this peer asked for, and how it ends.
#[derive(Default)]
pub(super) struct Participation {
    next_join: Time,
    next_stand: Time,
    pub declaring: declaring::Declaring,
    pub measuring: measuring::Measuring,
    pub ending: Option<Ending>,
    /// Whether a complete session runs on until a command ends it.
    pub keeps_serving: bool,
    /// Whether it runs on for a joiner that is still getting the session's files.
    has_downloaders: bool,
    /// While this peer does not train: the height at which it last told the voters so.
    pub paused_at: Option<Height>,
    /// How long this peer's pushes take.
    pub push_time: Span,
}

impl Participation {
    fn wants_to_join(&self, cx: &Context, readiness: Readiness) -> bool {
        let contributes = cx.options.contribute && self.paused_at.is_none();
        contributes && self.ending.is_none() && !cx.is_member() && readiness.may_sign()
    }

    /// A member that is configured to only follow leaves, so that no voter waits for its contributions.
    /// A voter stays, since it has a seat to fill.
    fn wants_out(&self, cx: &Context, readiness: Readiness) -> bool {
        let member = cx.is_member() && !cx.is_voter();
        !cx.options.contribute && self.ending.is_none() && member && readiness.may_sign()
    }

    pub(crate) fn ask_to_join(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        pending: &mut Pending,
        catch_up: &CatchUp,
    ) {
        if !self.wants_to_join(cx, readiness) || now < self.next_join || !catch_up.may_join(cx.height()) {
            return;
        }
        let voters = cx.other_voters();
        if voters.is_empty() && !cx.is_voter() {
            return;
        }
        self.next_join = now + JOIN_AGAIN;
        let ticket = cx.options.ticket.as_ref();
        let admittance = ticket.map(|ticket| ticket.admit(cx.charter.session, cx.me));
        // Only here is it known what a ticket from a member that may invite grants.
        let granted = |shown| transition::check_guest(&cx.charter, &cx.state.control, shown, cx.me);
        if admittance
            .as_ref()
            .is_some_and(|shown| granted(shown).is_ok_and(|grant| grant.role == Role::Follow))
        {
            cx.options.ticket = None;
            return;
        }
        let join = Join { height: cx.height(), admittance };
        let signed = cx.signer.seal(Domain::Join, cx.scope(), join);
        pending.join_received(cx, signed.clone());
        cx.send(voters, Message::Join(signed));
    }

    pub(crate) fn ask_to_go(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        pending: &mut Pending,
    ) {
        if self.wants_out(cx, readiness) && now >= self.next_join {
            self.next_join = now + JOIN_AGAIN;
            ask_to_leave(cx, pending);
        }
    }

    /// Declares or withdraws this peer's candidacy.
    pub(crate) fn ask_for_seat(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        pending: &mut Pending,
    ) {
        let Some(stands) = self.pending_candidacy(cx, readiness).filter(|_| now >= self.next_stand) else {
            return;
        };
        self.next_stand = now + STAND_AGAIN;
        let stand = Stand { height: cx.height(), stands };
        let signed = cx.signer.seal(Domain::Stand, cx.scope(), stand);
        pending.withdraw_stand(&cx.me);
        pending.stand_received(cx, signed.clone());
        cx.send(cx.other_voters(), Message::Stand(signed));
    }

    /// This peer's candidacy, if the chain does not reflect it yet. A voter does not ask for another
    /// seat.
    fn pending_candidacy(&self, cx: &Context, readiness: Readiness) -> Option<bool> {
        let member = cx.state.control.member(&cx.me)?;
        // The first seats are filled before most members have declared a bandwidth.
        let is_fit = member.counted >= CANDIDATE_SLOTS || !self.is_below_planned_link(cx);
        let stands = cx.options.stand.filter(|stands| !(*stands && cx.is_voter()))? && is_fit;
        let may = readiness.may_sign() && self.ending.is_none() && readiness.knows_itself();
        let may = may && (!stands || transition::may_stand(&cx.charter, &cx.state.control, &cx.me));
        let is_due = || !stands || member.counted >= self.slots_before_standing(cx);
        (cx.is_elected() && member.stands != stands && may && is_due()).then_some(stands)
    }

    /// Voters that encode the mean download all contributions, so members with fast links should get the seats. Each
    /// stands the later, the slower it has measured its pushes. No peer has to believe another's bandwidth for that, as all
    /// do with the feature `fast_voters`.
    fn slots_before_standing(&self, cx: &Context) -> u32 {
        let manifest = &cx.charter.manifest;
        if manifest.combine.encoding().is_none() || cx.charter.manifest.fast_voters {
            return 0;
        }
        let bytes = manifest.method.usual_bytes(cx.charter.lengths[0]).saturating_mul(1_000_000);
        let doublings =
            (bytes / self.push_time.0.max(1) / manifest.slowest_link).checked_ilog2().unwrap_or(0);
        let slowness = DOUBLINGS.saturating_sub(doublings);
        match cx.charter.features.quick_seats && cx.voters().len() < FEWEST {
            true => QUICK_SLOTS + slowness / 2,
            false => CANDIDATE_SLOTS + SLOTS_PER_DOUBLING * slowness,
        }
    }

    /// Whether this peer's pushes take over twice as long as on the planned link, and a second for their round trips.
    fn is_below_planned_link(&self, cx: &Context) -> bool {
        let Some(budget) = cx.charter.link_budget.filter(|_| cx.charter.manifest.fast_voters) else {
            return false;
        };
        let push = cx.charter.share_of(0, budget.pushes(Load::of(&cx.state.control)));
        self.push_time > push.times(2 * cx.charter.manifest.overlapping_slots() as u64) + Span::seconds(1)
    }

    /// When this peer next repeats a request to join, to leave or for a seat.
    pub(super) fn timeouts(&self, cx: &Context, readiness: Readiness) -> [Option<Time>; 2] {
        let join =
            (self.wants_to_join(cx, readiness) || self.wants_out(cx, readiness)).then_some(self.next_join);
        [join, self.pending_candidacy(cx, readiness).map(|_| self.next_stand)]
    }
}

/// Asks the voters to let this peer go.
pub(super) fn ask_to_leave(cx: &mut Context, pending: &mut Pending) {
    let leave = Leave { height: cx.height() };
    let signed = cx.signer.seal(Domain::Leave, cx.scope(), leave);
    pending.leave_received(cx, signed.clone());
    let voters = cx.other_voters();
    cx.send(voters, Message::Leave(signed));
}
