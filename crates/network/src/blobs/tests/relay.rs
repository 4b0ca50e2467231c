//! Blobs between peers that reach only a data relay.

use std::sync::Arc;
use std::time::{Duration, Instant};

use driftless_protocol::PeerKey;

use super::tunnel::{SESSION, Site};
use super::{LOOPBACK, open_hooks};
use crate::bandwidth::Caps;
use crate::blobs::{DataSocket, FetchError, Hooks, Route, Source, SourceError, Welcome};
use crate::control::{Control, ControlConfig, ControlEvent, is_relayed};
use crate::relay::DataRelay;

const LENGTH: usize = 100_000;

/// Starts a relay of 200 kB/s and connects the sites to it.
async fn relay(listed: &[PeerKey], sites: [&mut Site; 2]) -> Control {
    let relay = DataRelay::new("200kB".parse().unwrap(), listed.iter().copied());
    let listen = vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
    let (relay, _) = relay.start(ControlConfig { listen, ..ControlConfig::loopback([9; 32]) }).await.unwrap();
    relay.reached_at(relay.listen_addresses().remove(0));
    // Commands are carried out in order.
    relay.sessions().await;
    for site in sites {
        site.control.dial(relay.listen_addresses().remove(0), None);
        while !matches!(site.events.recv().await.unwrap(), ControlEvent::Identified { .. }) {}
    }
    relay
}

async fn eventually(is_so: impl AsyncFn() -> bool) {
    let (mut tick, begun) = (tokio::time::interval(Duration::from_millis(20)), Instant::now());
    while !is_so().await {
        assert!(begun.elapsed() < Duration::from_secs(120));
        tick.tick().await;
    }
}

async fn announce(site: &Site, relay: &Control) {
    site.control.join_session(SESSION).await;
    eventually(async || relay.sessions().await.contains_key(&SESSION)).await;
}

#[tokio::test]
async fn both_directions_share_the_cap() {
    let (mut a, mut b) = (Site::plain(1).await, Site::plain(2).await);
    let relay = relay(&[], [&mut a, &mut b]).await;
    announce(&b, &relay).await;
    let (theirs, ours, source, begun) = (b.holds(LENGTH, 1), a.holds(LENGTH, 2), b.source(), Instant::now());
    let (fetched, pushed) =
        tokio::join!(a.plane.fetch(theirs, LENGTH as u64, vec![b.source()]), a.plane.push(ours, &source));
    fetched.unwrap();
    pushed.unwrap();
    assert!(begun.elapsed() > Duration::from_secs(1), "{:?}", begun.elapsed());
    assert_eq!(a.plane.routes(), [(b.plane.key(), Route::Relayed)].into());
    assert_eq!(b.plane.routes(), [(a.plane.key(), Route::Relayed)].into());
}

#[tokio::test]
async fn messages_overtake_a_transfer_that_fills_the_cap() {
    let (mut a, mut b) = (Site::unreachable(1).await, Site::unreachable(2).await);
    let relay = relay(&[], [&mut a, &mut b]).await;
    announce(&b, &relay).await;
    let circuit = || b.control.listen_addresses().into_iter().find(is_relayed);
    eventually(async || circuit().is_some()).await;
    a.control.dial(circuit().unwrap(), None);
    eventually(async || b.control.connected().contains(&a.control.key())).await;
    // It takes over 40 s, and is larger than a control connection's window.
    let (root, length) = (b.holds(8 << 20, 1), 8 << 20);
    let votes = async {
        eventually(async || a.plane.arrived(&root) > Some(LENGTH as u64)).await;
        for _ in 0..10 {
            b.control.send(SESSION, a.control.key(), vec![1; 200]).unwrap();
            while !matches!(a.events.recv().await.unwrap(), ControlEvent::Message { .. }) {}
        }
    };
    tokio::select! {
        fetched = a.plane.fetch(root, length, vec![b.source()]) => panic!("the transfer ended first: {fetched:?}"),
        () = votes => assert_eq!(a.plane.routes()[&b.plane.key()], Route::Relayed),
    }
}

#[tokio::test]
async fn only_announced_sessions_of_listed_peers_are_relayed() {
    for (listed, is_carried) in [(0, true), (1, true), (2, false)] {
        let (mut a, mut b) = (Site::plain(1).await, Site::plain(2).await);
        let keys = [a.plane.key(), b.plane.key(), PeerKey([3; 32])];
        let relay = relay(&[keys[listed]], [&mut a, &mut b]).await;
        assert!(matches!(a.plane.connect(&b.source()).await, Err(SourceError::Unreachable(_))));
        announce(&b, &relay).await;
        assert_eq!(a.plane.connect(&b.source()).await.is_ok(), is_carried, "{listed}");
    }
}

#[tokio::test]
async fn access_depends_on_the_peers_key_and_not_on_the_relays() {
    let mut a = Site::plain(1).await;
    let refused = a.plane.key();
    let welcome = Arc::new(move |peer| if peer == refused { Welcome::No } else { Welcome::Member });
    let mut b = Site::without_udp(2, Hooks { welcome, ..open_hooks() }, Caps::default()).await;
    let relay = relay(&[], [&mut a, &mut b]).await;
    announce(&b, &relay).await;
    let error = a.plane.fetch(b.holds(LENGTH, 1), LENGTH as u64, vec![b.source()]).await.unwrap_err();
    assert!(
        matches!(&error, FetchError::NoSource { failures, .. } if failures[0].1 == SourceError::Refused),
        "{error}"
    );
}

#[tokio::test]
async fn peers_leave_the_relay_when_a_direct_path_appears() {
    let site = |seed| {
        Site::new(
            seed,
            DataSocket::bind(LOOPBACK.into()).unwrap(),
            Some(SESSION),
            open_hooks(),
            Caps::default(),
        )
    };
    let (mut a, mut b) = (site(1).await, site(2).await);
    let relay = relay(&[], [&mut a, &mut b]).await;
    announce(&b, &relay).await;
    a.plane.connect(&b.source()).await.unwrap();
    assert_eq!(a.plane.routes()[&b.plane.key()], Route::Relayed);
    let source = Source { addresses: vec![b.plane.local_addr().unwrap()], ..b.source() };
    a.plane.connect(&source).await.unwrap();
    eventually(async || [&a, &b].iter().all(|site| site.plane.routes().into_values().eq([Route::Direct])))
        .await;
    let before = relay.traffic().sent;
    a.plane.fetch(b.holds(LENGTH, 1), LENGTH as u64, vec![source]).await.unwrap();
    assert!(relay.traffic().sent - before < LENGTH as u64 / 2);
}
