//! Tests of starting, dialling, disconnecting and reconnecting.

use super::*;

#[tokio::test]
async fn a_port_in_use_is_named() {
    let first = Node::start(1).await;
    for taken in [first.quic(), first.tcp()] {
        let mut config = super::config(2);
        config.listen = vec![taken.clone()];
        let error = Control::start(config).await.map(drop).unwrap_err();
        assert!(matches!(&error, ControlError::PortInUse { address } if *address == taken), "{error}");
        assert!(error.to_string().contains(&taken.to_string()), "{error}");
    }
}

#[tokio::test]
async fn an_address_of_another_kind_is_named() {
    for bad in ["/dns4/example.org/tcp/1", "/ip4/127.0.0.1/udp/0", "/ip4/192.0.2.1/tcp/0"] {
        let mut config = super::config(1);
        config.listen = vec![bad.parse().unwrap()];
        let error = Control::start(config).await.map(drop).unwrap_err();
        assert!(matches!(error, ControlError::BadAddress { .. } | ControlError::Listen { .. }), "{error}");
        assert!(error.to_string().contains(bad), "{error}");
    }
}

#[tokio::test]
async fn another_peer_than_expected_is_refused() {
    let (mut a, b) = (Node::start(1).await, Node::start(2).await);
    let expected = Node::start(3).await.key();
    for address in [b.quic(), b.tcp()] {
        a.control.dial(address, Some(expected));
        let failure = a.dial_failure().await;
        assert!(matches!(failure, DialFailure::WrongPeer { found: Some(found), .. } if found == b.key()));
    }
    assert_eq!(a.control.connected(), []);
}

#[tokio::test]
async fn dials_that_lead_nowhere_say_so() {
    let mut a = Node::start(1).await;
    let own = a.tcp();
    a.control.dial(own, None);
    assert!(matches!(a.dial_failure().await, DialFailure::Own { .. }));
    let gone = Node::start(2).await;
    let address = gone.tcp();
    gone.control.shutdown().await;
    a.control.dial(address.clone(), None);
    let failure = a.dial_failure().await;
    assert!(matches!(&failure, DialFailure::Unreachable(text) if text.contains(&address.to_string())));
}

#[tokio::test]
async fn a_peer_is_introduced_with_its_addresses() {
    let (mut a, mut b) = (Node::start(1).await, Node::start(2).await);
    a.control.dial(b.tcp(), None);
    a.connected(b.key()).await;
    let introduction = |event| match event {
        ControlEvent::Identified { peer, listen, agent, .. } => Some((peer, listen, agent)),
        _ => None,
    };
    let (peer, mut listen, agent) = a.next(introduction).await;
    listen.sort();
    let mut expected = b.control.listen_addresses();
    expected.sort();
    assert_eq!((peer, listen), (b.key(), expected));
    assert!(agent.starts_with("driftless/"), "{agent}");
    assert_eq!(b.next(introduction).await.0, a.key());
}

#[tokio::test]
async fn quic_is_preferred_and_tcp_is_the_way_out() {
    let (mut a, mut b) = (Node::start(1).await, Node::start(2).await);
    a.control.keep(b.key(), vec![b.tcp(), b.quic()]);
    assert!(a.connected(b.key()).await.to_string().contains("quic-v1"));
    b.connected(a.key()).await;
    let mut config = super::config(3);
    config.listen.retain(|address| address.to_string().contains("tcp"));
    let mut c = Node::with(config).await;
    let unreachable = "/ip4/127.0.0.1/udp/1/quic-v1".parse().unwrap();
    a.control.keep(c.key(), vec![unreachable, c.tcp()]);
    assert!(a.connected(c.key()).await.to_string().contains("tcp"));
    c.connected(a.key()).await;
}

#[tokio::test]
async fn a_kept_peer_is_found_again_after_its_restart() {
    for transport in [Node::quic, Node::tcp] {
        let (mut a, mut b) = (Node::start(1).await, Node::start(2).await);
        let address = transport(&b);
        a.control.keep(b.key(), vec![address.clone()]);
        a.connected(b.key()).await;
        b.connected(a.key()).await;
        let key = b.key();
        b.control.shutdown().await;
        a.disconnected(key).await;
        let mut config = super::config(2);
        config.listen = vec![address];
        let mut b = Node::with(config).await;
        a.connected(b.key()).await;
        b.connected(a.key()).await;
        a.control.send(session(), b.key(), b"again".to_vec()).unwrap();
        assert_eq!(b.message().await.2, b"again");
    }
}

#[tokio::test]
async fn two_that_keep_each_other_lose_nothing_to_their_duplicates() {
    let configs = [1, 2].map(|seed| {
        let mut config = super::config(seed);
        config.limits.duplicate_grace = Duration::from_millis(300);
        config
    });
    let [first, second] = configs;
    let (mut a, mut b) = (Node::with(first).await, Node::with(second).await);
    a.control.dial(b.quic(), Some(b.key()));
    b.control.dial(a.quic(), Some(a.key()));
    a.control.dial(b.tcp(), None);
    b.control.dial(a.tcp(), None);
    a.connected(b.key()).await;
    b.connected(a.key()).await;
    // Each waits for the other's message before the next: the exchange outlasts the duplicates.
    for n in 0..1000u32 {
        a.control.send(session(), b.key(), n.to_le_bytes().to_vec()).unwrap();
        assert_eq!(b.message().await.2, n.to_le_bytes());
        b.control.send(session(), a.key(), n.to_le_bytes().to_vec()).unwrap();
        assert_eq!(a.message().await.2, n.to_le_bytes());
    }
}

/// The smaller key's connection is the one that stays, so a tunnel on the newer one would end with it.
#[tokio::test]
async fn a_tunnel_does_not_use_a_duplicate_that_is_about_to_be_closed() {
    let mut nodes = Vec::new();
    for mut config in [1, 2].map(config) {
        config.limits.duplicate_grace = NEVER;
        nodes.push(Node::with(config).await);
    }
    nodes.sort_by_key(Node::key);
    let [smaller, larger] = &mut nodes[..] else { unreachable!() };
    let is_identified = |event| matches!(event, ControlEvent::Identified { .. }).then_some(());
    let mut carriers = Vec::new();
    for (from, to) in [(smaller.control.clone(), larger.quic()), (larger.control.clone(), smaller.quic())] {
        from.dial(to, None);
        larger.next(is_identified).await;
        carriers.push(larger.control.switchboard().carrier(&smaller.key()).unwrap());
    }
    assert!(carriers[0].requests.same_channel(&carriers[1].requests));
}

#[tokio::test]
async fn what_was_queued_is_written_before_the_end() {
    let (mut a, mut b) = (Node::start(1).await, Node::start(2).await);
    let address = b.quic();
    connect(&mut a, &mut b, address).await;
    a.control.send(session(), b.key(), b"farewell".to_vec()).unwrap();
    a.control.clone().shutdown().await;
    assert_eq!(b.message().await.2, b"farewell");
    b.disconnected(a.key()).await;
    assert_eq!(a.control.send(session(), b.key(), vec![]), Err(SendError::NotConnected));
    assert!(!a.control.join_session(session()).await);
}

/// The first process of `b` stays up here and keeps answering, which a killed one could not.
#[tokio::test]
async fn a_peer_that_was_started_again_is_spoken_to_and_not_its_old_process() {
    let (mut a, mut old) = (Node::start(1).await, Node::start(2).await);
    meet(&mut a, &mut old).await;
    a.control.send(session(), old.key(), b"before".to_vec()).unwrap();
    assert_eq!(old.message().await.2, b"before");

    let mut new = Node::start(2).await;
    assert!(new.control.join_session(session()).await);
    new.control.dial(a.quic(), None);
    a.disconnected(old.key()).await;
    old.disconnected(a.key()).await;
    a.subscribed(new.key()).await;
    new.subscribed(a.key()).await;
    a.control.send(session(), new.key(), b"after".to_vec()).unwrap();
    assert_eq!(new.message().await.2, b"after");
    new.control.publish(session(), b"block 1".to_vec());
    assert_eq!(a.gossip().await.2, b"block 1");
    a.control.publish(session(), b"block 2".to_vec());
    assert_eq!(new.gossip().await.2, b"block 2");
}

/// A machine that wakes up, or has a new address, has lost connections that its peer still holds.
#[tokio::test]
async fn a_peer_that_has_lost_its_connection_first_learns_the_topics_again() {
    use tokio::net::{TcpListener, TcpStream};

    let mut patient = config(2);
    patient.limits.duplicate_grace = NEVER;
    let (mut a, mut b) = (Node::start(1).await, Node::with(patient).await);
    for node in [&a, &b] {
        node.control.join_session(session()).await;
    }
    let wire = TcpListener::bind("127.0.0.1:0").await.unwrap();
    a.control.dial(both(wire.local_addr().unwrap())[1].clone(), Some(b.key()));
    let mut near = wire.accept().await.unwrap().0;
    let mut far = TcpStream::connect(chaos::socket_of(&b.tcp())).await.unwrap();
    tokio::select! {
        () = a.subscribed(b.key()) => {}
        _ = tokio::io::copy_bidirectional(&mut near, &mut far) => panic!("the connection has ended"),
    }
    drop((near, wire));
    a.disconnected(b.key()).await;
    a.control.dial(b.quic(), None);
    let is_new = |event| matches!(event, ControlEvent::Identified { observed, .. } if observed.to_string().contains("quic"));
    b.next(|event| is_new(event).then_some(())).await;
    drop(far);
    a.subscribed(b.key()).await;
    b.control.publish(session(), b"news".to_vec());
    assert_eq!(a.gossip().await.2, b"news");
}
