//! Lists all connections in a UPnP router's description. The library reports only the first.

use std::io;
use std::net::SocketAddr;

use quick_xml::events::Event;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The most bytes of a description that are read, and the most connections that are tried.
const MAX_BYTES: u64 = 256 << 10;
const MAX_CONNECTIONS: usize = 4;

/// The type and the control path of each connection of the router at `address`, whose description is at `path`.
pub(super) async fn connections(address: SocketAddr, path: &str) -> io::Result<Vec<(String, String)>> {
    let (mut stream, mut answer) = (TcpStream::connect(address).await?, Vec::new());
    // In this version of HTTP, an answer is not sent in chunks.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    stream.take(MAX_BYTES).read_to_end(&mut answer).await?;
    Ok(parse(String::from_utf8_lossy(&answer).split_once("\r\n\r\n").map_or("", |(_, body)| body)))
}

/// A URL that could lead to another host is left out.
fn parse(description: &str) -> Vec<(String, String)> {
    let mut reader = quick_xml::Reader::from_str(description);
    let (mut found, mut text, mut kind, mut path) = (Vec::new(), String::new(), String::new(), String::new());
    loop {
        match reader.read_event() {
            Ok(Event::Start(_)) => text.clear(),
            Ok(Event::Text(part)) => text.push_str(part.into_inner().trim()),
            Ok(Event::End(tag)) => match tag.local_name().into_inner() {
                "serviceType" => kind = std::mem::take(&mut text),
                "controlURL" => path = std::mem::take(&mut text),
                "service" => found.push((std::mem::take(&mut kind), std::mem::take(&mut path))),
                _ => {}
            },
            Ok(Event::Eof) | Err(_) => break,
            Ok(_) => {}
        }
    }
    let is_connection =
        |kind: &str| kind.contains(":WANIPConnection:") || kind.contains(":WANPPPConnection:");
    found.retain(|(kind, path)| is_connection(kind) && path.starts_with('/') && !path.starts_with("//"));
    found.truncate(MAX_CONNECTIONS);
    found
}
