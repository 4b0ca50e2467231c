//! A peer with an invitation joins from another machine and stays connected, in various network topologies.

use std::collections::BTreeSet;

use driftless_protocol::agreed::invitation::Invitation;
use driftless_tests::hosts::{Families, Internet, Person, Ports};
use driftless_tests::peers::program::Running;
use serde_json::Value;

/// Matches a block that counts `number` contributions.
pub fn counts(number: u64) -> impl Fn(&Value) -> bool {
    move |line| line["event"] == "block" && line["counted"] == number
}

/// Joins, and takes part.
#[track_caller]
pub fn takes_part(joiner: &Person, invitation: &str, creator: &mut Running) -> Running {
    let mut join = joiner.joins(invitation);
    join.event("joined");
    creator.until("a block that counts both", counts(2));
    join
}

#[test]
fn a_creator_behind_nat_forwards_its_ports() {
    let Some(internet) = Internet::permitted() else { return };
    let homes = [Ports::Kept, Ports::Changed].map(|ports| internet.home(ports, Families::V4).unwrap());
    let hosts = homes.each_ref().map(|home| home.host().unwrap());
    for port in [4001, 4002] {
        homes[0].forward(port, &hosts[0]).unwrap();
    }
    let [creator, joiner] = hosts.each_ref().map(|host| Person::at(&host.inside));
    let advertised = homes[0].link.ipv4().unwrap();
    let (mut new, invitation) = creator.creates(&format!("--listen 4001 --advertise {advertised}:4001"));
    takes_part(&joiner, &invitation, &mut new);
}

#[test]
fn two_peers_behind_nat_meet_through_a_public_peer() {
    let Some(internet) = Internet::permitted() else { return };
    let public = internet.link(Families::V4).unwrap();
    let entry = Person::at(&public.end);
    let at = format!("{}:4001", public.ipv4().unwrap());
    let _other_session = entry.creates(&format!("--listen 4001 --advertise {at}"));
    entry.asks("pause");

    let homes = [(); 2].map(|()| internet.home(Ports::Kept, Families::V4).unwrap());
    let hosts = homes.each_ref().map(|home| home.host().unwrap());
    let [creator, joiner] = hosts.each_ref().map(|host| Person::at(&host.inside));
    let (mut new, invitation) = creator.creates(&format!("--bootstrap {at}"));
    takes_part(&joiner, &invitation, &mut new);
}

/// Runs a test with two users behind symmetric NAT, and an invitation from the first.
fn behind_symmetric_nat(internet: &Internet, test: impl FnOnce([&Person; 2], &Person, &mut Running, &str)) {
    let public = internet.link(Families::V4).unwrap();
    let entry = Person::at(&public.end);
    let _entry = entry.leads_others("");
    let homes = [(); 2].map(|()| internet.home(Ports::Changed, Families::V4).unwrap());
    let hosts = homes.each_ref().map(|home| home.host().unwrap());
    let [creator, joiner] = hosts.each_ref().map(|host| Person::at(&host.inside));
    // On a fast machine, one joiner would complete the session before the next has a relay.
    let (mut new, invitation) = creator.creates(&format!("--forever --bootstrap {}", public.ipv4().unwrap()));
    test([&creator, &joiner], &entry, &mut new, &invitation);
}

#[test]
fn a_joiner_gets_advice_when_both_peers_are_behind_symmetric_nat() {
    let Some(internet) = Internet::permitted() else { return };
    behind_symmetric_nat(&internet, |[_, joiner], _, _, invitation| {
        let refused = joiner.asks(&format!("join {invitation}"));
        assert_eq!(refused.code, Some(1), "{refused:?}");
        for advice in ["text.txt", "--advertise", "driftless-bootstrap --relay"] {
            assert!(refused.stderr.contains(advice), "{refused:?}");
        }
        let mut join = joiner.starts(&format!("join {invitation} --threads 1 --data text.txt"));
        join.until("a reason", |line| line["wait"]["matter"] == "out_of_reach");
    });
}

#[test]
fn a_member_that_both_can_reach_makes_up_for_symmetric_nat() {
    let Some(internet) = Internet::permitted() else { return };
    behind_symmetric_nat(&internet, |[creator, joiner], third, new, invitation| {
        let _third = takes_part(third, invitation, new);
        // The third peer becomes a relay once a non-member has dialled it; wait for that block by block.
        let invitation = loop {
            new.event("block");
            let text = creator.asks("invite").object()["invitation"].as_str().unwrap().to_owned();
            let Invitation { addresses, .. } = Invitation::from_text(&text).unwrap();
            let relay = |address: &String| {
                let (before, _) = address.split_once("/p2p-circuit")?;
                before.rsplit_once('/').map(|(_, relay)| relay.to_owned())
            };
            if addresses.iter().filter_map(relay).collect::<BTreeSet<String>>().len() > 1 {
                break text;
            }
        };
        let _join = joiner.joins(&invitation);
        new.until("a block that counts all three", counts(3));
    });
}

#[test]
fn two_hosts_at_home_find_each_other_there() {
    let Some(internet) = Internet::permitted() else { return };
    let home = internet.home(Ports::Kept, Families::Both).unwrap();
    let [creator, joiner] = [(); 2].map(|()| Person::at(&home.host().unwrap().inside));
    let (mut new, invitation) = creator.creates("");
    takes_part(&joiner, &invitation, &mut new);
}

#[test]
fn ipv6_is_enough() {
    let Some(internet) = Internet::permitted() else { return };
    for families in [Families::V6, Families::Both] {
        let links = [families, Families::V6].map(|families| internet.link(families).unwrap());
        let [creator, joiner] = links.each_ref().map(|link| Person::at(&link.end));
        let (mut new, invitation) = creator.creates("");
        takes_part(&joiner, &invitation, &mut new);
    }
}

#[test]
fn a_new_invitation_brings_a_member_back_to_a_creator_that_moved() {
    let Some(internet) = Internet::permitted() else { return };
    let mut links = [(); 2].map(|()| internet.link(Families::V4).unwrap());
    let [creator, member] = links.each_ref().map(|link| Person::at(&link.end));
    let (mut new, invitation) = creator.creates("");
    let mut join = takes_part(&member, &invitation, &mut new);
    for running in [&mut join, &mut new] {
        running.signal(libc::SIGINT);
        assert_eq!(running.wait(), Some(0));
    }
    links.iter_mut().for_each(|link| link.renumber().unwrap());

    let mut again = creator.starts("run");
    again.event("block");
    let invitation = creator.asks("invite").object()["invitation"].as_str().unwrap().to_owned();
    let _back = member.joins(&invitation);
    again.until("a block that counts both again", counts(2));
}

#[test]
fn members_that_hang_are_dropped() {
    let Some(internet) = Internet::permitted() else { return };
    let hanging = ["tcp/4001", "udp/4001/quic-v1"].map(|transport| {
        let links = [(); 2].map(|()| internet.link(Families::V4).unwrap());
        let [creator, member] = links.each_ref().map(|link| Person::at(&link.end));
        let (mut new, invitation) = creator.creates(&format!("--listen /ip4/0.0.0.0/{transport}"));
        let join = takes_part(&member, &invitation, &mut new);
        join.signal(libc::SIGSTOP);
        (links, creator, new, join)
    });
    for (_, creator, mut new, _join) in hanging {
        await_alone(&creator, &mut new);
    }
}

/// Waits block by block until the creator has no connections, and returns the height.
#[track_caller]
fn await_alone(creator: &Person, new: &mut Running) -> u64 {
    loop {
        let status = creator.asks("status").object();
        if status["connected"] == 0 {
            return status["height"].as_u64().unwrap();
        }
        new.event("block");
    }
}
