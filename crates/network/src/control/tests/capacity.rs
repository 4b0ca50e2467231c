//! Tests that non-members cannot use the members' capacity, and that one address cannot use all of the
//! non-members'.

use std::sync::Arc;

use tokio::net::TcpSocket;

use super::*;

/// A node that comes from another address than the others.
async fn from_elsewhere(seed: u8) -> Node {
    let mut config = config(seed);
    config.listen = vec!["/ip4/127.0.0.2/udp/0/quic-v1".parse().unwrap()];
    Node::with(config).await
}

fn knowing(seed: u8, member: PeerKey, limits: impl FnOnce(&mut Limits)) -> impl Future<Output = Node> {
    let mut config = config(seed);
    limits(&mut config.limits);
    async move {
        let node = Node::with(config).await;
        node.control.recognise(session(), Arc::new(move |peer| *peer == member));
        node
    }
}

/// Dials, and waits until that came to nothing.
async fn fail_to_connect(from: &mut Node, to: &Node) {
    from.control.dial(to.quic(), Some(to.key()));
    from.next(|event| match event {
        ControlEvent::DialFailed { .. } | ControlEvent::Disconnected { .. } => Some(()),
        _ => None,
    })
    .await;
}

#[tokio::test]
async fn silent_connections_from_one_address_lock_no_other_peer_out() {
    let (mut a, mut b) = (Node::start(1).await, Node::start(2).await);
    let address = super::chaos::socket_of(&b.tcp()).parse().unwrap();
    let mut silent = Vec::new();
    for _ in 0..Limits::default().pending_incoming + 10 {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        silent.push(socket.connect(address).await.unwrap());
    }
    a.control.dial(b.tcp(), Some(b.key()));
    let connected = a.next(|event| match event {
        ControlEvent::Connected { .. } => Some(None),
        ControlEvent::DialFailed { reason, .. } => Some(Some(reason.to_string())),
        _ => None,
    });
    assert_eq!(connected.await, None);
    b.connected(a.key()).await;
}

/// Dials leave from the port that a peer listens on, if they can.
#[tokio::test]
async fn another_program_may_have_the_port_at_another_address() {
    let (mut a, mut b) = (Node::start(1).await, Node::start(2).await);
    let port = super::chaos::socket_of(&a.tcp()).rsplit_once(':').unwrap().1.to_owned();
    let _other = std::net::TcpListener::bind(format!("127.0.0.2:{port}")).unwrap();
    let address = b.tcp();
    connect(&mut a, &mut b, address).await;
}

#[tokio::test]
async fn non_members_of_one_address_leave_capacity_to_members_and_to_others() {
    let mut member = Node::start(1).await;
    let mut b = knowing(2, member.key(), |limits| limits.established_incoming = 8).await;
    let (mut first, mut second) = (Node::start(3).await, Node::start(4).await);
    let mut other = from_elsewhere(5).await;
    let address = b.quic();
    connect(&mut first, &mut b, address.clone()).await;
    fail_to_connect(&mut second, &b).await;
    connect(&mut other, &mut b, address.clone()).await;
    connect(&mut member, &mut b, address).await;
    // A peer that became a member frees its permit for the next non-member.
    let members = [member.key(), first.key()];
    b.control.recognise(session(), Arc::new(move |peer| members.contains(peer)));
    let address = b.quic();
    connect(&mut second, &mut b, address).await;
}

#[tokio::test]
async fn requests_of_non_members_queue_without_delaying_members() {
    let (mut member, mut first, mut second) =
        (Node::start(1).await, Node::start(3).await, Node::start(4).await);
    let mut b = knowing(2, member.key(), |limits| limits.serving = 1).await;
    for node in [&mut member, &mut first, &mut second] {
        let address = b.quic();
        connect(node, &mut b, address).await;
    }
    let asked = ask(&first, &b, b"first");
    let held = b.request().await;
    let waiting = ask(&second, &b, b"second");
    for _ in 0..2 {
        let asked = ask(&member, &b, b"member");
        let (_, from, _, reply) = b.request().await;
        assert_eq!(from, member.key());
        assert!(reply.send(Vec::new()));
        assert_eq!(asked.await.unwrap(), Ok(Vec::new()));
    }
    drop(held);
    assert_eq!(asked.await.unwrap(), Err(RequestError::Declined));
    assert!(b.request().await.3.send(b"yes".to_vec()));
    assert_eq!(waiting.await.unwrap(), Ok(b"yes".to_vec()));
}
