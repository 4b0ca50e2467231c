//! Outgoing TCP connections through an HTTP CONNECT proxy (RFC 9110, section 9.3.6) or a SOCKS5 proxy (RFC 1928 and 1929).
//!
//! Names are passed to the proxy unresolved. No message of this module contains the user name or the password.

use std::str::FromStr;
use std::time::Duration;
use std::{fmt, io};

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_socks::tcp::Socks5Stream;
use url::Url;

/// Shorter than a connection's handshake may take, so that the error names the proxy.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Bytes of the longest HTTP response header that is read.
const MAX_HEADER: usize = 16 << 10;
const SOCKS_PORT: u16 = 1080;
const BAD_CREDENTIALS: &str =
    "did not accept the credentials: give them as USER:PASSWORD@ in front of its host";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Http,
    Socks5,
}

/// A proxy server. It is displayed without its credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    kind: Kind,
    /// `HOST:PORT`.
    server: String,
    credentials: Option<(String, String)>,
}

/// Why a text is not a proxy's URL. It does not repeat the text, which may contain a password.
#[derive(Debug, thiserror::Error)]
#[error(
    "the proxy's URL {0}: write http://[USER:PASSWORD@]HOST:PORT or socks5://[USER:PASSWORD@]HOST:PORT, with special \
     characters in USER and PASSWORD percent-encoded"
)]
pub struct InvalidProxy(&'static str);

impl FromStr for Proxy {
    type Err = InvalidProxy;

    fn from_str(text: &str) -> Result<Proxy, InvalidProxy> {
        let url = Url::parse(text).map_err(|_| InvalidProxy("is malformed"))?;
        let kind = match url.scheme() {
            "http" => Kind::Http,
            "socks5" | "socks5h" => Kind::Socks5,
            _ => return Err(InvalidProxy("has an unsupported scheme")),
        };
        let host = url.host_str().filter(|host| !host.is_empty()).ok_or(InvalidProxy("has no host"))?;
        if !matches!(url.path(), "" | "/") || url.query().is_some() || url.fragment().is_some() {
            return Err(InvalidProxy("continues after the port"));
        }
        let decode = |part: &str| match percent_decode_str(part).decode_utf8() {
            Ok(part) => Ok(part.into_owned()),
            Err(_) => Err(InvalidProxy("has credentials that are not UTF-8")),
        };
        let credentials = match (url.username(), url.password()) {
            ("", None) => None,
            (user, password) => Some((decode(user)?, decode(password.unwrap_or_default())?)),
        };
        let port = url.port_or_known_default().unwrap_or(SOCKS_PORT);
        Ok(Proxy { kind, server: format!("{host}:{port}"), credentials })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.kind {
            Kind::Http => "http",
            Kind::Socks5 => "socks5",
        };
        write!(f, "{scheme}://{}", self.server)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proxy({self})")
    }
}

/// `HOST:PORT` of a TCP address. None for other transports, and for a name that could alter the request to the proxy.
pub(crate) fn target_of(address: &Multiaddr) -> Option<String> {
    let is_host_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let mut parts = address.iter().filter(|part| !matches!(part, Protocol::P2p(_)));
    let host = match parts.next()? {
        Protocol::Ip4(ip) => ip.to_string(),
        Protocol::Ip6(ip) => format!("[{ip}]"),
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) if is_host_name(&name) => {
            name.into_owned()
        }
        _ => return None,
    };
    match (parts.next()?, parts.next()) {
        (Protocol::Tcp(port), None) => Some(format!("{host}:{port}")),
        _ => None,
    }
}

impl Proxy {
    /// A connection to `target`, which is `HOST:PORT`. Every error begins with "the proxy ".
    pub(crate) async fn connect(&self, target: &str) -> io::Result<TcpStream> {
        let connect = async {
            let socket = TcpStream::connect(&self.server).await.and_then(|socket| {
                socket.set_nodelay(true)?;
                Ok(socket)
            });
            let socket = socket.map_err(|error| format!("cannot be reached: {error}"))?;
            match self.kind {
                Kind::Http => self.http(socket, target).await,
                Kind::Socks5 => self.socks5(socket, target).await,
            }
        };
        let late = |_| Err(format!("made no connection within {} s", TIMEOUT.as_secs()));
        let connected = tokio::time::timeout(TIMEOUT, connect).await.unwrap_or_else(late);
        connected.map_err(|reason| io::Error::other(format!("the proxy {self} {reason}")))
    }

    async fn http(&self, mut socket: TcpStream, target: &str) -> Result<TcpStream, String> {
        let authorization = self.credentials.as_ref().map_or_else(String::new, |(user, password)| {
            let encoded = data_encoding::BASE64.encode(format!("{user}:{password}").as_bytes());
            format!("Proxy-Authorization: Basic {encoded}\r\n")
        });
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{authorization}\r\n");
        let status = async {
            socket.write_all(request.as_bytes()).await?;
            read_status(&mut socket).await
        };
        match status.await.map_err(|error| format!("did not answer like an HTTP proxy: {error}"))? {
            200..300 => Ok(socket),
            407 => Err(format!("{BAD_CREDENTIALS} (HTTP 407; only Basic authentication is supported)")),
            403 => {
                Err("forbids this destination (HTTP 403): ask its administrator to allow it; many proxies \
                        allow only port 443"
                    .into())
            }
            status => Err(format!("could not connect (HTTP {status})")),
        }
    }

    async fn socks5(&self, socket: TcpStream, target: &str) -> Result<TcpStream, String> {
        use tokio_socks::Error::{AuthorizationRequired, NoAcceptableAuthMethods, PasswordAuthFailure};
        let connected = match &self.credentials {
            Some((user, password)) => {
                Socks5Stream::connect_with_password_and_socket(socket, target, user, password).await
            }
            None => Socks5Stream::connect_with_socket(socket, target).await,
        };
        connected.map(Socks5Stream::into_inner).map_err(|error| match error {
            AuthorizationRequired | NoAcceptableAuthMethods | PasswordAuthFailure(_) => {
                BAD_CREDENTIALS.into()
            }
            other => format!("could not connect: {other}"),
        })
    }
}

/// Reads a response's header and returns its status code. It reads byte by byte, because what follows is the peer's.
async fn read_status(socket: &mut TcpStream) -> io::Result<u16> {
    let invalid = |what| io::Error::new(io::ErrorKind::InvalidData, what);
    let mut header = Vec::new();
    while !header.ends_with(b"\n\r\n") && !header.ends_with(b"\n\n") {
        if header.len() == MAX_HEADER {
            return Err(invalid("its header is too long"));
        }
        header.push(socket.read_u8().await?);
    }
    let header = String::from_utf8_lossy(&header);
    let status = header.strip_prefix("HTTP/1.").and_then(|rest| rest.split_whitespace().nth(1)?.parse().ok());
    status.ok_or_else(|| invalid("its answer has no status line"))
}
