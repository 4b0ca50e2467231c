//! Decides whether a peer with `--candidate` stands for a seat. Voters that need a third peer to reach each other, or that members
//! cannot reach, would make the session slower and less available than its sole voter was.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use driftless_network::blobs::Route;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::membership::{ControlPage, Member};
use driftless_protocol::session::event::{Command, Input};
use driftless_protocol::session::message::Message;
use tokio::time::Instant;

use super::Driver;
use crate::session::node::is_public;

/// A candidate withdraws once an obstacle has lasted this long. A voter that has just failed is not one for longer.
const PATIENCE: Duration = Duration::from_secs(30);
/// A member is active if it was counted in one of this many of its last slots, or has had none.
const RECENT_SLOTS: u32 = 2;

/// Whether this peer stands, and why not.
#[derive(Debug, Default)]
pub(super) struct Candidacy {
    /// What the session was told last. After a start, the chain keeps what it has until then.
    stands: Option<bool>,
    /// With the time since which there has been one.
    obstacle: Option<(String, Instant)>,
}

impl Candidacy {
    pub(super) fn obstacle(&self) -> Option<String> {
        self.obstacle.as_ref().map(|(text, _)| text.clone())
    }
}

impl Driver {
    /// Stands or withdraws, as this peer's connections allow.
    pub(super) fn review_candidacy(&mut self) {
        if !self.parts.stand {
            return;
        }
        let obstacle = self.obstacle_to_a_seat();
        let since = self.candidacy.obstacle.take().map_or_else(Instant::now, |(_, since)| since);
        let stands = obstacle.is_none();
        self.candidacy.obstacle = obstacle.map(|text| (text, since));
        self.publish_roster();
        let me = self.session.state().control.member(&self.parts.control.key());
        let is_due = stands || since.elapsed() >= PATIENCE || !me.is_some_and(|me| me.stands);
        if is_due && self.candidacy.stands.replace(stands) != Some(stands) {
            self.feed(Input::Command(Command::Stand(stands)));
        }
    }

    fn obstacle_to_a_seat(&mut self) -> Option<String> {
        let (me, control) = (self.parts.control.key(), self.session.state().control.clone());
        let is_elected = matches!(self.parts.charter.manifest.committee, Committee::Elected { .. });
        if !is_elected {
            return None;
        }
        if control.seat_of(&me).is_some() {
            return self.obstacle_to_voting(&control, me);
        }
        let has_role = control.may_vote.contains(&me) || self.parts.charter.initial_seats().contains(&me);
        if self.parts.charter.is_closed() && control.has_part(&me) && !has_role {
            return Some(
                "its invitation lacks the role for that; ask for one from `driftless invite --role vote`"
                    .into(),
            );
        }
        let remedy =
            "UPnP on the router, or a forwarded port with --listen and --advertise, would let peers in";
        if !self.parts.control.was_dialled() {
            self.ask_for_dials();
            return Some(format!("no member has been able to connect to it. {remedy}"));
        }
        let is_open = self.is_open_to_all();
        if !is_open && self.parts.node.has_changing_ports() {
            return Some(format!("its NAT chooses a new port for each peer. {remedy}"));
        }
        let unreached = without_direct_path(&control, me, is_open, &self.parts.plane.routes());
        self.reach_out_again(&unreached);
        let more =
            if unreached.len() > 1 { format!(" and {} others", unreached.len() - 1) } else { String::new() };
        Some(format!("it has no direct connection with {}{more}. {remedy}", unreached.first()?.short()))
    }

    /// A voter that is offline loses its seat through its silence, and one that is online gives it up.
    fn obstacle_to_voting(&mut self, control: &ControlPage, me: PeerKey) -> Option<String> {
        let is_online = self.parts.control.connected().iter().any(|peer| control.seat_of(peer).is_some());
        if !self.parts.charter.manifest.voters_resign || !is_online {
            return None;
        }
        let unreached = without_direct_path(control, me, true, &self.parts.plane.routes());
        self.reach_out_again(&unreached);
        are_most_voters(&unreached, control)
            .then(|| "it has lost its direct connections with most of the other voters".into())
    }

    /// Whether the peers that are not connected could dial this one too: it has an open port, or the session uses no public IPv4 address.
    fn is_open_to_all(&self) -> bool {
        let is_outside = |ip: IpAddr| ip.is_ipv4() && is_public(ip);
        self.parts.node.has_open_port()
            || !self.addresses.greeted().iter().filter_map(|peer| self.addresses.seen(peer)).any(is_outside)
    }

    /// The answer to the owner, who may be about to make this peer the sole voter. A bootstrap node's relay will do for that.
    pub(super) fn unreached(&self) -> Message {
        let (me, routes) = (self.parts.control.key(), self.parts.plane.routes());
        let lacks_path = |member: &PeerKey| *member != me && !routes.contains_key(member);
        let members = self.session.state().control.members.iter().filter(|member| is_active(member));
        let members = members.map(|member| member.key).filter(lacks_path);
        Message::Unreached(members.take(Message::MAX_UNREACHED).collect())
    }
}

/// The peers to which a voter needs a direct path, and `me` has none: the voters that are present and, unless it `is_open` to all,
/// all other members, any of which may be seated in the same block.
fn without_direct_path(
    control: &ControlPage,
    me: PeerKey,
    is_open: bool,
    routes: &BTreeMap<PeerKey, Route>,
) -> Vec<PeerKey> {
    let seats = control.seats.iter().zip(&control.attendance);
    let voters =
        seats.filter(|(_, attendance)| !attendance.vacant && attendance.missed == 0).map(|(key, _)| *key);
    let members = control.members.iter().map(|member| member.key);
    let others = members.filter(|key| !is_open && !control.seats.contains(key));
    voters.chain(others).filter(|key| *key != me && routes.get(key) != Some(&Route::Direct)).collect()
}

/// Both ends of a path notice its loss, so only a voter that has lost most of its paths is taken to be the cause.
fn are_most_voters(unreached: &[PeerKey], control: &ControlPage) -> bool {
    2 * unreached.len() >= control.seats.len() && control.seats.len() > 2
}

fn is_active(member: &Member) -> bool {
    member.counted == 0 || member.recent.trailing_zeros() < RECENT_SLOTS
}

#[cfg(test)]
mod tests {
    use driftless_protocol::agreed::membership::LeaseRules;

    use super::*;

    #[test]
    fn a_candidate_behind_nat_needs_direct_paths_to_all_that_it_could_be_seated_with() {
        let [voter, absent_voter, me, other] = [1, 2, 3, 4].map(|n| PeerKey([n; 32]));
        let leases = LeaseRules { target: 0, max_lag: 4, window: 1, batch: 1 };
        let mut control = ControlPage::genesis(1, vec![voter, absent_voter], leases);
        control.attendance[1].missed = 1;
        let member = |key| {
            let (counted, recent, stands, joined, speed, stood, missed, leases) = Default::default();
            Member { key, counted, recent, stands, joined, speed, stood, missed, leases }
        };
        control.members = [voter, absent_voter, me, other].map(member).into();
        let lacks = |is_open, route| without_direct_path(&control, me, is_open, &[(voter, route)].into());
        assert_eq!(lacks(true, Route::Direct), []);
        assert_eq!(lacks(true, Route::Relayed), [voter]);
        assert_eq!(lacks(false, Route::Direct), [other]);
    }

    #[test]
    fn one_lost_path_costs_neither_of_its_ends_the_seat() {
        let keys = [1, 2, 3, 4].map(|n| PeerKey([n; 32]));
        let control =
            ControlPage::genesis(1, keys.into(), LeaseRules { target: 0, max_lag: 4, window: 1, batch: 1 });
        assert_eq!([1, 2, 3].map(|lost| are_most_voters(&keys[..lost], &control)), [false, true, true]);
    }
}
