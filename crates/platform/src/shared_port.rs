//! A second UDP socket on a port that a library of this process holds.

use std::net::{SocketAddr, UdpSocket};

/// A socket that sends from the IPv4 `port` of another one of this process. It receives only what comes from `peer`, and the
/// other one gets all the rest. Only Linux has this.
#[cfg(target_os = "linux")]
pub fn connect(port: u16, peer: SocketAddr) -> Option<UdpSocket> {
    use socket2::{Domain, Socket, Type};

    let (holder, address) = std::fs::read_dir("/proc/self/fd").ok()?.flatten().find_map(|entry| {
        let socket = socket_of(&entry.path()).filter(|socket| socket.r#type().ok() == Some(Type::DGRAM))?;
        let address = socket.local_addr().ok()?.as_socket_ipv4()?;
        (address.port() == port && socket.peer_addr().is_err()).then_some((socket, address))
    })?;
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None).ok()?;
    // Both must allow it, but only for the moment of binding, so that no other program can join them later.
    let allow = |is_allowed| [&holder, &socket].iter().try_for_each(|one| one.set_reuse_address(is_allowed));
    let bound = allow(true).and_then(|()| socket.bind(&address.into()));
    allow(false).and(bound).and_then(|()| socket.connect(&peer.into())).ok()?;
    Some(socket.into())
}

/// A copy of the descriptor behind a link in `/proc/self/fd`, if that is a socket.
#[cfg(target_os = "linux")]
fn socket_of(link: &std::path::Path) -> Option<socket2::Socket> {
    let is_socket = std::fs::read_link(link).ok()?.to_str()?.starts_with("socket:");
    let number = link.file_name()?.to_str()?.parse().ok().filter(|_| is_socket)?;
    // SAFETY: the call touches no memory, and fails if the descriptor has been closed since.
    let copy = unsafe { libc::fcntl(number, libc::F_DUPFD_CLOEXEC, 0) };
    // SAFETY: the copy is open, and nothing else owns it.
    (copy >= 0).then(|| unsafe { std::os::fd::FromRawFd::from_raw_fd(copy) })
}

/// Other systems have no such socket.
#[cfg(not(target_os = "linux"))]
pub fn connect(_port: u16, _peer: SocketAddr) -> Option<UdpSocket> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_second_socket_gets_only_its_peers_packets_and_the_port_stays_taken() {
        let [holder, peer, other] = [(); 3].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        let address = holder.local_addr().unwrap();
        let second = connect(address.port(), peer.local_addr().unwrap()).unwrap();
        let received = |socket: &UdpSocket| {
            let mut byte = [0];
            (socket.recv_from(&mut byte).unwrap().1, byte[0])
        };
        second.send(&[1]).unwrap();
        assert_eq!(received(&peer), (address, 1));
        other.send_to(&[2], address).unwrap();
        peer.send_to(&[3], address).unwrap();
        assert_eq!([received(&holder).1, received(&second).1], [2, 3]);
        let third = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::DGRAM, None).unwrap();
        third.set_reuse_address(true).unwrap();
        assert!(third.bind(&address.into()).is_err());
    }
}
