//! The connection topology and the gossip mesh.
//!
//! In a small simulation all peers are connected to each other. In a large one, a peer is connected to
//! the voters, as the protocol requires, and to six others, like gossipsub's mesh in `node`. These are
//! its neighbours on three random rings through all peers, so the sparse mesh is always connected. If some
//! peers only follow, three more rings connect the members, which look for each other in `node` too.
//!
//! A voter accepts as many incoming connections as the node does, and a quarter as many from followers,
//! in the order of their arrival. Peers that
//! dial at the same time arrive in another random order at each voter, and a refused peer waits for a place. A
//! voter is assumed to have dialled the other voters and its six neighbours itself.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::agreed::limits::INCOMING_CONNECTIONS;

use crate::random::Random;

/// Simulations with more peers than this use the sparse topology.
pub(crate) const MAX_FULL_MESH: usize = 64;
/// Each gives a peer two neighbours.
const RINGS: usize = 3;

/// The connections that peers keep while they reach each other.
#[derive(Debug)]
pub(crate) struct Topology {
    count: usize,
    overlay: Option<Overlay>,
}

#[derive(Debug)]
struct Overlay {
    /// Who passes gossip on to whom.
    mesh: Vec<BTreeSet<usize>>,
    /// Who is connected to whom.
    links: Vec<BTreeSet<usize>>,
    /// By voter, and by whether the places are for followers.
    incoming: BTreeMap<(usize, bool), Incoming>,
    followers: Vec<bool>,
    limit: usize,
}

/// The peers that have dialled a voter.
#[derive(Debug, Default)]
struct Incoming {
    /// All peers that may dial it, in the order in which they win a race for a place.
    order: Vec<usize>,
    accepted: BTreeSet<usize>,
    refused: BTreeSet<usize>,
}

impl Overlay {
    /// The voter and the peer that dials it, if the connection between two counts against a limit.
    fn dialled(&self, a: usize, b: usize) -> Option<(usize, usize)> {
        match [a, b].map(|peer| self.incoming.contains_key(&(peer, false))) {
            _ if self.mesh[a].contains(&b) => None,
            [true, false] => Some((a, b)),
            [false, true] => Some((b, a)),
            _ => None,
        }
    }
}

impl Topology {
    /// The connections of peers of whom some have seats.
    pub(crate) fn new(seed: u64, seats: &[bool], followers: &[bool]) -> Topology {
        let count = seats.len();
        if count <= MAX_FULL_MESH {
            return Topology { count, overlay: None };
        }
        let mut random = Random::new(seed, "topology");
        let mut mesh = vec![BTreeSet::new(); count];
        let rings = if followers.contains(&true) { 2 * RINGS } else { RINGS };
        for number in 0..rings {
            let mut ring = random.order(count);
            ring.retain(|peer| number < RINGS || !followers[*peer]);
            for (a, b) in ring.iter().zip(ring.iter().cycle().skip(1)).filter(|(a, b)| a != b) {
                mesh[*a].insert(*b);
                mesh[*b].insert(*a);
            }
        }
        let voters: BTreeSet<usize> = (0..count).filter(|peer| seats[*peer]).collect();
        let links = |peer: usize| match seats[peer] {
            true => (0..count).filter(|other| *other != peer).collect(),
            false => mesh[peer].union(&voters).copied().collect(),
        };
        let links = (0..count).map(links).collect();
        let incoming = |voter: &usize| {
            let mut order = random.order(count);
            order.retain(|peer| !seats[*peer] && !mesh[*voter].contains(peer));
            [false, true].map(|kind| {
                let order = order.iter().copied().filter(|peer| followers[*peer] == kind).collect();
                ((*voter, kind), Incoming { order, ..Incoming::default() })
            })
        };
        let (incoming, followers) = (voters.iter().flat_map(incoming).collect(), followers.to_vec());
        Topology {
            count,
            overlay: Some(Overlay { mesh, links, incoming, followers, limit: INCOMING_CONNECTIONS as usize }),
        }
    }

    /// Sets the number of incoming connections that a voter accepts from now on.
    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.overlay.iter_mut().for_each(|overlay| overlay.limit = limit);
    }

    /// Takes or frees a voter's place for the connection between two peers. Returns the pairs that were refused
    /// before and have a place now.
    pub(crate) fn update(
        &mut self,
        a: usize,
        b: usize,
        reach: impl Fn(usize, usize) -> bool,
    ) -> Vec<(usize, usize)> {
        let mut admitted = Vec::new();
        let Some(overlay) = &mut self.overlay else { return admitted };
        let Some((voter, peer)) = overlay.dialled(a, b) else { return admitted };
        let kind = overlay.followers[peer];
        let limit = if kind { overlay.limit / 4 } else { overlay.limit };
        let Some(Incoming { order, accepted, refused }) = overlay.incoming.get_mut(&(voter, kind)) else {
            return admitted;
        };
        refused.remove(&peer);
        if !reach(voter, peer) {
            accepted.remove(&peer);
        } else if accepted.contains(&peer) {
            return admitted;
        }
        for &next in order.iter() {
            if accepted.len() >= limit {
                break;
            }
            if reach(voter, next) && accepted.insert(next) && refused.remove(&next) {
                admitted.push((voter, next));
            }
        }
        if reach(voter, peer) && !accepted.contains(&peer) {
            refused.insert(peer);
        }
        admitted
    }

    /// Whether no voter's limit keeps two peers apart.
    pub(crate) fn admits(&self, a: usize, b: usize) -> bool {
        let Some(overlay) = &self.overlay else { return true };
        overlay.dialled(a, b).is_none_or(|(voter, peer)| {
            overlay.incoming[&(voter, overlay.followers[peer])].accepted.contains(&peer)
        })
    }

    /// Whether a peer of a large simulation only follows.
    pub(crate) fn is_follower_in_overlay(&self, peer: usize) -> bool {
        self.overlay.as_ref().is_some_and(|overlay| overlay.followers[peer])
    }

    /// The number of peers that wait for a place at one voter or more.
    pub(crate) fn refused(&self) -> usize {
        let voters = self.overlay.iter().flat_map(|overlay| overlay.incoming.values());
        voters.flat_map(|voter| &voter.refused).collect::<BTreeSet<_>>().len()
    }

    /// Whom a peer is connected to, if they reach each other.
    pub(crate) fn neighbours(&self, peer: usize) -> Vec<usize> {
        match &self.overlay {
            None => (0..self.count).filter(|other| *other != peer).collect(),
            Some(Overlay { links, .. }) => links[peer].iter().copied().collect(),
        }
    }

    /// The peers to which a peer forwards gossip; `None` if all peers receive it directly from its
    /// author.
    pub(crate) fn mesh(&self, peer: usize) -> Option<&BTreeSet<usize>> {
        self.overlay.as_ref().map(|overlay| &overlay.mesh[peer])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_all_know_each_other() {
        let topology = Topology::new(1, &[true, false, false], &[false; 3]);
        assert_eq!(topology.neighbours(1), [0, 2]);
        assert!(topology.mesh(1).is_none());
    }

    #[test]
    fn a_full_voter_refuses_later_peers_until_a_place_is_free() {
        let seats: Vec<bool> = (0..250).map(|peer| peer == 0).collect();
        let mut topology = Topology::new(7, &seats, &vec![false; seats.len()]);
        let neighbours = topology.mesh(0).unwrap().clone();
        let dialling: Vec<usize> = (1..250).filter(|peer| !neighbours.contains(peer)).collect();
        assert!((1..250).all(|peer| topology.update(peer, 0, |_, other| other <= peer).is_empty()));
        let (accepted, refused) = dialling.split_at(192);
        assert!(accepted.iter().chain(&neighbours).all(|peer| topology.admits(0, *peer)));
        assert!(refused.iter().all(|peer| !topology.admits(*peer, 0)));
        assert_eq!(topology.refused(), refused.len());
        let [(0, next)] = topology.update(0, accepted[5], |_, other| other != accepted[5])[..] else {
            panic!("one peer gets the place")
        };
        assert!(refused.contains(&next) && topology.admits(0, next) && !topology.admits(0, accepted[5]));
    }

    #[test]
    fn peers_that_start_together_are_refused_by_different_voters() {
        let seats: Vec<bool> = (0..256).map(|peer| peer < 16).collect();
        let mut topology = Topology::new(7, &seats, &vec![false; seats.len()]);
        for (voter, peer) in (16..256).flat_map(|peer| (0..16).map(move |voter| (voter, peer))) {
            assert!(topology.update(peer, voter, |_, _| true).is_empty());
        }
        assert!(
            (0..16).all(|voter| (16..256).filter(|peer| topology.admits(voter, *peer)).count() <= 192 + 6)
        );
        assert!((16..256).all(|peer| (0..16).any(|voter| topology.admits(voter, peer))));
    }

    #[test]
    fn a_large_mesh_is_connected_through_six_each_and_all_know_the_voters() {
        let seats: Vec<bool> = (0..500).map(|peer| peer < 16).collect();
        let topology = Topology::new(7, &seats, &vec![false; seats.len()]);
        let mesh = |peer| topology.mesh(peer).unwrap();
        let (mut reached, mut next) = (BTreeSet::from([3]), vec![3]);
        while let Some(peer) = next.pop() {
            next.extend(mesh(peer).iter().filter(|other| reached.insert(**other)));
        }
        assert_eq!(reached.len(), 500);
        for peer in 0..500 {
            assert!(
                (4..=6).contains(&mesh(peer).len())
                    && mesh(peer).iter().all(|other| mesh(*other).contains(&peer))
            );
            let neighbours = topology.neighbours(peer);
            assert!((0..16).all(|voter| voter == peer || neighbours.contains(&voter)));
            assert!(peer < 16 || neighbours.len() <= 22);
            assert!(neighbours.iter().all(|other| topology.neighbours(*other).contains(&peer)));
        }
    }
}
