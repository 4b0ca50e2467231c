//! Uploads that share a household's link.

use std::io;
use std::net::UdpSocket;
use std::time::{Duration, Instant};

use driftless_tests::hosts::{
    Conditions, Direction, Families, Home, Internet, Link, Namespace, Person, Ports,
};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::Running;

use super::Outcome;
use super::transfers::{Window, address, follow, rate, serve, tcp};

/// A home with a slow uplink, and a host on the internet.
struct Household {
    home: Home,
    remote: Link,
}

/// A node at home, and the peers that download from it.
struct Upload {
    joiners: Vec<Running>,
    _node: Running,
    _people: Vec<Person>,
}

impl Household {
    fn new(internet: &Internet, up: f64, queue_ms: u64) -> Result<Household, Failure> {
        let link =
            internet.wire(Conditions { megabits: [up, 50.0], queue_ms, ..Conditions::clean(up, 20) })?;
        Ok(Household { home: Home::new(link, Ports::Kept)?, remote: internet.link(Families::V4)? })
    }

    /// Starts a node behind these forwarded ports, and waits until all its peers download.
    fn upload(&self, internet: &Internet, port: u16, peers: usize) -> Result<Upload, Failure> {
        let host = self.home.host()?;
        [port, port + 1].into_iter().try_for_each(|port| self.home.forward(port, &host))?;
        let creator = Person::at(&host.inside);
        let options = format!("--listen {port} --advertise {}:{port}", address(&self.home.link));
        let (node, invitation) = serve(&creator, None, &options);
        let mut people: Vec<Person> =
            internet.links(peers)?.iter().map(|link| Person::at(&link.end)).collect();
        let mut joiners: Vec<Running> = people.iter().map(|person| follow(person, &invitation)).collect();
        joiners.iter_mut().for_each(|joiner| drop(joiner.event("fetching")));
        people.push(creator);
        Ok(Upload { joiners, _node: node, _people: people })
    }

    /// The median and the 95th percentile of a round trip in milliseconds, at five probes a second.
    fn ping(&self, from: &Namespace, probes: usize) -> Result<[u128; 2], Failure> {
        let measure = || -> io::Result<[u128; 2]> {
            let remote = address(&self.remote);
            let echo = self.remote.end.visit(|| UdpSocket::bind((remote, 0)))?;
            let socket = from.visit(|| UdpSocket::bind("0.0.0.0:0"))?;
            [&echo, &socket]
                .into_iter()
                .try_for_each(|end| end.set_read_timeout(Some(Duration::from_secs(2))))?;
            let mut times = Vec::new();
            for _ in 0..probes {
                let began = Instant::now();
                socket.send_to(&[0], echo.local_addr()?)?;
                // A lost probe counts with its timeout.
                let _ = echo
                    .recv_from(&mut [0])
                    .and_then(|(_, at)| echo.send_to(&[0], at))
                    .and_then(|_| socket.recv(&mut [0]));
                times.push(began.elapsed().as_millis());
                std::thread::sleep(Duration::from_millis(200).saturating_sub(began.elapsed()));
            }
            times.sort_unstable();
            Ok([times[probes / 2], times[probes * 95 / 100]])
        };
        measure().map_err(Failure::system("a ping"))
    }
}

pub(super) fn ping(peers: usize) -> Result<Outcome, Failure> {
    let internet = Internet::build()?;
    let household = Household::new(&internet, 5.0, 1000)?;
    let other = household.home.host()?.inside;
    let [idle, _] = household.ping(&other, 5)?;
    let mut upload = household.upload(&internet, 4001, peers)?;
    upload.joiners[0].within(Duration::from_secs(5), |_| false);
    let (began, before) = (Instant::now(), household.home.link.traffic(Direction::Up)?.bytes);
    let [median, high] = household.ping(&other, 125)?;
    let sent = household.home.link.traffic(Direction::Up)?.bytes - before;
    let megabits = 8e-6 * sent as f64 / began.elapsed().as_secs_f64();
    let line =
        format!("{idle} ms when idle, {median} ms (95%: {high}) while it uploads {megabits:.2} Mbit/s");
    Ok((line, median <= idle + 100 && megabits >= 4.0))
}

pub(super) fn beside_tcp(up: f64, queue_ms: u64, tcp_share: f64) -> Result<Outcome, Failure> {
    const WINDOW: Window = [Duration::from_secs(15), Duration::from_secs(60)];
    let internet = Internet::build()?;
    let household = Household::new(&internet, up, queue_ms)?;
    let (other, remote) = (household.home.host()?.inside, &household.remote);
    let mut upload = household.upload(&internet, 4001, 1)?;
    let (ours, theirs) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| tcp(&other, remote, "cubic", WINDOW));
        (rate(&mut upload.joiners[0], WINDOW), theirs.join().expect("the measurement of TCP does not panic"))
    });
    let theirs = theirs?;
    let line = format!("{ours:.2} of {up} Mbit/s with a queue of {queue_ms} ms, TCP cubic {theirs:.2}");
    Ok((line, ours >= up / 10.0 && theirs >= tcp_share * up))
}

pub(super) fn two_nodes() -> Result<Outcome, Failure> {
    const UP: f64 = 5.0;
    let internet = Internet::build()?;
    let household = Household::new(&internet, UP, 1000)?;
    let (mut first, mut second) =
        (household.upload(&internet, 4001, 1)?, household.upload(&internet, 5001, 1)?);
    // The first one's rate is measured from now on, too.
    first.joiners[0].within(Duration::from_millis(100), |_| false);
    let window = [Duration::from_secs(10), Duration::from_secs(35)];
    let rates = [&mut first, &mut second].map(|upload| rate(&mut upload.joiners[0], window));
    Ok((
        format!("{:.2} and {:.2} of {UP} Mbit/s", rates[0], rates[1]),
        rates.iter().all(|rate| *rate >= UP / 3.0),
    ))
}
