//! The voters' findings against members, as far as this voter has received them.
//!
//! A member is left out of proposals once it has failed three checks in two periods, by so many voters that one is honest. It
//! is still checked, so it is either cleared or banned. One voter alone never bans.
//!
//! Voters that check the same batch get the same score, so their failures are not independent. One clear pass therefore outweighs
//! all failures up to its slot. A voter can give that to a member only once in a finding's lifetime, which limits how long
//! dishonest voters can shield a liar.

use std::collections::BTreeMap;

use crate::agreed::block::{Evidence, Finding};
use crate::agreed::committee::MAX_SEATS;
use crate::agreed::limits;
use crate::agreed::transition::findings::{FAILED_CHECKS, check_finding, extent};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{PeerKey, Signed};
use crate::session::context::Context;

/// The most members that one voter can accuse at a time.
const ACCUSED: usize = limits::COUNTED;
/// The failed checks after which a member is left out, and after which a ban is proposed. One voter keeps only
/// [`FAILED_CHECKS`] of them.
const TO_LEAVE_OUT: usize = 3;
const TO_BAN: usize = 2 * FAILED_CHECKS;

type ByVoterAndMember<T> = BTreeMap<PeerKey, BTreeMap<PeerKey, T>>;

#[derive(Debug, Default)]
pub(in crate::session) struct Findings {
    /// The latest checks that the member has failed since it last passed one.
    failed: ByVoterAndMember<Vec<Signed<Finding>>>,
    /// A pass that a voter has reported without having accused the member.
    passed: ByVoterAndMember<Signed<Finding>>,
}

impl Findings {
    /// Records a finding, if it is valid.
    pub(super) fn keep(&mut self, cx: &Context, finding: Signed<Finding>) {
        if check_finding(&cx.charter, cx.scope(), &cx.state.control, &finding).is_err() {
            return;
        }
        let Finding { member, slot, defect } = finding.content;
        // A pass for a slot that is not open yet would clear the failures to come.
        if defect.is_none() && slot.ordinal > cx.state.control.closed[usize::from(slot.stream)] + 1 {
            return;
        }
        let mut passes = self.passed.values().filter_map(|passed| passed.get(&member));
        let is_cleared = passes.any(|pass| pass.content.slot.ordinal >= slot.ordinal);
        let accused = self.failed.entry(finding.by).or_default();
        if defect.is_none() {
            if accused.remove(&member).is_none() {
                self.clear(finding);
            }
        } else if !is_cleared && (accused.len() < ACCUSED || accused.contains_key(&member)) {
            let failed = accused.entry(member).or_default();
            failed.retain(|earlier| earlier.content.slot != finding.content.slot);
            failed.push(finding);
            failed.drain(..failed.len().saturating_sub(FAILED_CHECKS));
        }
    }

    fn clear(&mut self, pass: Signed<Finding>) {
        let (passed, Finding { member, slot, .. }) =
            (self.passed.entry(pass.by).or_default(), pass.content.clone());
        if passed.len() >= ACCUSED || passed.contains_key(&member) {
            return;
        }
        passed.insert(member, pass);
        for accused in self.failed.values_mut() {
            accused.get_mut(&member).into_iter().for_each(|failed| {
                failed.retain(|finding| finding.content.slot.ordinal > slot.ordinal);
            });
            accused.retain(|_, failed| !failed.is_empty());
        }
    }

    /// Drops the findings that have expired, and those against banned keys.
    pub(super) fn forget_stale(&mut self, cx: &Context) {
        let control = &cx.state.control;
        self.passed.retain(|_, passed| {
            passed.retain(|_, pass| check_finding(&cx.charter, cx.scope(), control, pass).is_ok());
            !passed.is_empty()
        });
        self.failed.retain(|_, accused| {
            accused.retain(|member, failed| {
                failed.retain(|finding| check_finding(&cx.charter, cx.scope(), control, finding).is_ok());
                !failed.is_empty() && control.convicted.binary_search(member).is_err()
            });
            !accused.is_empty()
        });
    }

    pub(super) fn against(&self, member: &PeerKey) -> impl Iterator<Item = &Signed<Finding>> {
        self.failed.values().filter_map(move |accused| accused.get(member)).flatten()
    }

    /// The members that a voter accuses.
    pub(super) fn accused_by(&self, voter: &PeerKey) -> Vec<PeerKey> {
        self.failed.get(voter).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    pub(super) fn leaves_out(&self, cx: &Context, member: &PeerKey) -> bool {
        let (voters, periods) = extent(self.against(member));
        voters > cx.voters().len().saturating_sub(1) / 3
            && periods >= 2
            && self.against(member).count() >= TO_LEAVE_OUT
    }

    /// All findings against a member, if they are so many that they may ban it.
    pub(super) fn evidence(&self, member: &PeerKey) -> Option<Evidence> {
        let findings: Vec<_> = self.against(member).cloned().collect();
        (findings.len() >= TO_BAN).then_some(Evidence::FailedChecks(findings))
    }

    pub(super) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "accusations", self.failed.values().map(BTreeMap::len).sum(), MAX_SEATS * ACCUSED);
        report_size(to, "passed checks", self.passed.values().map(BTreeMap::len).sum(), MAX_SEATS * ACCUSED);
    }
}
