//! Resolves host names with the system's resolver at every dial.
//!
//! libp2p's own resolver reads its servers once, at the start, and knows neither `.local` nor the system's other sources
//! of names. It remains below this transport for `/dnsaddr`, whose TXT records the system does not look up.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, select_ok};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId, Transport};

/// IP addresses of one name that are tried.
const ADDRESSES: usize = 8;
/// The next one is tried after this long without an answer (RFC 8305).
const STAGGER: Duration = Duration::from_millis(250);

type Connection = (PeerId, StreamMuxerBox);
type Inner = Boxed<Connection>;

/// The transport.
#[derive(Clone)]
pub(crate) struct SystemNames(Arc<Mutex<Inner>>);

impl SystemNames {
    pub(crate) fn new(inner: Inner) -> SystemNames {
        SystemNames(Arc::new(Mutex::new(inner)))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn dial_name(self, name: String, address: Multiaddr, options: DialOpts) -> io::Result<Connection> {
        let unresolved = |reason: &dyn ToString| {
            io::Error::other(format!("cannot resolve {name:?}: {}", reason.to_string()))
        };
        let found = tokio::net::lookup_host((name.as_str(), 0)).await.map_err(|error| unresolved(&error))?;
        let resolved = found.filter_map(|socket| at(&address, socket.ip())).take(ADDRESSES);
        let mut dials = Vec::new();
        for (turn, address) in (0..).zip(resolved) {
            dials.push(self.clone().dial_after(STAGGER * turn, address, options).boxed());
        }
        if dials.is_empty() {
            return Err(unresolved(&"it has no address of this IP version"));
        }
        Ok(select_ok(dials).await?.0)
    }

    async fn dial_after(
        self,
        delay: Duration,
        address: Multiaddr,
        options: DialOpts,
    ) -> io::Result<Connection> {
        tokio::time::sleep(delay).await;
        let dial = self.inner().dial(address, options).map_err(io::Error::other)?;
        dial.await
    }
}

/// `address` with `ip` in place of its name, unless it asks for the other IP version.
fn at(address: &Multiaddr, ip: IpAddr) -> Option<Multiaddr> {
    address.replace(0, |name| match (name, ip) {
        (Protocol::Dns4(_), IpAddr::V6(_)) | (Protocol::Dns6(_), IpAddr::V4(_)) => None,
        _ => Some(ip.into()),
    })
}

impl Transport for SystemNames {
    type Output = Connection;
    type Error = io::Error;
    type ListenerUpgrade = <Inner as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<Connection>>;

    fn listen_on(&mut self, id: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        self.inner().listen_on(id, address)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner().remove_listener(id)
    }

    fn dial(
        &mut self,
        address: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        let name = match address.iter().next() {
            Some(Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => {
                Some(name.into_owned())
            }
            _ => None,
        };
        match name {
            Some(name) => Ok(self.clone().dial_name(name, address, options).boxed()),
            None => self.inner().dial(address, options),
        }
    }

    fn poll(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut *self.inner()).poll(context)
    }
}
