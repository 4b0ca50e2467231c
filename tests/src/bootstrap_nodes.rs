//! Bootstrap nodes: the session directory, relaying and port forwarding.

use driftless_tests::hosts::{Asked, Families, Home, Host, Internet, Namespace, Ports};

use super::two_machines::{counts, takes_part};
use driftless_tests::hosts::Person;

/// A user behind a NAT that drops unsolicited packets.
fn at_home(internet: &Internet) -> (Home, Host, Person) {
    let home = internet.home(Ports::Kept, Families::V4).unwrap();
    let host = home.host().unwrap();
    let person = Person::at(&host.inside);
    (home, host, person)
}

#[test]
fn a_peer_without_an_invitation_finds_open_sessions() {
    let Some(internet) = Internet::permitted() else { return };
    let public = internet.link(Families::V4).unwrap();
    let at = public.ipv4().unwrap();
    let entry = Person::at(&public.end);
    let _entry = entry.leads_others("--mirror 1GB");
    let [(_, _, creator), (_, _, joiner)] = &[(); 2].map(|()| at_home(&internet));
    joiner.asks(&format!("join --list {at}")).done();
    let (mut new, _) = creator.creates(&format!("--open --bootstrap {at}"));
    let listed = loop {
        // Wait block by block, since the bootstrap node refreshes its list periodically.
        new.event("block");
        let listed = joiner.asks(&format!("join --list {at}")).done();
        if !listed.is_empty() {
            break serde_json::from_str::<serde_json::Value>(&listed).unwrap();
        }
    };
    assert_eq!((&listed["name"], &listed["peers"]), (&"plays".into(), &1.into()));
    assert_eq!(listed["download"], 40_000);
    takes_part(joiner, listed["invitation"].as_str().unwrap(), &mut new);
}

#[test]
fn a_router_that_forwards_ports_by_pcp_makes_up_for_two_that_change_them() {
    let Some(internet) = Internet::permitted() else { return };
    let homes = [(); 2].map(|()| internet.home(Ports::Changed, Families::V4).unwrap());
    let _port_forwarding = match homes[0].forward_on_request(Asked::Pcp) {
        Ok(port_forwarding) => port_forwarding,
        Err(failure) => return driftless_tests::skip(failure),
    };
    let hosts = homes.each_ref().map(|home| home.host().unwrap());
    let [creator, joiner] = hosts.each_ref().map(|host| Person::at(&host.inside));
    let (mut new, invitation) = creator.creates("");
    takes_part(&joiner, &invitation, &mut new);

    assert_ne!(homes[0].requested_ports().unwrap(), 0);
    new.interrupt();
    assert_eq!(homes[0].requested_ports().unwrap(), 0, "ports stay open after the exit");
}

#[test]
fn two_of_three_bootstrap_nodes_may_fail() {
    let Some(internet) = Internet::permitted() else { return };
    let links = [(); 3].map(|()| internet.link(Families::V4).unwrap());
    let mut entries: Vec<_> = links.iter().map(|link| Person::at(&link.end).leads_others("")).collect();
    let [(_, _, creator), (_, _, joiner)] = &[(); 2].map(|()| at_home(&internet));
    let named = links.each_ref().map(|link| format!("--bootstrap {}", link.ipv4().unwrap())).join(" ");
    let (mut new, invitation) = creator.creates(&named);
    drop(entries.drain(..2));
    let _join = takes_part(joiner, &invitation, &mut new);
    entries.clear();
    new.event("block");
    new.until("a block that counts both without any", counts(2));
}

/// Bytes that a host sent and received so far.
fn traffic(host: &Namespace) -> u64 {
    let said = String::from_utf8(host.run("cat", &["/proc/net/dev"], "").unwrap()).unwrap();
    // Each interface has eight receive counters followed by the transmit counters; bytes come first in both.
    let of = |line: &str| {
        let (name, counters) = line.split_once(':')?;
        let counters: Vec<u64> =
            counters.split_whitespace().filter_map(|counter| counter.parse().ok()).collect();
        (name.trim() != "lo").then(|| counters[0] + counters[8])
    };
    said.lines().filter_map(of).sum()
}

#[test]
fn contributions_do_not_cross_a_relay_if_there_is_a_direct_path() {
    let Some(internet) = Internet::permitted() else { return };
    let public = internet.link(Families::V4).unwrap();
    let _entry = Person::at(&public.end).leads_others("--relay 20Mbit");
    let [(_, _, creator), (_, _, joiner)] = &[(); 2].map(|()| at_home(&internet));
    let (mut new, invitation) = creator.creates_at(
        "--method streaming-diloco --period 2 --batch 1",
        &format!("--bootstrap {}", public.ipv4().unwrap()),
    );
    let _join = takes_part(joiner, &invitation, &mut new);
    let (before, mut counted) = (traffic(&public.end), 0);
    while counted < 4_000_000 {
        counted += new.event("block")["counted_bytes"].as_u64().unwrap();
    }
    let passed = traffic(&public.end) - before;
    eprintln!("{passed} bytes at the bootstrap node, {counted} bytes of contributions counted");
    assert!(
        passed < counted / 5,
        "{passed} bytes went through the bootstrap node while {counted} were counted"
    );
}
