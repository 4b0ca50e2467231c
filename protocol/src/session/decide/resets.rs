//! Resets, with which the session's owner replaces a committee that has lost its quorum.
//!
//! A reset names the last block that the old committee decided. A peer that holds a later block answers
//! with it, which voids the reset. The next block begins with the reset, so the chain shows why the
//! signers change. Of several resets, the highest generation wins. A peer halts and asks its user if it
//! sees two resets of one generation, or a reset below its own head from which other peers continued.

use super::Decide;
use super::reseating::{is_of_session, seats_of_chosen, seats_of_those_in_reach};
use crate::agreed::block::{Reset, Vote};
use crate::agreed::election;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::basics::time::{Span, Time};
use crate::session::context::Context;
use crate::session::event::{Event, Output, Record};
use crate::session::machines::catch_up::CatchUp;
use crate::session::message::Message;
use crate::session::readiness::Readiness;

/// No block is decided for this long after a reset, so that a peer with a later certificate can present
/// it first.
const LAST_CALL: Span = Span::seconds(10);
/// Precommits of earlier generations that are remembered.
const MAX_PRECOMMITS: usize = 16;

/// What a voter remembers of resets.
#[derive(Debug, Default)]
pub(in crate::session) struct Resets {
    /// When the last one came.
    pub since: Time,
    /// What this peer precommitted at the next height in earlier generations: if the old committee
    /// did decide, its certificate may come yet.
    pub said: Vec<Vote>,
}

impl Resets {
    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "precommits before resets", self.said.len(), MAX_PRECOMMITS);
    }
}

impl Decide {
    /// When the new committee may decide.
    pub(crate) fn reset_due(&self, cx: &Context) -> Option<Time> {
        cx.adopted_reset().map(|_| self.resets.since.max(cx.head_at) + LAST_CALL)
    }

    /// Stores a new reset. Returns whether it changes the voters of the next height.
    pub(crate) fn keep_reset(&mut self, now: Time, cx: &mut Context, reset: Signed<Reset>) -> bool {
        let known = cx.reset.as_ref().map_or(0, |known| known.content.generation);
        if reset.content.generation <= known {
            return false;
        }
        cx.persist(Record::Reset(reset.clone()));
        cx.outputs.push_back(Output::Publish(Message::Reset(reset.clone())));
        let Reset { generation, height, ref seats, .. } = reset.content;
        let seats = seats.len();
        let said = self.voting.consensus.own_precommit().map(|vote| vote.content.clone());
        self.resets.said.extend(said.filter(|vote| !self.resets.said.contains(vote)));
        let gone = self.resets.said.len().saturating_sub(MAX_PRECOMMITS);
        self.resets.said.drain(..gone);
        cx.reset = Some(reset);
        self.resets.since = now;
        cx.event(Event::Reset { generation, height, seats });
        cx.adopted_reset().is_some()
    }
}

/// Signs a reset, or explains why that is not possible.
pub(in crate::session) fn plan_reset(
    now: Time,
    cx: &Context,
    readiness: Readiness,
    catch_up: &CatchUp,
    chosen: Option<Vec<PeerKey>>,
) -> Result<Signed<Reset>, String> {
    let control = &cx.state.control;
    let Some(resetter) = cx.charter.resetter(control) else {
        return Err("the voters of this session are fixed by its manifest and cannot be changed".into());
    };
    if resetter != cx.me {
        let role = if cx.charter.features.recovery { "owner" } else { "creator" };
        return Err(format!(
            "only the session's {role} ({}) can reset the voters. If the {role} is gone for good, any \
             peer with this session's folder can stop and create a new session that resumes from it: \
             `driftless new NAME --from {}`",
            resetter.short(),
            cx.charter.session.short()
        ));
    }
    let height = cx.height();
    let highest = catch_up.credible_to(|peer| is_of_session(cx, peer));
    if catch_up.has_more(height) || !readiness.knows_itself() || readiness.listening {
        return Err(format!(
            "this peer is at height {height} and is still checking for later blocks; try again in a minute"
        ));
    }
    if highest > height {
        return Err(format!(
            "this peer is at height {height}, but another member reports height {highest}; try again once \
             this peer has caught up"
        ));
    }
    let seats = match chosen {
        Some(chosen) => seats_of_chosen(cx, chosen)?,
        None => seats_of_those_in_reach(now, cx)?,
    };
    let last = cx.reset.as_ref().map_or(0, |reset| reset.content.generation);
    let generation = control.generation.max(last) + 1;
    let scope = Scope { session: cx.charter.session, generation };
    Ok(cx.signer.seal(Domain::Reset, scope, Reset { generation, height, parent: cx.head, seats }))
}

/// Whether to accept a reset. `Err` is the reason why this peer must halt.
pub(in crate::session) fn judge_reset(
    cx: &mut Context,
    readiness: Readiness,
    catch_up: &mut CatchUp,
    from: PeerKey,
    reset: &Signed<Reset>,
) -> Result<bool, String> {
    let Reset { generation, height, parent, .. } = reset.content;
    if cx.reset.as_ref() == Some(reset) || readiness.halted {
        return Ok(false);
    }
    if let Some(known) =
        cx.reset.as_ref().filter(|known| (known.by, known.content.generation) == (reset.by, generation))
        && known.content != reset.content
        && election::check_reset(&cx.charter, cx.charter.resetter(&cx.state.control), 0, reset).is_ok()
    {
        return Err(format!(
            "the session's creator signed two conflicting resets of generation {generation}. This peer \
             cannot choose between them and has stopped; ask the creator which one is valid"
        ));
    }
    if !vouches_for_reset(cx, reset) {
        return Ok(false);
    }
    if height > cx.height() {
        catch_up.told_head(from, height);
    }
    if height < cx.height() {
        // The reset is void, unless other peers already continued from it, which this peer must detect.
        let own = cx.height();
        cx.send(vec![from], Message::Head { height: own });
        cx.send(vec![from], Message::GetBlocks { from: height + 1 });
        return Ok(false);
    }
    Ok(height > cx.height() || parent == cx.head)
}

/// Forwards the last reset to newly connected peers.
pub(in crate::session) fn pass_reset_on(cx: &mut Context, to: Vec<PeerKey>) {
    if let Some(reset) = cx.reset.clone() {
        cx.send(to, Message::Reset(reset));
    }
}

/// Whether a gossiped reset may be forwarded.
pub(in crate::session) fn vouches_for_reset(cx: &Context, reset: &Signed<Reset>) -> bool {
    election::check_reset(
        &cx.charter,
        cx.charter.resetter(&cx.state.control),
        cx.state.control.generation,
        reset,
    )
    .is_ok()
}
