//! Opens a node's sockets, and chooses the port that its folder keeps.
//!
//! Only binding a port shows that it is free: after a mere probe, another program could take it.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use libp2p::Multiaddr;
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::sync::mpsc;

use super::data_ports::DataPorts;
use super::listen::{self, Listen};
use crate::session::node::error::NodeError;
use crate::store::Folder;
use driftless_network::blobs::BindError;
use driftless_network::control::{Control, ControlConfig, ControlError, ControlEvent, Proxy, both};

/// Ports are chosen from this range. It lies below the ephemeral ports, so a port that is free at the first start is
/// most likely free at the next.
pub(super) const PORTS: Range<u16> = 20_000..32_000;
/// How many random ports are tried before the system chooses one.
const TRIES: usize = 64;
/// QUIC holds a socket while its connections drain. A port that is in use for longer after a shutdown is another program's.
const DRAINING: Duration = Duration::from_secs(60);

/// The port that this process chose, and when it was last opened or closed. Its invitations contain it, so it outlasts pauses.
#[derive(Default)]
pub(crate) struct ChosenPort(Mutex<Option<(u16, Instant)>>);

impl ChosenPort {
    /// Records that the node has been shut down.
    pub(crate) fn closed(&self) {
        self.lock().iter_mut().for_each(|(_, at)| *at = Instant::now());
    }

    fn lock(&self) -> MutexGuard<'_, Option<(u16, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The running control plane and the ports of the data planes.
pub(crate) struct Sockets {
    pub control: Control,
    pub events: mpsc::Receiver<ControlEvent>,
    pub data_ports: DataPorts,
}

impl Sockets {
    /// Binds both planes; `config.listen` is replaced. Call it under the folder's lock.
    pub(crate) async fn open(
        listen: Listen,
        chosen: &ChosenPort,
        folder: &Folder,
        config: &ControlConfig,
    ) -> Result<Sockets, NodeError> {
        match listen {
            Listen::At { control, data } => Sockets::at(control, data, config).await,
            Listen::Kept(ip) => {
                let random = std::iter::repeat_with(random_port).take(TRIES).flatten().collect();
                Sockets::on_kept_port(ip, random, chosen, folder, config).await
            }
        }
    }

    /// The sockets of a node that uses a proxy: none for UDP, and for TCP only those that the user named.
    pub(crate) async fn behind(
        proxy: Proxy,
        listen: Listen,
        config: ControlConfig,
    ) -> Result<Sockets, NodeError> {
        let mut listen = match listen {
            Listen::At { control, data } => listen::to_bind(control, data).0,
            Listen::Kept(_) => Vec::new(),
        };
        listen.retain(listen::is_tcp);
        let (control, events) =
            Control::start(ControlConfig { listen, proxy: Some(proxy), ..config }).await?;
        Ok(Sockets { control, events, data_ports: DataPorts::none() })
    }

    /// Binds the port from before a pause, else the folder's, else the first of `others` that is free. A folder without a port
    /// keeps that one. It fails while the node's own sockets may still hold the port, and the caller tries again.
    async fn on_kept_port(
        ip: IpAddr,
        others: Vec<u16>,
        chosen: &ChosenPort,
        folder: &Folder,
        config: &ControlConfig,
    ) -> Result<Sockets, NodeError> {
        let (kept, before) = (folder.port()?, *chosen.lock());
        let is_draining = before.is_some_and(|(_, closed)| closed.elapsed() < DRAINING);
        let ports = before.map(|(port, _)| port).into_iter().chain(kept).chain(others);
        let at = |port| SocketAddr::new(ip, port);
        // The data plane needs the next port.
        for port in ports.filter(|port| (1..u16::MAX).contains(port)) {
            let sockets = match Sockets::at(both(at(port)), at(port + 1), config).await {
                Err(NodeError::Control(ControlError::PortInUse { address })) if is_draining => {
                    let reason = "the connections from before the pause may still be closing";
                    return Err(ControlError::Listen {
                        address,
                        source: io::Error::new(ErrorKind::AddrInUse, reason),
                    }
                    .into());
                }
                Err(error) if is_about_the_port(&error) && !is_draining => continue,
                opened => opened?,
            };
            match kept {
                None => folder.keep_port(port)?,
                Some(kept) if kept == port => {}
                Some(kept) => tracing::warn!(
                    "port {kept} is in use, so this run listens on {port}; invitations that contain port \
                     {kept} will not work until it is free and the node is restarted"
                ),
            }
            *chosen.lock() = Some((port, Instant::now()));
            return Ok(sockets);
        }
        Sockets::at(both(at(0)), at(0), config).await
    }

    async fn at(
        control: Vec<Multiaddr>,
        data: SocketAddr,
        config: &ControlConfig,
    ) -> Result<Sockets, NodeError> {
        let (listen, data) = listen::to_bind(control, data);
        let (control, events) = Control::start(ControlConfig { listen, ..config.clone() }).await?;
        match DataPorts::reserve(data) {
            Ok(data_ports) => Ok(Sockets { control, events, data_ports }),
            Err(error) => {
                control.shutdown().await;
                Err(error.into())
            }
        }
    }
}

/// Whether another port may work. An error that passed through libp2p's transports has the kind `Other`.
fn is_about_the_port(error: &NodeError) -> bool {
    match error {
        NodeError::Control(ControlError::PortInUse { .. }) => true,
        NodeError::Control(ControlError::Listen { source, .. })
        | NodeError::Data(BindError::Listen { source, .. }) => {
            matches!(source.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied | ErrorKind::Other)
        }
        _ => false,
    }
}

fn random_port() -> Option<u16> {
    let mut bytes = [0; 2];
    SysRng.try_fill_bytes(&mut bytes).ok()?;
    Some(PORTS.start + u16::from_le_bytes(bytes) % (PORTS.end - PORTS.start))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, UdpSocket};

    use super::*;

    const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn config() -> ControlConfig {
        ControlConfig::loopback([1; 32])
    }

    async fn open(chosen: &ChosenPort, folder: &Folder) -> Result<Sockets, NodeError> {
        Sockets::open(Listen::Kept(LOOPBACK), chosen, folder, &config()).await
    }

    /// Closes the sockets and returns the control plane's port.
    async fn close(sockets: Sockets) -> u16 {
        let port = sockets.data_ports.take().unwrap().address().port() - 1;
        let listening = sockets.control.listen_addresses();
        assert!(both((LOOPBACK, port).into()).iter().all(|address| listening.contains(address)));
        sockets.control.shutdown().await;
        port
    }

    #[tokio::test]
    async fn a_folder_keeps_its_port_and_uses_another_while_that_is_taken() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        let port = async || close(open(&ChosenPort::default(), &folder).await.unwrap()).await;
        let kept = port().await;
        assert_eq!(port().await, kept);
        let taken = UdpSocket::bind((LOOPBACK, kept + 1)).unwrap();
        assert_ne!(port().await, kept);
        drop(taken);
        assert_eq!(port().await, kept, "it is free again");
    }

    /// After a short pause, a node took its own draining sockets for another program's, and moved to another port.
    #[tokio::test]
    async fn after_a_pause_a_node_waits_for_its_port_but_not_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, chosen) = (Folder::create(dir.path()).unwrap(), ChosenPort::default());
        let port = close(open(&chosen, &folder).await.unwrap()).await;
        for held in [port, port + 1] {
            let draining = UdpSocket::bind((LOOPBACK, held)).unwrap();
            chosen.closed();
            assert!(open(&chosen, &folder).await.is_err());
            drop(draining);
            assert_eq!(close(open(&chosen, &folder).await.unwrap()).await, port);
        }
        let _taken = UdpSocket::bind((LOOPBACK, port)).unwrap();
        *chosen.lock() = Some((port, Instant::now() - DRAINING));
        assert_ne!(close(open(&chosen, &folder).await.unwrap()).await, port);
    }

    #[tokio::test]
    async fn a_port_is_passed_over_if_any_of_its_three_sockets_is_taken() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        let [quic, data] = [(); 2].map(|()| UdpSocket::bind((LOOPBACK, 0)).unwrap());
        let tcp = TcpListener::bind((LOOPBACK, 0)).unwrap();
        let [quic_port, data_port] = [&quic, &data].map(|socket| socket.local_addr().unwrap().port());
        let taken = [quic_port, tcp.local_addr().unwrap().port(), data_port - 1];
        let ports = taken.into_iter().chain(std::iter::repeat_with(random_port).take(TRIES).flatten());
        let sockets =
            Sockets::on_kept_port(LOOPBACK, ports.collect(), &ChosenPort::default(), &folder, &config())
                .await
                .unwrap();
        let port = close(sockets).await;
        assert!(!taken.contains(&port), "{port}");
        assert_eq!(folder.port().unwrap(), Some(port));
    }

    #[tokio::test]
    async fn a_damaged_port_file_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        std::fs::write(dir.path().join("port"), "70000").unwrap();
        let opened = open(&ChosenPort::default(), &folder).await;
        let error = opened.map(drop).unwrap_err().to_string();
        assert!(error.contains("port") && error.contains("70000"), "{error}");
    }
}
