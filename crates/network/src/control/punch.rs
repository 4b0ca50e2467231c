//! Keeps a home's IPv6 firewall open for the temporary addresses of connected peers.
//!
//! A firewall lets a packet in only from an address that its host has recently sent to. A machine sends from its newest address, so
//! a connection that it has dialled ends with the next one. The other peer then dials the former address, but from its own newest
//! one, which this machine may never have sent to. So each peer regularly sends one packet to the other's further addresses.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::core::Endpoint;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::{self, PeerCondition};
use libp2p::{Multiaddr, PeerId, Transport, quic};

use super::reach::{Reach, is_relayed};

/// libp2p's hole punching sends its first packet at once, and the next after at least 10 ms.
const ONE_PACKET: Duration = Duration::from_millis(5);

type Inner = quic::tokio::Transport;

/// The other QUIC addresses that a peer listens on in the IPv6 subnet of its `connected` one.
pub fn siblings(connected: &Multiaddr, listen: &[Multiaddr]) -> Vec<Multiaddr> {
    let bits = |address: &Multiaddr| match address.iter().next() {
        Some(Protocol::Ip6(ip)) if Reach::of(address) == Reach::World && !is_relayed(address) => {
            Some(ip.to_bits())
        }
        _ => None,
    };
    let is_sibling = |address: &&Multiaddr| {
        let pair = bits(connected).zip(bits(address));
        pair.is_some_and(|(one, other)| one != other && one >> 64 == other >> 64)
            && address.iter().any(|part| part == Protocol::QuicV1)
    };
    listen.iter().filter(is_sibling).cloned().collect()
}

/// A dial that sends one packet to each of these addresses, and then fails.
pub(crate) fn punch(peer: PeerId, addresses: Vec<Multiaddr>) -> dial_opts::DialOpts {
    let options = dial_opts::DialOpts::peer_id(peer).condition(PeerCondition::Always).addresses(addresses);
    options.override_role().allocate_new_port().build()
}

/// QUIC, whose hole punching ends after its first packet.
pub(crate) struct Quic(pub Inner);

impl Transport for Quic {
    type Output = <Inner as Transport>::Output;
    type Error = quic::Error;
    type ListenerUpgrade = <Inner as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, Result<Self::Output, quic::Error>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<quic::Error>> {
        self.0.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.0.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<quic::Error>> {
        let dial = self.0.dial(address, options)?;
        if (options.role, options.port_use) != (Endpoint::Listener, PortUse::New) {
            return Ok(dial);
        }
        Ok(async {
            tokio::time::timeout(ONE_PACKET, dial).await.unwrap_or(Err(quic::Error::HandshakeTimedOut))
        }
        .boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, quic::Error>> {
        Pin::new(&mut self.0).poll(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_quic_addresses_in_the_connections_subnet_get_packets() {
        let quic = |ip: &str| format!("/ip6/{ip}/udp/7/quic-v1").parse::<Multiaddr>().unwrap();
        let mut listen = ["2a00:1::1", "2a00:1::2", "2a00:1:0:1::2", "fd00::2", "fd00::3"].map(quic).to_vec();
        listen.push("/ip6/2a00:1::2/tcp/7".parse().unwrap());
        listen.push(quic("2a00:1::3").with(Protocol::P2pCircuit));
        assert_eq!(siblings(&quic("2a00:1::1"), &listen), [quic("2a00:1::2")]);
        for other in [quic("fd00::2"), "/ip4/5.1.1.1/udp/7/quic-v1".parse().unwrap()] {
            assert_eq!(siblings(&other, &listen), []);
        }
    }
}
