//! Blobs between peers that share only a TCP connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use driftless_protocol::Hash;
use tokio::sync::mpsc;

use super::{LOOPBACK, noise, open_hooks};
use crate::bandwidth::Caps;
use crate::blobs::{
    BlobStore, DataPlane, DataSocket, FetchError, Hooks, Pushed, Source, SourceError, Welcome,
};
use crate::control::{Control, ControlConfig, ControlEvent};

pub(super) const SESSION: Hash = Hash([7; 32]);

/// Both planes of a peer.
pub(super) struct Site {
    pub(super) control: Control,
    pub(super) events: mpsc::Receiver<ControlEvent>,
    pub(super) plane: DataPlane,
    _folder: tempfile::TempDir,
}

impl Site {
    pub(super) async fn new(
        seed: u8,
        socket: DataSocket,
        session: Option<Hash>,
        hooks: Hooks,
        caps: Caps,
    ) -> Site {
        let listen = vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
        let config = ControlConfig { listen, ..ControlConfig::loopback([seed; 32]) };
        Site::start(config, socket, session, hooks, caps).await
    }

    /// A site that listens nowhere, so that hole punching fails.
    pub(super) async fn unreachable(seed: u8) -> Site {
        let config = ControlConfig { listen: Vec::new(), ..ControlConfig::loopback([seed; 32]) };
        Site::start(config, DataSocket::none(), Some(SESSION), open_hooks(), Caps::default()).await
    }

    async fn start(
        config: ControlConfig,
        socket: DataSocket,
        session: Option<Hash>,
        hooks: Hooks,
        caps: Caps,
    ) -> Site {
        let seed = config.seed;
        let (control, events) = Control::start(config).await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(BlobStore::open(folder.path()).unwrap());
        let (plane, _) = DataPlane::start(socket, seed, store, caps, hooks).unwrap();
        plane.tunnel_through(&control, session);
        Site { control, events, plane, _folder: folder }
    }

    pub(super) async fn without_udp(seed: u8, hooks: Hooks, caps: Caps) -> Site {
        Site::new(seed, DataSocket::none(), Some(SESSION), hooks, caps).await
    }

    pub(super) async fn plain(seed: u8) -> Site {
        Site::without_udp(seed, open_hooks(), Caps::default()).await
    }

    async fn dial(&mut self, other: &mut Site) {
        self.control.dial(other.control.listen_addresses().remove(0), None);
        for site in [self, other] {
            while !matches!(site.events.recv().await.unwrap(), ControlEvent::Connected { .. }) {}
        }
    }

    /// Stores a new blob and returns its root.
    pub(super) fn holds(&self, length: usize, seed: u8) -> Hash {
        let bytes = noise(length, seed);
        self.plane.store().insert(&bytes).unwrap();
        Hash::of(&bytes)
    }

    pub(super) fn source(&self) -> Source {
        Source { peer: self.plane.key(), addresses: Vec::new() }
    }
}

const LENGTH: usize = 300_000;

#[tokio::test]
async fn blobs_are_fetched_and_pushed_in_both_directions_and_counted_once() {
    let (mut a, mut b) = (Site::plain(1).await, Site::plain(2).await);
    a.dial(&mut b).await;
    // The peer that did not dial the TCP connection opens the tunnel.
    for (seed, from, to) in [(1, &a, &b), (3, &b, &a)] {
        let (fetched, pushed) = (from.holds(LENGTH, seed), from.holds(LENGTH, seed + 1));
        to.plane.fetch(fetched, LENGTH as u64, vec![from.source()]).await.unwrap();
        assert_eq!(from.plane.push(pushed, &to.source()).await.unwrap(), Pushed::Stored);
        assert!(to.plane.store().contains(&fetched) && to.plane.store().contains(&pushed));
    }
    let sent = a.control.traffic().sent + a.plane.traffic().sent();
    assert!((2 * LENGTH as u64..3 * LENGTH as u64).contains(&sent), "{sent}");
}

#[tokio::test]
async fn a_tunnel_takes_over_where_udp_gets_no_answer_and_is_used_for_later_blobs() {
    let socket = || DataSocket::bind(LOOPBACK.into()).unwrap();
    let mut a = Site::new(1, socket(), Some(SESSION), open_hooks(), Caps::default()).await;
    // Like a bootstrap node's mirror, it accepts the tunnels of every session.
    let mut b = Site::new(2, socket(), None, open_hooks(), Caps::default()).await;
    a.dial(&mut b).await;
    let silent = socket();
    let source = Source { addresses: vec![silent.address()], ..b.source() };
    let mut paths = Vec::new();
    for seed in [1, 2] {
        a.plane.fetch(b.holds(LENGTH, seed), LENGTH as u64, vec![source.clone()]).await.unwrap();
        paths.push(a.plane.connected()[0].1);
    }
    assert_eq!(paths[0], paths[1]);
}

#[tokio::test]
async fn a_peer_that_is_not_welcome_gets_nothing_through_a_tunnel() {
    let closed = Hooks { welcome: Arc::new(|_| Welcome::No), ..open_hooks() };
    let (mut a, mut b) = (Site::plain(1).await, Site::without_udp(2, closed, Caps::default()).await);
    a.dial(&mut b).await;
    let error = a.plane.fetch(b.holds(LENGTH, 1), LENGTH as u64, vec![b.source()]).await.unwrap_err();
    assert!(
        matches!(&error, FetchError::NoSource { failures, .. } if failures[0].1 == SourceError::Refused),
        "{error}"
    );
}

#[tokio::test]
async fn a_tunnel_does_not_lead_into_another_session() {
    let mut a = Site::plain(1).await;
    let mut b = Site::new(2, DataSocket::none(), Some(Hash([8; 32])), open_hooks(), Caps::default()).await;
    a.dial(&mut b).await;
    let error = a.plane.connect(&b.source()).await.unwrap_err();
    assert!(matches!(error, SourceError::Unreachable(_)), "{error}");
}

#[tokio::test]
async fn the_caps_hold_in_a_tunnel() {
    // 300 kB at 250 kB/s take 1.2 s, less the bucket's first burst.
    let rate = "2Mbit".parse().unwrap();
    let (up, down) = (Caps { up: rate, ..Caps::default() }, Caps { down: rate, ..Caps::default() });
    for (sender, receiver) in [(up, Caps::default()), (Caps::default(), down)] {
        let mut a = Site::without_udp(1, open_hooks(), receiver).await;
        let mut b = Site::without_udp(2, open_hooks(), sender).await;
        a.dial(&mut b).await;
        let (root, begun) = (b.holds(LENGTH, 1), Instant::now());
        a.plane.fetch(root, LENGTH as u64, vec![b.source()]).await.unwrap();
        assert!(begun.elapsed() > Duration::from_millis(900), "{:?}", begun.elapsed());
    }
}

#[tokio::test]
async fn blobs_move_again_after_the_tcp_connection_was_replaced() {
    let (mut a, mut b) = (Site::plain(1).await, Site::plain(2).await);
    for seed in [1, 2] {
        a.dial(&mut b).await;
        a.plane.fetch(b.holds(LENGTH, seed), LENGTH as u64, vec![b.source()]).await.unwrap();
        a.control.disconnect(b.control.key());
        for site in [&mut a, &mut b] {
            while !matches!(site.events.recv().await.unwrap(), ControlEvent::Disconnected { .. }) {}
        }
    }
}
