//! Tests the traffic counters against the bytes that cross a UDP relay.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::net::UdpSocket;

use super::*;

/// Counts the UDP payload between one dialler and one listener.
struct Relay {
    address: Multiaddr,
    /// From the dialler, and to it.
    bytes: Arc<[AtomicU64; 2]>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Relay {
    async fn before(listener: SocketAddr) -> Relay {
        let front = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let back = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        back.connect(listener).await.unwrap();
        let port = front.local_addr().unwrap().port();
        let address = format!("/ip4/127.0.0.1/udp/{port}/quic-v1").parse().unwrap();
        let bytes: Arc<[AtomicU64; 2]> = Arc::default();
        let counters = bytes.clone();
        let task = tokio::spawn(async move {
            let mut dialler = None;
            let (mut forth, mut hither) = (vec![0; 65_536], vec![0; 65_536]);
            loop {
                tokio::select! {
                    Ok((length, from)) = front.recv_from(&mut forth) => {
                        dialler = Some(from);
                        counters[0].fetch_add(length as u64, Ordering::Relaxed);
                        let _ = back.send(&forth[..length]).await;
                    }
                    Ok(length) = back.recv(&mut hither) => {
                        counters[1].fetch_add(length as u64, Ordering::Relaxed);
                        if let Some(dialler) = dialler {
                            let _ = front.send_to(&hither[..length], dialler).await;
                        }
                    }
                }
            }
        });
        Relay { address, bytes, task }
    }

    fn total(&self) -> u64 {
        self.bytes.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }
}

fn total(node: &Node) -> u64 {
    let traffic = node.control.traffic();
    traffic.sent + traffic.received
}

fn quic_socket(node: &Node) -> SocketAddr {
    let text = node.quic().to_string();
    let parts: Vec<&str> = text.split('/').collect();
    format!("{}:{}", parts[2], parts[4]).parse().unwrap()
}

const VOTES: u64 = 500;

/// Sends votes of 200 bytes one by one and returns what each cost on the wire and by the counters.
async fn votes(a: &Node, b: &mut Node, relay: &Relay) -> (u64, u64) {
    let before = (relay.total(), total(a));
    for n in 0..VOTES {
        a.control.send(session(), b.key(), vec![n as u8; 200]).unwrap();
        b.message().await;
    }
    ((relay.total() - before.0) / VOTES, (total(a) - before.1) / VOTES)
}

/// The same with a request and an empty reply for each: a stream per message.
async fn requests(a: &Node, b: &mut Node, relay: &Relay) -> (u64, u64) {
    let before = (relay.total(), total(a));
    for n in 0..VOTES {
        let asked = a.control.request(session(), b.key(), vec![n as u8; 200]);
        let answer = async {
            b.request().await.3.send(Vec::new());
        };
        assert_eq!(tokio::join!(asked, answer).0, Ok(Vec::new()));
    }
    ((relay.total() - before.0) / VOTES, (total(a) - before.1) / VOTES)
}

#[tokio::test]
async fn a_vote_costs_little_and_the_counters_match_what_crossed_the_wire() {
    let (mut a, mut b) = (Node::start(1).await, Node::start(2).await);
    let relay = Relay::before(quic_socket(&b)).await;
    connect(&mut a, &mut b, relay.address.clone()).await;
    for node in [&mut a, &mut b] {
        node.next(|event| matches!(event, ControlEvent::Identified { .. }).then_some(())).await;
    }
    let handshake = (relay.total(), total(&a));
    let vote = votes(&a, &mut b, &relay).await;
    let request = requests(&a, &mut b, &relay).await;
    println!("wire, counted: handshake {handshake:?}, vote {vote:?}, request {request:?}");
    assert!(vote.0 <= 400, "a vote costs {} bytes", vote.0);
    assert!(request.0 > vote.0 * 3 / 2, "a stream per message costs {} bytes only", request.0);
    for (wire, counted) in [vote, request] {
        assert!(counted * 5 >= wire * 4 && counted * 4 <= wire * 5, "{counted} counted, {wire} on the wire");
    }
    // On a busy machine the first packets of a handshake are sent twice.
    let (wire, counted) = handshake;
    assert!(counted * 2 >= wire && counted <= wire * 2, "{counted} counted, {wire} on the wire");
}

#[tokio::test]
async fn both_ends_count_the_same_and_nothing_is_counted_twice() {
    for transport in [Node::quic, Node::tcp] {
        let (mut a, mut b) = (Node::start(1).await, Node::start(2).await);
        assert_eq!(a.control.traffic(), Traffic::default());
        let address = transport(&b);
        connect(&mut a, &mut b, address).await;
        let before = (a.control.traffic(), b.control.traffic());
        for _ in 0..100 {
            a.control.send(session(), b.key(), vec![0; 10_000]).unwrap();
        }
        for _ in 0..100 {
            b.message().await;
        }
        let sent = a.control.traffic().sent - before.0.sent;
        let received = b.control.traffic().received - before.1.received;
        for bytes in [sent, received] {
            assert!((1_000_000..1_100_000).contains(&bytes), "{bytes}");
        }
    }
}

/// The messages of four peers in a slot: announcements, a proposal, two rounds of votes to all, and the
/// certified block as gossip.
async fn slot(nodes: &mut [Node], ordinal: u8) {
    let keys: Vec<PeerKey> = nodes.iter().map(Node::key).collect();
    let statements = [350, 200, 200];
    for node in nodes.iter() {
        for to in keys.iter().filter(|key| **key != node.key()) {
            for bytes in statements {
                node.control.send(session(), *to, vec![ordinal; bytes]).unwrap();
            }
            if node.key() == keys[0] {
                node.control.send(session(), *to, vec![ordinal; 1500]).unwrap();
            }
        }
    }
    for (at, node) in nodes.iter_mut().enumerate() {
        for _ in 0..statements.len() * (keys.len() - 1) + usize::from(at > 0) {
            node.message().await;
        }
    }
    nodes[0].control.publish(session(), vec![ordinal; 1600]);
    // Reported at once, the dearest case: a block checked for longer than a round trip is passed on
    // only to neighbours that have not said that they hold it.
    for node in &mut nodes[1..] {
        let (_, id, _) = node.gossip().await;
        node.control.report(id, Verdict::Accept);
    }
}

#[tokio::test]
async fn the_chatter_of_a_slot_is_small() {
    const SLOTS: u8 = 20;
    let mut nodes = mesh(4).await;
    let sent = |nodes: &[Node]| nodes.iter().map(|node| node.control.traffic().sent).sum::<u64>();
    let before = sent(&nodes);
    for ordinal in 0..SLOTS {
        slot(&mut nodes, ordinal).await;
    }
    let bytes = (sent(&nodes) - before) / u64::from(SLOTS);
    println!("{bytes} bytes per slot of four peers");
    assert!(bytes < 50_000, "{bytes}");
}
