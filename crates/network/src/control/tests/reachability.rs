//! Host names, and public addresses that come and go.

use super::*;
use crate::control::is_relayed;

#[tokio::test]
async fn names_are_resolved_by_the_system() {
    for transport in ["/tcp/", "/quic-v1"] {
        let (mut a, mut b) = (Node::start(1).await, Node::start(2).await);
        // Only `getaddrinfo` knows this short form of the loopback address.
        let named = b.address(transport).to_string().replace("/ip4/127.0.0.1/", "/dns4/127.1/");
        connect(&mut a, &mut b, named.parse().unwrap()).await;
        a.control.dial("/dns6/127.1/tcp/1".parse().unwrap(), None);
        let failure = a.dial_failure().await.to_string();
        assert!(failure.contains("cannot resolve \"127.1\""), "{failure}");
    }
}

/// Connects `node` with a new relay and waits until it can be reached there.
async fn reserve(node: &mut Node, seed: u8) -> Node {
    let mut relay = Node::start(seed).await;
    relay.control.reached_at(relay.tcp());
    // Commands are carried out in order.
    relay.control.sessions().await;
    node.control.dial(relay.tcp(), None);
    relay.connected(node.key()).await;
    let id = peer_of(&relay.key());
    node.next(|event| match event {
        ControlEvent::ListenAddress { address } if is_relayed(&address) && relay_of(&address) == id => {
            Some(())
        }
        _ => None,
    })
    .await;
    relay
}

#[tokio::test]
async fn a_public_peer_keeps_one_relay_and_takes_more_when_its_address_is_withdrawn() {
    let mut node = Node::start(1).await;
    let forwarded: Multiaddr = "/ip4/127.0.0.9/tcp/9".parse().unwrap();
    node.control.reached_at(forwarded.clone());
    let _first = reserve(&mut node, 2).await;
    assert!(node.control.listen_addresses().contains(&forwarded));
    node.control.not_reached_at(forwarded.clone());
    let _second = reserve(&mut node, 3).await;
    assert!(!node.control.listen_addresses().contains(&forwarded));
}

/// The reservation ends with a duplicate connection, and an invitation of that moment had no public address.
#[tokio::test]
async fn a_relayed_address_stays_while_its_reservation_moves_to_a_better_connection() {
    let mut node = Node::start(1).await;
    let (relay, control) = (reserve(&mut node, 2).await, node.control.clone());
    control.dial(relay.address("/quic-v1"), None);
    let lost = async {
        let mut tick = tokio::time::interval(Duration::from_millis(1));
        while control.listen_addresses().iter().any(is_relayed) {
            tick.tick().await;
        }
    };
    tokio::select! {
        () = lost => panic!("the relayed address was withdrawn"),
        () = node.next(|event| matches!(event, ControlEvent::ListenAddress { .. }).then_some(())) => {}
    }
}
