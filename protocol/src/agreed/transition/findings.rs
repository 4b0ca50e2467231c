//! Decides when the voters' spot checks are enough to ban a member.
//!
//! A single check can be wrong, and so can a minority of the voters. A ban therefore needs failed checks by a majority of
//! the seats, spread over several slots.

use std::collections::BTreeSet;

use crate::agreed::block::Finding;
use crate::agreed::charter::Charter;
use crate::agreed::membership::ControlPage;
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};

/// A finding expires after this many slots of its stream.
const LIFETIME: u32 = 64;
/// A ban needs failed checks in this many periods, ...
const PERIODS: usize = 3;
/// ... and this many in total, which matters where there are few voters.
pub(crate) const FAILED_CHECKS: usize = 4;

/// Whether a finding is recent, and signed by a voter about another key.
pub(crate) fn check_finding(
    charter: &Charter,
    scope: Scope,
    control: &ControlPage,
    finding: &Signed<Finding>,
) -> Result<(), &'static str> {
    let Finding { member, slot, .. } = finding.content;
    let age = control.closed.get(usize::from(slot.stream)).map(|next| next.abs_diff(slot.ordinal));
    if !charter.features.spot_checks {
        Err("this session has no spot checks")
    } else if control.seat_of(&finding.by).is_none() || finding.by == member {
        Err("the finding is not by another voter")
    } else if age.is_none_or(|age| age > LIFETIME) {
        Err("the finding is too old")
    } else if !charter.cache.signatures.statement_holds(finding, Domain::Finding, scope) {
        Err("the signature is invalid")
    } else {
        Ok(())
    }
}

/// The number of different voters and of different periods in these findings.
pub(crate) fn extent<'a>(findings: impl Iterator<Item = &'a Signed<Finding>>) -> (usize, usize) {
    let (voters, periods): (BTreeSet<PeerKey>, BTreeSet<u32>) =
        findings.map(|finding| (finding.by, finding.content.slot.ordinal)).unzip();
    (voters.len(), periods.len())
}

/// The member that these findings ban.
pub(super) fn failing_member(
    charter: &Charter,
    scope: Scope,
    control: &ControlPage,
    findings: &[Signed<Finding>],
) -> Result<PeerKey, &'static str> {
    let member = findings.first().ok_or("there are no findings")?.content.member;
    if findings.iter().any(|finding| finding.content.member != member || finding.content.defect.is_none()) {
        return Err("the findings are not all against one member");
    }
    let checks: BTreeSet<_> = findings.iter().map(|finding| (finding.by, finding.content.slot)).collect();
    let (voters, periods) = extent(findings.iter());
    if 2 * voters <= control.seats.len() || periods < PERIODS || checks.len() < FAILED_CHECKS {
        return Err("too few checks have failed");
    }
    findings.iter().try_for_each(|finding| check_finding(charter, scope, control, finding)).map(|()| member)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::block::{Defect, Slot};
    use crate::agreed::committee::{Committee, QuorumRule};
    use crate::agreed::manifest::{Data, Manifest};
    use crate::basics::identity::Signer;
    use crate::method::Clip;

    /// Whether findings of these signers in these slots ban a member. Signers 1 to 4 vote, and 100 slots have closed.
    fn bans(rules: u32, checks: &[(u8, u32)], change: fn(&mut Signed<Finding>)) -> Result<(), &'static str> {
        let mut keys: Vec<PeerKey> = (1..=4).map(|seed| Signer::from_seed([seed; 32]).key()).collect();
        keys.sort_unstable();
        let (committee, data) = (
            Committee::Named { keys, quorum: QuorumRule::TwoThirds },
            Data::Private { max_tokens_per_slot: 99 },
        );
        let manifest = Manifest::preset("gpt:tiny").unwrap().manifest(committee, data);
        let charter = Charter::new(Manifest {
            name: "open".into(),
            rules,
            clip: Some(Clip { factor: 2.0 }),
            ..manifest
        })
        .unwrap();
        let (mut control, scope) =
            (charter.genesis_control(), Scope { session: charter.session, generation: 0 });
        control.closed[0] = 100;
        let finding = |(seed, ordinal): &(u8, u32)| {
            let content = Finding {
                member: PeerKey([9; 32]),
                slot: Slot { stream: 0, ordinal: *ordinal },
                defect: Some(Defect::Zeros),
            };
            Signer::from_seed([*seed; 32]).seal(Domain::Finding, scope, content)
        };
        let mut findings: Vec<_> = checks.iter().map(finding).collect();
        findings.last_mut().into_iter().for_each(change);
        failing_member(&charter, scope, &control, &findings)
            .map(|member| assert_eq!(member, PeerKey([9; 32])))
    }

    #[test]
    fn a_ban_needs_recent_findings_of_most_voters_in_three_periods() {
        let enough = [(1, 97), (2, 98), (3, 99), (1, 99)];
        assert_eq!(bans(6, &enough, |_| {}), Ok(()));
        assert_eq!(bans(5, &enough, |_| {}), Err("this session has no spot checks"));
        assert_eq!(bans(6, &enough, |last| last.content.slot.ordinal = 96), Err("the signature is invalid"));
        assert_eq!(
            bans(6, &enough, |last| last.content.defect = None),
            Err("the findings are not all against one member")
        );
        for (checks, reason) in [
            ([(1, 97), (2, 98), (2, 99), (1, 99)], "too few checks have failed"),
            ([(1, 98), (2, 98), (3, 99), (4, 99)], "too few checks have failed"),
            ([(1, 97), (2, 98), (3, 99), (3, 99)], "too few checks have failed"),
            ([(1, 97), (2, 98), (5, 99), (1, 99)], "the finding is not by another voter"),
            ([(1, 35), (2, 98), (3, 99), (1, 99)], "the finding is too old"),
        ] {
            assert_eq!(bans(6, &checks, |_| {}), Err(reason), "{checks:?}");
        }
    }
}
