//! Tests that the simulated hosts reach exactly the hosts that they should.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use super::{Families, HomeKind, Internet, Namespace, Ports, Residence};

const PORT: u16 = 4001;

/// A socket bound to the test port.
fn listener(at: &Namespace, any: &str) -> UdpSocket {
    let socket = at.visit(|| UdpSocket::bind((any, PORT))).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    socket
}

/// Waits for `word`, which must be the next datagram, and returns its sender.
fn hear(socket: &UdpSocket, word: &str) -> SocketAddr {
    let mut heard = [0; 16];
    let (length, from) = socket.recv_from(&mut heard).unwrap();
    assert_eq!(std::str::from_utf8(&heard[..length]), Ok(word), "from {from}");
    from
}

#[test]
fn a_router_translates_and_drops_unsolicited_packets() {
    let Some(internet) = Internet::permitted() else { return };
    let [asked, unrelated] = [(); 2].map(|()| internet.link(Families::V4).unwrap());
    let [public, other] = [&asked, &unrelated].map(|link| listener(&link.end, "0.0.0.0"));
    for ports in [Ports::Kept, Ports::Changed] {
        let home = internet.home(ports, Families::V4).unwrap();
        let host = home.host().unwrap();
        let inside = listener(&host.inside, "0.0.0.0");
        inside.send_to(b"hello", (asked.ipv4().unwrap(), PORT)).unwrap();
        let seen = hear(&public, "hello");
        assert_eq!(seen.ip(), home.link.ipv4().unwrap());
        assert_eq!(seen.port() == PORT, ports == Ports::Kept, "{seen}");
        other.send_to(b"unasked", seen).unwrap();
        public.send_to(b"answer", seen).unwrap();
        hear(&inside, "answer");

        home.forward(PORT, &host).unwrap();
        other.send_to(b"forwarded", (home.link.ipv4().unwrap(), PORT)).unwrap();
        hear(&inside, "forwarded");
    }
}

#[test]
fn homes_translate_by_their_kind_record_their_contacts_and_forget_their_flows() {
    use HomeKind::{Carrier, Ipv6, Plain, Upnp};
    let Some(internet) = Internet::permitted() else { return };
    let links = [(); 2].map(|()| internet.link(Families::V4).unwrap());
    let servers = links.each_ref().map(|link| listener(&link.end, "0.0.0.0"));
    for (kind, keeps_ports) in [(Upnp, true), (Plain, true), (Carrier, false), (Ipv6, false)] {
        let Ok(residence) = Residence::new(&internet, kind, None).map_err(crate::skip) else { return };
        let inside = listener(&residence.host.inside, "0.0.0.0");
        let greet = |server: usize| {
            inside.send_to(b"hello", (links[server].ipv4().unwrap(), PORT)).unwrap();
            hear(&servers[server], "hello")
        };
        let first = greet(0);
        assert_eq!(residence.contacted().unwrap(), [links[0].ipv4().unwrap()]);
        let Ok(()) = residence.home.forget_flows().map_err(crate::skip) else { return };
        let second = greet(1);
        assert_eq!([first.port(), second.port()] == [PORT; 2], keeps_ports, "{kind:?}");
        servers[0].send_to(b"forgotten", first).unwrap();
        servers[1].send_to(b"answer", second).unwrap();
        hear(&inside, "answer");
    }
}

#[test]
fn ipv6_reaches_into_a_home_only_as_an_answer() {
    let Some(internet) = Internet::permitted() else { return };
    let link = internet.link(Families::V6).unwrap();
    let home = internet.home(Ports::Kept, Families::Both).unwrap();
    let [one, two] = [(); 2].map(|()| home.host().unwrap());
    let public = listener(&link.end, "::");
    let [inside, neighbour] = [&one, &two].map(|host| listener(&host.inside, "::"));
    inside.send_to(b"hello", (link.ipv6().unwrap(), PORT)).unwrap();
    let host = hear(&public, "hello");
    assert_eq!(host.port(), PORT);
    neighbour.send_to(b"hello", (link.ipv6().unwrap(), PORT)).unwrap();
    assert_ne!(hear(&public, "hello").ip(), host.ip());
    neighbour.send_to(b"neighbour", host).unwrap();
    hear(&inside, "neighbour");
    // No IPv4 there.
    let error =
        link.end.visit(|| UdpSocket::bind("0.0.0.0:0")?.send_to(b"lost", ("5.1.0.1", PORT))).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NetworkUnreachable);
}

#[test]
fn a_cable_is_pulled_and_put_back_and_an_address_changes() {
    let Some(internet) = Internet::permitted() else { return };
    let [mut moving, still] = [(); 2].map(|()| internet.link(Families::Both).unwrap());
    let [one, two] = [&moving, &still].map(|link| listener(&link.end, "::"));
    let reaches = |link: &super::Link| {
        for address in link.addresses() {
            let sender = still.end.visit(|| UdpSocket::bind("[::]:0")).unwrap();
            let address = match address {
                IpAddr::V4(ip) => ip.to_ipv6_mapped(),
                IpAddr::V6(ip) => ip,
            };
            sender.send_to(b"there", (address, PORT)).unwrap();
            hear(&one, "there");
        }
    };
    reaches(&moving);
    moving.pull().unwrap();
    two.send_to(b"lost", (moving.ipv6().unwrap(), PORT)).unwrap();
    moving.plug().unwrap();
    reaches(&moving);

    let before = moving.ipv4().unwrap();
    moving.renumber().unwrap();
    assert_ne!(moving.ipv4(), Some(before));
    two.send_to(b"lost", (before.to_ipv6_mapped(), PORT)).unwrap();
    reaches(&moving);
}
