//! Among which members a peer releases updates. This is the peer's own choice and no part of the replicated rules.

use std::collections::BTreeSet;

use crate::basics::identity::PeerKey;
use crate::session::context::Context;

/// Conditions on the membership under which a peer trains and releases updates. The default has none.
#[derive(Debug, Clone, Default)]
pub struct ReleaseRule {
    needs_others: bool,
    expected: Option<BTreeSet<PeerKey>>,
}

/// Why a [`ReleaseRule`] holds back a peer's updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// This peer is the only member.
    Alone,
    /// This member or voter is not among the expected keys.
    Unexpected(PeerKey),
    /// The validation loss has stopped improving. This holds under any rule.
    Converged,
    /// The owner has paused the session. This holds under any rule.
    Paused,
}

impl ReleaseRule {
    /// With `needs_others`, nothing is released while this peer is the only member. With `expected`, nothing is released while
    /// any other key is a member or a voter, and a round of secure aggregation needs more than two thirds of these keys.
    pub fn new(needs_others: bool, expected: Option<&[PeerKey]>) -> ReleaseRule {
        ReleaseRule { needs_others, expected: expected.map(|keys| keys.iter().copied().collect()) }
    }

    pub(in crate::session) fn expected(&self) -> Option<&BTreeSet<PeerKey>> {
        self.expected.as_ref()
    }

    /// Why nothing may be released in the present state, if so.
    pub(in crate::session) fn hold(&self, cx: &Context) -> Option<Hold> {
        let members = &cx.state.control.members;
        let unexpected = self.expected.as_ref().filter(|_| cx.is_member()).and_then(|expected| {
            // A key that was selected for an open slot takes part in its masks even after it has left.
            let selected = cx.ground().draws().into_iter().flat_map(|(_, keys)| keys);
            let mut keys =
                members.iter().map(|member| member.key).chain(cx.voters().iter().copied()).chain(selected);
            keys.find(|key| *key != cx.me && !expected.contains(key))
        });
        let is_alone = self.needs_others && members.len() == 1 && cx.is_member();
        let converged = cx.state.control.has_converged().then_some(Hold::Converged);
        let paused = cx.state.control.is_paused().then_some(Hold::Paused);
        paused.or(converged).or(unexpected.map(Hold::Unexpected)).or(is_alone.then_some(Hold::Alone))
    }
}
