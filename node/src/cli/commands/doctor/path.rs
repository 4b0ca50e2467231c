//! Measures the round trip and the packet loss to a peer.
//!
//! A QUIC endpoint answers a packet of an unknown version with a list of its own versions, and repeats the packet's connection
//! IDs (RFC 9000, section 6.1). That makes a ping which needs no privileges, and which every release answers.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use driftless_protocol::planner::LossyPath;
use tokio::net::UdpSocket;
use tokio::time::{Instant, interval, sleep_until};

use super::{Finding, Verdict};

/// The most peers that are measured, one after the other.
const PEERS: usize = 3;
/// 400 packets of 1,200 bytes in four seconds take 1 Mbit/s.
const PROBES: usize = 400;
const INTERVAL: Duration = Duration::from_millis(10);
/// The probes that tell whether an address answers at all.
const FIRST_PROBES: usize = 5;
/// How long the last answer may take.
const PATIENCE: Duration = Duration::from_millis(1500);
/// A path that carries less than this share of its bandwidth gets a warning.
const LOW_SHARE: f64 = 0.8;

#[derive(Debug, Clone, Copy)]
struct Measured {
    /// The median.
    rtt: Duration,
    /// The share of the packets that is lost in one direction.
    loss: f64,
}

/// Measures the first few hosts that answer, and says what the worst path costs. `None` if none answers.
pub(super) async fn check(addresses: Vec<SocketAddr>) -> Option<Finding> {
    let tries = addresses.into_iter().map(|address| async move {
        measure(address, FIRST_PROBES).await.ok().flatten().map(|_| (address.ip(), address))
    });
    let hosts: BTreeMap<IpAddr, SocketAddr> =
        futures::future::join_all(tries).await.into_iter().flatten().collect();
    let mut paths = Vec::new();
    for (ip, address) in hosts.into_iter().take(PEERS) {
        paths.extend(measure(address, PROBES).await.ok().flatten().map(|path| (ip, path)));
    }
    let rtt = paths.iter().map(|(_, path)| path.rtt).max()?;
    let loss = paths.iter().map(|(_, path)| path.loss).fold(0.0, f64::max);
    let each = |(ip, path): &(IpAddr, Measured)| {
        format!("{ip} has a round trip of {} ms and {:.1}% loss", path.rtt.as_millis(), 100.0 * path.loss)
    };
    let each: Vec<String> = paths.iter().map(each).collect();
    let path = LossyPath { loss };
    let mut text = format!(
        "{}. Transfers get about {:.0}% of the bandwidth, and an exchange takes about {:.1} s besides them. \
         `driftless plan --latency {} --loss {:.1}%` estimates a session",
        each.join("; "),
        100.0 * path.carried(),
        path.exchange_seconds(rtt.as_secs_f64()),
        rtt.as_millis().div_ceil(2),
        100.0 * loss,
    );
    if path.carried() >= LOW_SHARE {
        return Some((Verdict::Ok, text));
    }
    text.push_str(". If this machine is on Wi-Fi, try a cable");
    Some((Verdict::Warning, text))
}

/// A packet of a version that is reserved for this purpose, with `number` as its source connection ID.
fn probe(number: u64) -> Vec<u8> {
    let mut packet = [&[0xc0, 0x0a, 0x0a, 0x0a, 0x0a, 8][..], &[0; 8], &[8], &number.to_be_bytes()].concat();
    packet.resize(1200, 0);
    packet
}

/// The number of the probe that a packet answers.
fn answered(packet: &[u8]) -> Option<u64> {
    let [_, 0, 0, 0, 0, 8, rest @ ..] = packet else { return None };
    rest.first_chunk().copied().map(u64::from_be_bytes)
}

async fn measure(address: SocketAddr, probes: usize) -> io::Result<Option<Measured>> {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(address).await?;
    let (mut pending, mut rtts, mut packet) = (BTreeMap::new(), Vec::new(), [0; 1500]);
    let (mut tick, mut sent, mut last) = (interval(INTERVAL), 0, Instant::now());
    while rtts.len() < probes {
        tokio::select! {
            _ = tick.tick(), if sent < probes => {
                socket.send(&probe(sent as u64)).await?;
                last = Instant::now();
                pending.insert(sent as u64, last);
                sent += 1;
            }
            length = socket.recv(&mut packet) => {
                let number = answered(&packet[..length?]);
                rtts.extend(number.and_then(|number| pending.remove(&number)).map(|at| at.elapsed()));
            }
            () = sleep_until(last + PATIENCE), if sent == probes => break,
        }
    }
    rtts.sort_unstable();
    let loss = 1.0 - (rtts.len() as f64 / probes as f64).sqrt();
    Ok(rtts.get(rtts.len() / 2).map(|rtt| Measured { rtt: *rtt, loss }))
}
