//! Parses addresses from the command line: a port, IP:PORT, a host name or a multiaddress.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

use crate::daemon::settings::ConfigError;
use driftless_network::control::both;
use driftless_network::directory::PORT;
use driftless_runtime::session::node::{EVERYWHERE, Listen};
use driftless_runtime::store::{Folder, StoreError};

pub(crate) fn listen_addresses(texts: &[String]) -> Result<Listen, ConfigError> {
    if texts.is_empty() {
        return Ok(EVERYWHERE);
    }
    let mut control = Vec::new();
    let mut data = None;
    for text in texts {
        let (addresses, socket) = addresses(text, "listen on")?;
        control.extend(addresses);
        data = data.or(socket);
    }
    let data = data.unwrap_or(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
    // The control plane has the port itself, for QUIC and for TCP.
    let next = if data.port() == 0 { Some(0) } else { data.port().checked_add(1) };
    let port = next.ok_or_else(|| ConfigError::Address { text: data.to_string(), purpose: "listen on" })?;
    Ok(Listen::At { control, data: SocketAddr::new(data.ip(), port) })
}

/// The address of the control plane of a node with this data folder, unless its port is still to be chosen.
pub(crate) fn control_address(folder: &Folder, listen: &Listen) -> Result<Option<SocketAddr>, StoreError> {
    Ok(match listen {
        Listen::Kept(ip) => folder.port()?.map(|port| SocketAddr::new(*ip, port)),
        Listen::At { data, .. } => data.port().checked_sub(1).map(|port| SocketAddr::new(data.ip(), port)),
    })
}

/// Parses a text into multiaddresses and the corresponding socket address.
pub(crate) fn addresses(
    text: &str,
    purpose: &'static str,
) -> Result<(Vec<Multiaddr>, Option<SocketAddr>), ConfigError> {
    let wrong = || ConfigError::Address { text: text.to_owned(), purpose };
    if text.starts_with('/') {
        let address: Multiaddr = text.parse().map_err(|_| wrong())?;
        let socket = socket_of(&address);
        return Ok((vec![address], socket));
    }
    let socket = match text.parse::<u16>() {
        Ok(port) if purpose == "listen on" => SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
        _ => text.parse().map_err(|_| wrong())?,
    };
    Ok((both(socket), Some(socket)))
}

/// Parses the address of a bootstrap node, given by host name or IP address.
pub(crate) fn seed_address(text: &str) -> Result<Vec<Multiaddr>, ConfigError> {
    if text.starts_with('/') || text.parse::<SocketAddr>().is_ok() {
        return Ok(addresses(text, "use as a bootstrap node")?.0);
    }
    let wrong = || ConfigError::Address { text: text.to_owned(), purpose: "use as a bootstrap node" };
    if text.parse::<u16>().is_ok() {
        return Err(wrong());
    }
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(both(SocketAddr::new(ip, PORT)));
    }
    let (host, port) = text.split_once(':').map_or((text, Ok(PORT)), |(host, port)| (host, port.parse()));
    let port = port.map_err(|_| wrong())?;
    let is_name =
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'));
    let host = is_name.then(|| Multiaddr::from(Protocol::Dns(host.into()))).ok_or_else(wrong)?;
    Ok(vec![host.clone().with(Protocol::Udp(port)).with(Protocol::QuicV1), host.with(Protocol::Tcp(port))])
}

fn socket_of(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    let ip = match parts.next()? {
        Protocol::Ip4(ip) => IpAddr::V4(ip),
        Protocol::Ip6(ip) => IpAddr::V6(ip),
        _ => return None,
    };
    match parts.next()? {
        Protocol::Tcp(port) | Protocol::Udp(port) => Some(SocketAddr::new(ip, port)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listen(texts: &[&str]) -> Result<(Vec<String>, String), String> {
        let texts: Vec<String> = texts.iter().map(|text| (*text).to_string()).collect();
        let listen = listen_addresses(&texts).map_err(|error| error.to_string())?;
        let Listen::At { control, data } = listen else { panic!("{listen:?}") };
        Ok((control.iter().map(Multiaddr::to_string).collect(), data.to_string()))
    }

    #[test]
    fn ports_sockets_and_multiaddresses_are_read() {
        let both = |ip: &str, port: u16| {
            vec![format!("/ip4/{ip}/udp/{port}/quic-v1"), format!("/ip4/{ip}/tcp/{port}")]
        };
        assert_eq!(listen_addresses(&[]).unwrap(), EVERYWHERE);
        assert_eq!(listen(&["4001"]), Ok((both("0.0.0.0", 4001), "0.0.0.0:4002".into())));
        assert_eq!(listen(&["127.0.0.1:0"]), Ok((both("127.0.0.1", 0), "127.0.0.1:0".into())));
        let one = "/ip4/127.0.0.1/tcp/7";
        assert_eq!(listen(&[one]), Ok((vec![one.into()], "127.0.0.1:8".into())));
        for wrong in ["70000", "65535", "host:1", "/ip4/1.2.3.4.5/tcp/1", "", "1.2.3.4"] {
            let error = listen(&[wrong]).unwrap_err();
            assert!(error.contains("IP:PORT") && error.contains(wrong), "{error}");
        }
        assert!(addresses("4001", "advertise").is_err(), "a port without a host cannot be dialled");
    }

    #[test]
    fn bootstrap_nodes_are_given_by_name_or_ip_address() {
        let read = |text: &str| -> Vec<String> {
            seed_address(text).unwrap().iter().map(Multiaddr::to_string).collect()
        };
        assert_eq!(
            read("boot.example.org:4001"),
            ["/dns/boot.example.org/udp/4001/quic-v1", "/dns/boot.example.org/tcp/4001"]
        );
        assert_eq!(read("[2a00::1]:7"), ["/ip6/2a00::1/udp/7/quic-v1", "/ip6/2a00::1/tcp/7"]);
        assert_eq!(read("/ip4/5.1.1.1/tcp/7"), ["/ip4/5.1.1.1/tcp/7"]);
        assert_eq!(read("boot.example.org"), read("boot.example.org:4001"));
        assert_eq!(read("5.1.1.1"), read("5.1.1.1:4001"));
        for wrong in ["", "4001", ":4001", "a b:1", "host:port"] {
            let error = seed_address(wrong).unwrap_err().to_string();
            assert!(error.contains(wrong) && error.contains("bootstrap node"), "{error}");
        }
    }
}
