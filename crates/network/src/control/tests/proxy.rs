//! Dials through proxies. The mocks expect the exact bytes that the RFCs specify.

use libp2p::multiaddr::Protocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::control::proxy::target_of;

/// A name that only the mock proxy can resolve.
const TARGET: &str = "/dns/peer.invalid/tcp/4001";
/// The example of RFC 7617, section 2.
const CREDENTIALS: &str = "Aladdin:open%20sesame@";
const CONNECT: &[u8] = b"CONNECT peer.invalid:4001 HTTP/1.1\r\nHost: peer.invalid:4001\r\n\
    Proxy-Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\n\r\n";
const SOCKS_GREETING: (&[u8], &[u8]) = (b"\x05\x02\x00\x02", b"\x05\x02");
const SOCKS_LOGIN: &[u8] = b"\x01\x07Aladdin\x0bopen sesame";

/// What a proxy expects and what it answers, in turn.
type Dialogue = Vec<(&'static [u8], &'static [u8])>;

/// A node that dials `TARGET` through a mock proxy, which holds the dialogue and then connects it with `peer`.
async fn dial_through(scheme: &str, dialogue: Dialogue, peer: &Node) -> Node {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = format!("{scheme}://{CREDENTIALS}{}", listener.local_addr().unwrap()).parse().unwrap();
    let config = ControlConfig { listen: Vec::new(), proxy: Some(proxy), ..config(1) };
    let (control, events) = Control::start(config).await.unwrap();
    control.dial(TARGET.parse().unwrap(), None);
    let (mut client, _) = listener.accept().await.unwrap();
    for (expected, answer) in dialogue {
        let mut request = vec![0; expected.len()];
        timeout(NEVER, client.read_exact(&mut request)).await.unwrap().unwrap();
        assert_eq!(request.escape_ascii().to_string(), expected.escape_ascii().to_string());
        client.write_all(answer).await.unwrap();
    }
    let Some(Protocol::Tcp(port)) = peer.tcp().pop() else { panic!("no port") };
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
    Node { control, events }
}

#[tokio::test]
async fn messages_pass_both_kinds_of_proxy_which_resolve_the_name() {
    let http: Dialogue = vec![(CONNECT, b"HTTP/1.0 200 Connection established\r\nVia: mock\r\n\r\n")];
    let socks5: Dialogue = vec![
        SOCKS_GREETING,
        (SOCKS_LOGIN, b"\x01\x00"),
        (b"\x05\x01\x00\x03\x0cpeer.invalid\x0f\xa1", b"\x05\x00\x00\x01\x00\x00\x00\x00\x00\x00"),
    ];
    for (scheme, dialogue) in [("http", http), ("socks5", socks5)] {
        let mut b = Node::start(2).await;
        let mut a = dial_through(scheme, dialogue, &b).await;
        a.connected(b.key()).await;
        a.control.send(session(), b.key(), b"hello".to_vec()).unwrap();
        assert_eq!(b.message().await, (session(), a.key(), b"hello".to_vec()));
    }
}

#[tokio::test]
async fn a_refusal_names_the_proxy_and_the_reason_but_not_the_credentials() {
    let http = |answer: &'static [u8]| -> (&str, Dialogue) { ("http", vec![(CONNECT, answer)]) };
    let socks5: Dialogue = vec![SOCKS_GREETING, (SOCKS_LOGIN, b"\x01\x01")];
    let cases = [
        (http(b"HTTP/1.1 407 Aladdin is unknown\r\n\r\n"), "credentials"),
        (http(b"HTTP/1.1 403 Forbidden\r\n\r\n"), "HTTP 403"),
        (http(b"HTTP/1.1 502 Bad Gateway\r\n\r\n"), "HTTP 502"),
        (http(b"SSH-2.0\r\n\r\n"), "no status line"),
        (("socks5", socks5), "credentials"),
    ];
    let peer = Node::start(2).await;
    for ((scheme, dialogue), reason) in cases {
        let failure = dial_through(scheme, dialogue, &peer).await.dial_failure().await.to_string();
        assert!(failure.contains(&format!("the proxy {scheme}://127.0.0.1:")), "{failure}");
        assert!(
            failure.contains(reason) && !failure.contains("Aladdin") && !failure.contains("sesame"),
            "{failure}"
        );
    }
}

#[tokio::test]
async fn nothing_is_dialled_directly_when_the_proxy_is_down() {
    let b = Node::start(2).await;
    // Bound and not listening: connections are refused.
    let down = tokio::net::TcpSocket::new_v4().unwrap();
    down.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let proxy = format!("http://{}", down.local_addr().unwrap()).parse().unwrap();
    let config = ControlConfig { listen: Vec::new(), proxy: Some(proxy), ..config(1) };
    let (control, events) = Control::start(config).await.unwrap();
    let mut a = Node { control, events };
    for (address, reason) in [(b.tcp(), "cannot be reached"), (b.quic(), "not supported")] {
        a.control.dial(address, None);
        let failure = a.dial_failure().await.to_string();
        assert!(failure.contains(reason), "{failure}");
    }
    assert!(!b.control.was_dialled());
}

#[test]
fn urls_are_shown_without_credentials_even_when_they_are_wrong() {
    let shown = |text: &str| {
        text.parse::<Proxy>().map(|proxy| format!("{proxy:?}")).map_err(|error| error.to_string())
    };
    assert_eq!(shown("http://ann:secret@proxy.example:3128/").unwrap(), "Proxy(http://proxy.example:3128)");
    assert_eq!(shown("http://proxy.example").unwrap(), "Proxy(http://proxy.example:80)");
    assert_eq!(shown("socks5h://ann:secret@[::1]").unwrap(), "Proxy(socks5://[::1]:1080)");
    let wrong = [
        "secret:1@host:1",
        "https://a:secret@host",
        "http://secret:12/3@host",
        "http://a:secret@",
        "socks5://",
    ];
    for text in wrong {
        let error = shown(text).unwrap_err();
        assert!(error.contains("HOST:PORT") && !error.contains("secret"), "{error}");
    }
}

#[test]
fn a_name_cannot_add_lines_to_the_request() {
    let target = |host| target_of(&Multiaddr::empty().with(host).with(Protocol::Tcp(7)));
    assert_eq!(target(Protocol::Ip6("2001:db8::1".parse().unwrap())).unwrap(), "[2001:db8::1]:7");
    assert_eq!(target(Protocol::Dns("a:1 HTTP\r\nX: b".into())), None);
}
