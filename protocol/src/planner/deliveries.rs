//! Estimates how many of a slot's blobs each peer uploads and downloads.
//!
//! Every peer needs every contribution, once. An author pushes its blob to two mirrors, selected
//! contributors and voters first (`session/collect/mirrors.rs`); voters fetch it from the first mirror
//! when it is announced; every other peer learns of it from the block and asks its author first
//! (`session/collect/blobs.rs`). Mirrors are taken in a ring of keys, so that all carry the same load on
//! average.

use super::{ByRole, Peers, Role};
use crate::agreed::limits::seeded_copies;

/// How much longer a swarm takes than one with all uplinks full, fitted to simulations of 32 to 256 peers.
const SWARM_SLACK: f64 = 1.3;
/// Peers that hold a blob before it is announced.
const COPIES: f64 = 2.0;

/// The average number of blobs per slot that one peer sends and receives.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub(super) struct Delivered {
    pub sent: f64,
    pub received: f64,
    /// Of those sent, the ones that voters need before they can decide.
    pub sent_first: f64,
    /// Of those received, the ones that came by a push.
    pub pushed: f64,
}

/// All deliveries of a slot.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Deliveries {
    pub per_peer: ByRole<Delivered>,
    /// Whether voters have to fetch anything that was not pushed to them.
    pub voters_fetch: bool,
    /// With an encoded mean: how many times its transfer time a result takes to reach all peers.
    pub swarm: Option<f64>,
    /// The blobs that each voter forwards to the others, once the pushes have arrived.
    pub forwarded: f64,
    /// The share of a result that each voter hands to the swarm, in lengths of a contribution.
    pub seeded: f64,
}

/// The average role of the mirrors in delivering one blob.
struct Author {
    /// Of the mirrors, how many vote.
    voting_mirrors: f64,
    /// How many voters fetch it from a mirror that votes itself, ...
    from_voters: f64,
    /// ... and from one that does not.
    from_others: f64,
}

impl Author {
    /// The averages for an author that has `wanted` preferred mirrors, of which `voters` vote and
    /// `first` become mirrors. Voters fetch from the first mirror.
    fn of(voters: f64, wanted: f64, first: f64) -> Author {
        if wanted < 1.0 {
            return Author { voting_mirrors: 0.0, from_voters: 0.0, from_others: 0.0 };
        }
        let votes = voters / wanted;
        // How many of this many voters are the second mirror.
        let second = |voters: f64| if wanted > 1.0 { (first - 1.0) * voters / (wanted - 1.0) } else { 0.0 };
        Author {
            voting_mirrors: first * votes,
            from_voters: votes * (voters - 1.0 - second(voters - 1.0)),
            from_others: (1.0 - votes) * (voters - second(voters)),
        }
    }
}

/// Deliveries among `peers` where `selected` contribute.
pub(super) fn deliveries(peers: &Peers, selected: u32) -> Deliveries {
    let [contributors, voters, all, selected] =
        [peers.contributors, peers.voters, peers.count(), selected].map(f64::from);
    // The probability that a contributor is selected.
    let share = selected / contributors;
    // Voters and selected contributors, which are preferred as mirrors.
    let wanted = voters + selected * (1.0 - voters / contributors);
    let copies = COPIES.min(all - 1.0);
    let first = copies.min(wanted - 1.0);
    let of_voters = voters / contributors;
    let seated = Author::of(voters - 1.0, wanted - 1.0, first);
    let unseated = Author::of(voters, wanted - 1.0, first);
    let mean = |of: fn(&Author) -> f64| of_voters * of(&seated) + (1.0 - of_voters) * of(&unseated);
    // What one mirror of either kind sends to voters.
    let selected_non_voters = selected * (1.0 - of_voters);
    let by_voter = selected * mean(|author| author.from_voters) / voters;
    let by_other = if selected_non_voters > 0.0 {
        selected * mean(|author| author.from_others) / selected_non_voters
    } else {
        0.0
    };
    // An author sends its pushes, and a copy to every non-voter that got none.
    let gives = |author: &Author, seat: f64| all - voters - (1.0 - seat) + author.voting_mirrors;
    let pushed = if wanted > 1.0 { selected * first / wanted } else { 0.0 };
    let delivered = |role: Role| match role {
        Role::Voter => Delivered {
            sent: share * gives(&seated, 1.0) + by_voter,
            received: selected - share,
            sent_first: share * copies + by_voter,
            pushed,
        },
        Role::Contributor => Delivered {
            sent: share * (gives(&unseated, 0.0) + by_other),
            received: selected - share,
            sent_first: share * (copies + by_other),
            pushed: share * pushed,
        },
        Role::Follower => Delivered { received: selected, ..Delivered::default() },
    };
    Deliveries {
        per_peer: ByRole::new(delivered),
        voters_fetch: mean(|author| author.from_voters + author.from_others) > 1e-9,
        swarm: None,
        forwarded: 0.0,
        seeded: 0.0,
    }
}

/// The deliveries of a one-byte method. Contributors get all samples from the lists, so only the other
/// peers fetch blobs.
pub(super) fn deliveries_beside_lists(peers: &Peers, selected: u32) -> Deliveries {
    let share = f64::from(selected) / f64::from(peers.contributors);
    let apart = f64::from(peers.with_role(Role::Follower))
        + (1.0 - share) * f64::from(peers.with_role(Role::Contributor));
    let delivered = |role: Role| match role {
        Role::Voter => Delivered { sent: share * apart, ..Delivered::default() },
        Role::Contributor => Delivered {
            sent: share * apart,
            received: (1.0 - share) * f64::from(selected),
            ..Delivered::default()
        },
        Role::Follower => Delivered { received: f64::from(selected), ..Delivered::default() },
    };
    Deliveries {
        per_peer: ByRole::new(delivered),
        voters_fetch: false,
        swarm: None,
        forwarded: 0.0,
        seeded: 0.0,
    }
}

/// The deliveries with an encoded mean, whose `pieces` pieces are together `result` times as long as a contribution.
/// Authors serve all voters, or two with `forwarding`. Voters hand out a few copies of the result, and the other peers pass it on
/// (`session/follow/swarm.rs`), unless the voters are `serving` all of them. An author then serves one voter.
pub(super) fn deliveries_of_results(
    peers: &Peers,
    selected: u32,
    result: f64,
    pieces: u8,
    forwarding: bool,
    serving: bool,
) -> Deliveries {
    let [contributors, voters, selected] = [peers.contributors, peers.voters, selected].map(f64::from);
    let (share, others) = (selected / contributors, peers.count() - peers.voters);
    let copies = if serving { others } else { others.min(seeded_copies(peers.voters as usize) as u32) };
    let passed_on = result * (1.0 - f64::from(copies) / f64::from(others.max(1)));
    let uploads = if serving {
        1.0
    } else if forwarding {
        voters.min(COPIES)
    } else {
        voters
    };
    let forwarded = share * (contributors - voters) * (voters - uploads) / voters;
    let delivered = |role: Role| match role {
        Role::Voter => Delivered {
            sent: share * (voters - 1.0) + forwarded + result * f64::from(copies) / voters,
            received: selected - share,
            sent_first: share * (voters - 1.0),
            pushed: 0.0,
        },
        Role::Contributor => Delivered {
            sent: share * uploads + passed_on,
            received: result,
            sent_first: share * uploads,
            pushed: 0.0,
        },
        Role::Follower => Delivered { sent: passed_on, received: result, ..Delivered::default() },
    };
    // The copies of a piece double in the time of one piece.
    let doublings = (others / copies.max(1)).checked_ilog2().unwrap_or(0);
    let swarm = if serving { 1.0 } else { SWARM_SLACK * (1.0 + f64::from(doublings) / f64::from(pieces)) };
    Deliveries {
        per_peer: ByRole::new(delivered),
        voters_fetch: voters > COPIES || serving,
        swarm: Some(swarm),
        forwarded,
        seeded: if serving { 0.0 } else { result * f64::from(copies) / voters },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_sent_is_received() {
        for (contributors, voters, followers, selected) in
            [(4, 4, 0, 4), (2, 2, 0, 2), (8, 3, 0, 8), (8, 3, 4, 8), (40, 16, 10, 20), (100, 1, 0, 64)]
        {
            let peers = Peers { contributors, voters, followers };
            let Deliveries { per_peer, .. } = deliveries(&peers, selected);
            let sum = |of: fn(&Delivered) -> f64| -> f64 {
                Role::ALL.iter().map(|role| f64::from(peers.with_role(*role)) * of(per_peer.of(*role))).sum()
            };
            let (sent, received) = (sum(|one| one.sent), sum(|one| one.received));
            let all = f64::from(selected) * f64::from(peers.count() - 1);
            assert!((received - all).abs() < 1e-6, "{peers:?}: {received} of {all}");
            assert!((sent - all).abs() < 1e-6, "{peers:?}: {sent} of {all}");
        }
    }

    #[test]
    fn with_forwarding_a_contributor_uploads_two_copies_and_the_voters_the_rest() {
        let peers = Peers { contributors: 256, voters: 16, followers: 0 };
        let Deliveries { per_peer, .. } = deliveries_of_results(&peers, 256, 0.0, 16, true, false);
        // Each voter sends 1 / 16 of the 240 contributors' updates to 14 others, and its own to 15.
        assert_eq!([per_peer.contributor.sent, per_peer.voter.sent], [2.0, 15.0 * 14.0 + 15.0]);
    }

    #[test]
    fn where_all_vote_each_sends_as_much_as_it_receives() {
        let found = deliveries(&Peers::all_voting(8), 8).per_peer.voter;
        assert!((found.sent - 7.0).abs() < 1e-9 && (found.received - 7.0).abs() < 1e-9, "{found:?}");
        assert!(
            !deliveries(&Peers::all_voting(3), 3).voters_fetch
                && deliveries(&Peers::all_voting(4), 4).voters_fetch
        );
    }
}
