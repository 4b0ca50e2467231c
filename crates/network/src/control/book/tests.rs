//! Tests of redial timing and of the choice between duplicate connections.

use std::time::Duration;

use driftless_protocol::PeerKey;
use libp2p::Multiaddr;
use libp2p::swarm::ConnectionId;

use super::{Book, COURTESY, FIRST_WAIT, RECENT, RECENT_WAIT, STABLE};
use crate::control::key::peer_of;
use crate::control::link::Link;

const SMALL: PeerKey = PeerKey([1; 32]);
const LARGE: PeerKey = PeerKey([2; 32]);
const GRACE: Duration = Duration::from_secs(5);

fn at(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn link(id: usize, dialled: bool, quic: bool) -> Link {
    Link { id: ConnectionId::new_unchecked(id), dialled, quic, relayed: false }
}

fn address(port: u16) -> Vec<Multiaddr> {
    vec![format!("/ip4/127.0.0.1/tcp/{port}").parse().unwrap()]
}

#[test]
fn redials_back_off_and_start_over_after_a_connection() {
    let mut book = Book::new(SMALL, GRACE);
    book.keep(LARGE, address(1), 9, at(0));
    let mut now = at(0);
    let mut waits = Vec::new();
    for _ in 0..=RECENT {
        assert_eq!(book.take_due(now), [(LARGE, address(1))]);
        assert_eq!(book.next_due(), None, "one dial at a time");
        book.dial_failed(&LARGE, now);
        let due = book.next_due().unwrap();
        waits.push((due - now).as_millis());
        now = due;
    }
    assert_eq!(waits[..7], [250, 500, 1000, 2000, 4000, 5000, 5000]);
    assert_eq!(waits[RECENT as usize - 1..], [5000, 60000], "it is away for long");
    book.hurry(now - at(60000));
    assert_eq!(book.next_due(), Some(now - at(60000)), "the network changed");
    book.take_due(now);
    book.opened(LARGE, link(1, true, true), now);
    assert_eq!(book.next_due(), None);
    book.closed(LARGE, link(1, true, true).id, now + STABLE);
    assert_eq!(book.next_due(), Some(now + STABLE + FIRST_WAIT));
    let now = now + STABLE + FIRST_WAIT;
    for wait in [500, 1000] {
        book.take_due(now);
        book.opened(LARGE, link(1, true, true), now);
        book.closed(LARGE, link(1, true, true).id, now);
        assert_eq!(book.next_due(), Some(now + at(wait)), "closed at once is not a success");
    }
    book.forget(&LARGE);
    assert_eq!(book.next_due(), None);
}

#[test]
fn where_many_are_away_each_is_dialled_more_rarely() {
    let mut book = Book::new(SMALL, GRACE);
    let peers = (2..=9).map(|byte| PeerKey([byte; 32]));
    peers.clone().for_each(|peer| book.keep(peer, address(1), 99, at(0)));
    let mut now = at(0);
    for _ in 0..9 {
        book.take_due(now);
        peers.clone().for_each(|peer| book.dial_failed(&peer, now));
        now = book.next_due().unwrap();
    }
    book.take_due(now);
    peers.clone().for_each(|peer| book.dial_failed(&peer, now));
    assert_eq!(book.next_due(), Some(now + 8 * RECENT_WAIT));
}

#[test]
fn the_larger_key_waits_for_the_smaller_one() {
    let mut book = Book::new(LARGE, GRACE);
    book.keep(SMALL, address(1), 9, at(0));
    assert_eq!(book.next_due(), Some(COURTESY));
    book.opened(SMALL, link(1, false, true), at(100));
    assert_eq!(book.next_due(), None);
}

#[test]
fn addresses_add_up_and_new_ones_do_not_wait_for_a_dial_of_the_old_ones() {
    let mut book = Book::new(SMALL, GRACE);
    book.keep(LARGE, address(1), 9, at(0));
    book.keep(LARGE, address(2), 9, at(0));
    assert_eq!(book.take_due(at(0)), [(LARGE, [address(2), address(1)].concat())], "side by side");
    book.keep(LARGE, address(1), 9, at(1));
    assert_eq!(book.next_due(), None, "both are being tried");
    book.keep(LARGE, address(3), 9, at(1));
    assert_eq!(book.take_due(at(1)), [(LARGE, address(3))]);
    book.dial_failed(&LARGE, at(2));
    assert_eq!(book.next_due(), None, "the other dial is in progress");
    book.dial_failed(&LARGE, at(3));
    let all = [address(3), address(1), address(2)].concat();
    assert_eq!(book.take_due(at(3) + FIRST_WAIT), [(LARGE, all)]);
    book.opened(LARGE, link(1, true, true), at(400));
    book.keep(LARGE, address(4), 9, at(500));
    assert_eq!(book.next_due(), None, "a connection is up");
}

#[test]
fn a_relay_is_asked_again_while_other_addresses_are_dialled() {
    let mut book = Book::new(SMALL, GRACE);
    let key = driftless_protocol::basics::identity::Signer::from_seed([9; 32]).key();
    let relay = peer_of(&key).unwrap();
    let through: Multiaddr = format!("/ip4/5.1.1.2/tcp/4001/p2p/{relay}/p2p-circuit").parse().unwrap();
    let all = vec![address(1)[0].clone(), through.clone()];
    book.keep(LARGE, all.clone(), 8, at(0));
    assert_eq!(book.take_due(at(0)), [(LARGE, all)]);
    assert_eq!(book.next_due(), None, "the relay is not connected");
    book.keep(LARGE, address(2), 8, at(100));
    book.opened(key, link(1, true, true), at(100));
    assert_eq!(book.take_due(at(100)), [(LARGE, vec![address(2)[0].clone(), through.clone()])]);
    assert_eq!(book.take_due(at(2100)), [(LARGE, vec![through])]);
    (0..3).for_each(|_| book.dial_failed(&LARGE, at(3000)));
    assert_eq!(book.next_due(), Some(at(3250)), "then all are dialled again");
}

#[test]
fn an_address_with_the_wrong_peer_does_not_keep_the_others_from_being_tried() {
    let mut book = Book::new(SMALL, GRACE);
    book.keep(LARGE, [address(1), address(2)].concat(), 9, at(0));
    book.take_due(at(0));
    let large =
        crate::control::peer_of(&driftless_protocol::basics::identity::Signer::from_seed([1; 32]).key());
    book.misled(&LARGE, &address(1)[0].clone().with_p2p(large.unwrap()).unwrap());
    book.dial_failed(&LARGE, at(1));
    assert_eq!(book.take_due(at(1) + FIRST_WAIT), [(LARGE, address(2))]);
    book.misled(&LARGE, &address(2)[0]);
    book.dial_failed(&LARGE, at(1000));
    assert_eq!(book.take_due(at(5000)), [(LARGE, address(2))], "the only one that is left");
}

#[test]
fn two_simultaneous_dials_leave_the_one_of_the_smaller_key() {
    let mut small = Book::new(SMALL, GRACE);
    let mut large = Book::new(LARGE, GRACE);
    small.opened(LARGE, link(1, true, true), at(0));
    small.opened(LARGE, link(2, false, true), at(0));
    large.opened(SMALL, link(8, true, true), at(0));
    large.opened(SMALL, link(9, false, true), at(0));
    assert_eq!(small.take_closing(at(60_000)), []);
    assert_eq!(large.take_closing(at(4_999)), []);
    assert_eq!(large.take_closing(at(5_000)), [link(8, true, true).id]);
}

#[test]
fn quic_beats_tcp_and_the_last_connection_stays() {
    let mut book = Book::new(SMALL, GRACE);
    book.opened(LARGE, link(1, true, false), at(0));
    book.opened(LARGE, link(2, true, true), at(0));
    book.closed(LARGE, link(2, true, true).id, at(1));
    assert_eq!(book.take_closing(at(5_000)), []);
    book.opened(LARGE, link(3, true, true), at(6_000));
    assert_eq!(book.take_closing(at(11_000)), [link(1, true, false).id]);
}

#[test]
fn a_relay_is_left_as_soon_as_there_is_a_direct_connection() {
    let mut book = Book::new(SMALL, GRACE);
    let relayed = Link { relayed: true, ..link(1, true, false) };
    book.opened(LARGE, relayed, at(0));
    assert!(book.is_relayed(&LARGE));
    book.opened(LARGE, link(2, false, false), at(10));
    assert!(!book.is_relayed(&LARGE));
    assert_eq!(book.take_closing(at(10) + GRACE), [relayed.id]);
}

#[test]
fn a_peer_does_not_keep_itself() {
    let mut book = Book::new(SMALL, GRACE);
    book.keep(SMALL, address(1), 9, at(0));
    assert_eq!(book.next_due(), None);
}

#[test]
fn a_connected_relay_is_asked_once_per_dial() {
    let mut book = Book::new(SMALL, GRACE);
    let key = driftless_protocol::basics::identity::Signer::from_seed([9; 32]).key();
    let relay = peer_of(&key).unwrap();
    let through = ["udp/4001/quic-v1", "tcp/4001"].map(|transport| -> Multiaddr {
        format!("/ip4/5.1.1.2/{transport}/p2p/{relay}/p2p-circuit").parse().unwrap()
    });
    book.opened(key, link(1, true, true), at(0));
    book.keep(LARGE, through.to_vec(), 8, at(0));
    for now in [at(0), at(2000)] {
        assert_eq!(book.take_due(now), [(LARGE, through[..1].to_vec())]);
    }
}
