//! TCP that is dialled from the port that this peer listens on, unless another program has it at some other address of the machine.
//! With a proxy, every connection is made through it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, TransportError, TransportEvent};
use libp2p::{Multiaddr, Transport, tcp};

use super::proxy::{Proxy, target_of};

type Inner = tcp::tokio::Transport;

/// The transport.
pub(crate) struct Tcp(pub Inner, pub Option<Proxy>);

impl Transport for Tcp {
    type Output = <Inner as Transport>::Output;
    type Error = io::Error;
    type ListenerUpgrade = <Inner as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, Result<Self::Output, io::Error>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.0.listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.0.remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        if let Some(proxy) = self.1.clone() {
            let target = target_of(&address).ok_or(TransportError::MultiaddrNotSupported(address))?;
            return Ok(async move { proxy.connect(&target).await.map(tcp::tokio::TcpStream) }.boxed());
        }
        let from_own = self.0.dial(address.clone(), options)?;
        // Nothing is bound or sent before it is awaited.
        let from_any = self.0.dial(address, DialOpts { port_use: PortUse::New, ..options })?;
        Ok(async move {
            match from_own.await {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => from_any.await,
                done => done,
            }
        }
        .boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut self.0).poll(context)
    }
}
