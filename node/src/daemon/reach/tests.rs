use super::NextStep::{InvitersAddress, OwnAddress, Relay, Reply};
use super::{NextStep, Verdict};
use driftless_runtime::session::node::{Exposure, Nat, RouterAnswer};

/// A home with UPnP, one that knows nothing, one whose NAT keeps ports, one whose NAT changes them, and that with IPv6.
fn homes() -> [Exposure; 5] {
    let ip = "203.0.113.5".parse().unwrap();
    let home = |nat, public: &[&str]| Exposure {
        addresses: public
            .iter()
            .chain(&["/ip4/192.168.1.2/tcp/7"])
            .map(|text| text.parse().unwrap())
            .collect(),
        router: RouterAnswer::Refused,
        nat,
        ..Exposure::default()
    };
    [
        Exposure {
            router: RouterAnswer::Opened((ip, 7).into()),
            ..home(Nat::NotAsked, &["/ip4/203.0.113.5/tcp/7"])
        },
        home(Nat::NotAsked, &[]),
        home(Nat::KeepsPorts(ip), &["/ip4/203.0.113.5/udp/7/quic-v1"]),
        home(Nat::ChangesPorts(ip), &["/ip4/203.0.113.5"]),
        Exposure {
            interfaces: vec!["2001:db8::5".parse().unwrap()],
            ..home(Nat::ChangesPorts(ip), &["/ip4/203.0.113.5", "/ip6/2001:db8::5/tcp/7"])
        },
    ]
}

#[test]
fn a_relay_is_advised_only_without_upnp_kept_ports_or_shared_ipv6() {
    let by_inviter = [
        [Reply, InvitersAddress, InvitersAddress, Relay, Relay],
        [Reply, OwnAddress, Reply, Relay, Relay],
        [Reply, Relay, Relay, Relay, Relay],
        [Reply, Relay, Relay, Relay, Reply],
    ];
    for (inviter, expected) in homes()[1..].iter().zip(by_inviter) {
        let invitation: Vec<String> = inviter.addresses.iter().map(ToString::to_string).collect();
        assert_eq!(
            homes().map(|own| NextStep::between(&own, &invitation)),
            expected.map(Some),
            "{invitation:?}"
        );
    }
    let [local, relayed, direct] =
        ["/ip4/127.0.0.1/tcp/7", "/ip4/203.0.113.9/tcp/7/p2p-circuit", "/ip4/203.0.113.8/udp/7/quic-v1"]
            .map(String::from);
    assert_eq!(NextStep::between(&homes()[0], &[local]), None);
    let invitation = [relayed, direct];
    assert_eq!(NextStep::between(&homes()[2], &invitation[..1]), None);
    assert_eq!(NextStep::between(&homes()[2], &invitation), Some(Reply), "the relay does not answer");
}

#[test]
fn a_verdict_is_brief_and_only_an_open_port_admits_anyone() {
    let firewalled = Exposure { nat: Nat::NotAsked, ..homes()[4].clone() };
    for (index, exposure) in homes().into_iter().chain([firewalled]).enumerate() {
        let text = Verdict { exposure, ..Verdict::default() }.text();
        assert!(text.split_whitespace().count() <= 42, "{text}");
        assert_eq!(text.contains("anyone can reach"), index == 0, "{text}");
    }
}
