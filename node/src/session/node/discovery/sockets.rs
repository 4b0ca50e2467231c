//! Opens a node's sockets, and chooses the port that its folder keeps.
//!
//! Only binding a port shows that it is free: after a mere probe, another program could take it.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;

use libp2p::Multiaddr;
use rand::TryRng;
use rand::rngs::SysRng;
use tokio::sync::mpsc;

use super::data_ports::DataPorts;
use super::listen::{self, Listen};
use crate::blobs::BindError;
use crate::control::{Control, ControlConfig, ControlError, ControlEvent, Proxy, both};
use crate::session::node::error::NodeError;
use crate::store::Folder;

/// Ports are chosen from this range. It lies below the ephemeral ports, so a port that is free at the first start is
/// most likely free at the next.
const PORTS: Range<u16> = 20_000..32_000;
/// How many random ports are tried before the system chooses one.
const TRIES: usize = 64;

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
        folder: &Folder,
        config: &ControlConfig,
    ) -> Result<Sockets, NodeError> {
        match listen {
            Listen::At { control, data } => Sockets::at(control, data, config).await,
            Listen::Kept(ip) => {
                let random = std::iter::repeat_with(random_port).take(TRIES).flatten().collect();
                Sockets::on_kept_port(ip, random, folder, config).await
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
            Control::start_behind(ControlConfig { listen, ..config }, Some(proxy)).await?;
        Ok(Sockets { control, events, data_ports: DataPorts::none() })
    }

    /// Binds the folder's port, else the first of `others` that is free. A folder without a port keeps that one.
    async fn on_kept_port(
        ip: IpAddr,
        others: Vec<u16>,
        folder: &Folder,
        config: &ControlConfig,
    ) -> Result<Sockets, NodeError> {
        let kept = folder.port()?;
        let at = |port| SocketAddr::new(ip, port);
        // The data plane needs the next port.
        for port in kept.into_iter().chain(others).filter(|port| (1..u16::MAX).contains(port)) {
            let sockets = match Sockets::at(both(at(port)), at(port + 1), config).await {
                Err(error) if is_about_the_port(&error) => continue,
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
        let port =
            async || close(Sockets::open(Listen::Kept(LOOPBACK), &folder, &config()).await.unwrap()).await;
        let kept = port().await;
        assert_eq!(port().await, kept);
        let taken = UdpSocket::bind((LOOPBACK, kept + 1)).unwrap();
        assert_ne!(port().await, kept);
        drop(taken);
        assert_eq!(port().await, kept, "it is free again");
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
        let sockets = Sockets::on_kept_port(LOOPBACK, ports.collect(), &folder, &config()).await.unwrap();
        let port = close(sockets).await;
        assert!(!taken.contains(&port), "{port}");
        assert_eq!(folder.port().unwrap(), Some(port));
    }

    #[tokio::test]
    async fn a_damaged_port_file_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        std::fs::write(dir.path().join("port"), "70000").unwrap();
        let opened = Sockets::open(Listen::Kept(LOOPBACK), &folder, &config()).await;
        let error = opened.map(drop).unwrap_err().to_string();
        assert!(error.contains("port") && error.contains("70000"), "{error}");
    }
}
