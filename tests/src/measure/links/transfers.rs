//! One download over one link.

use std::io::{self, Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use driftless_tests::hosts::{Conditions, Families, Home, Internet, Link, Namespace, Person, Ports};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::Running;
use serde_json::Value;

use super::Outcome;

/// A rate is measured from the first of these times after the start of a transfer to the second.
pub(super) type Window = [Duration; 2];
const WINDOW: Window = [Duration::from_secs(8), Duration::from_secs(24)];

/// Creates a session whose files are one text, or else a model of this many pages. Returns the node and the invitation.
pub(super) fn serve(person: &Person, pages: Option<usize>, options: &str) -> (Running, String) {
    let source = match pages {
        Some(pages) => {
            person.keeps_model("model.safetensors", pages);
            "--tensors model.safetensors --dataset-size 1000 --force"
        }
        None => {
            // The largest text that is sent whole.
            let mut text = driftless_compute::TINY_SHAKESPEARE.repeat(30);
            text.truncate(33_000_000);
            person.keeps("long.txt", &String::from_utf8_lossy(&text));
            "--data long.txt --model gpt:1-1-8-4 --least-step 1000000"
        }
    };
    let mut node = person.starts(&format!("new files {source} --batch 1 --threads 1 --no-upnp {options}"));
    let invitation = node.event("founded")["invitation"].as_str().unwrap_or_default().to_owned();
    (node, invitation)
}

pub(super) fn follow(person: &Person, invitation: &str) -> Running {
    person.starts(&format!("join {invitation} --follow --force --threads 1 --no-upnp"))
}

/// The Mbit/s of a download that has just reported its first progress. It is measured until its end, if that comes earlier.
pub(super) fn rate(joiner: &mut Running, [from, to]: Window) -> f64 {
    let number = |line: &Value, field: &str| line[field].as_f64().unwrap_or_default();
    let began = joiner.events("fetching").last().map_or(0.0, |line| number(line, "at"));
    let is_after = |line: &Value, time: Duration| number(line, "at") >= began + time.as_secs_f64();
    joiner.within(2 * to, |line| is_after(line, to));
    let lines: Vec<&Value> = joiner.events("fetching").filter(|line| is_after(line, from)).collect();
    let change = |field| {
        lines.last().zip(lines.first()).map(|(last, first)| number(last, field) - number(first, field))
    };
    change("bytes").zip(change("at")).map_or(0.0, |(bytes, seconds)| 8e-6 * bytes / seconds)
}

#[cfg(target_os = "linux")]
fn set_congestion_control(stream: &TcpStream, control: &str) -> io::Result<()> {
    use std::os::fd::AsRawFd;
    let (socket, name, length) = (stream.as_raw_fd(), control.as_ptr().cast(), control.len() as u32);
    // SAFETY: the name outlives the call.
    match unsafe { libc::setsockopt(socket, libc::IPPROTO_TCP, libc::TCP_CONGESTION, name, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(not(target_os = "linux"))]
fn set_congestion_control(_: &TcpStream, _: &str) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The Mbit/s of one TCP connection with this congestion control.
pub(super) fn tcp(from: &Namespace, to: &Link, control: &str, [start, end]: Window) -> Result<f64, Failure> {
    let measure = || -> io::Result<f64> {
        let listener = to.end.visit(|| TcpListener::bind((address(to), 0)))?;
        let address = listener.local_addr()?;
        let mut sender = from.visit(|| TcpStream::connect(address))?;
        set_congestion_control(&sender, control)?;
        let (mut receiver, _) = listener.accept()?;
        std::thread::spawn(move || while sender.write_all(&[0; 1 << 16]).is_ok() {});
        let (began, mut bytes, mut buffer) = (Instant::now(), 0, vec![0; 1 << 16]);
        while began.elapsed() < end {
            let length = receiver.read(&mut buffer)?;
            bytes += if began.elapsed() > start { length } else { 0 };
        }
        Ok(8e-6 * bytes as f64 / (began.elapsed() - start).as_secs_f64())
    };
    measure().map_err(Failure::system(format!("TCP with {control}")))
}

/// Compares a download with TCP on an equal link at the same time.
pub(super) fn against_tcp(link: Conditions, control: &str, goal: f64) -> Result<Outcome, Failure> {
    let internet = Internet::build()?;
    let (server, ours, theirs) = (internet.link(Families::V4)?, internet.wire(link)?, internet.wire(link)?);
    let (creator, member) = (Person::at(&server.end), Person::at(&ours.end));
    let (_node, invitation) = serve(&creator, None, "--listen 4001");
    let mut joiner = follow(&member, &invitation);
    joiner.event("fetching");
    let (ours, theirs) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| tcp(&server.end, &theirs, control, WINDOW));
        (rate(&mut joiner, WINDOW), theirs.join().expect("the measurement of TCP does not panic"))
    });
    let (theirs, loss) = (theirs?, 100.0 * link.loss);
    let line = format!(
        "{ours:.2} Mbit/s with {loss}% loss, TCP {control} {theirs:.2}: {:.0}%",
        100.0 * ours / theirs
    );
    Ok((line, ours >= goal * theirs))
}

/// A joiner behind a home router loses its link for 15 seconds in the middle of a download.
pub(super) fn outage() -> Result<Outcome, Failure> {
    let internet = Internet::build()?;
    let server = internet.link(Families::V4)?;
    let home = Home::new(internet.wire(Conditions::clean(10.0, 40))?, Ports::Kept)?;
    let (creator, member) = (Person::at(&server.end), Person::at(&home.host()?.inside));
    let (_node, invitation) = serve(&creator, Some(8), "");
    let mut joiner = follow(&member, &invitation);
    joiner.event("fetching");
    home.link.pull()?;
    joiner.within(Duration::from_secs(15), |_| false);
    home.link.plug()?;
    let (back, before) = (Instant::now(), joiner.events("fetching").last().map(|line| line["bytes"].clone()));
    let has_advanced = |line: &Value| line["event"] == "fetching" && Some(&line["bytes"]) != before.as_ref();
    let continued = joiner.within(Duration::from_secs(60), has_advanced).map(|_| back.elapsed().as_secs());
    let is_complete = joiner.within(Duration::from_secs(60), |line| line["disk_use"].is_object()).is_some();
    let line =
        continued.map_or("it did not continue".into(), |seconds| format!("it continued after {seconds} s"));
    Ok((line, continued.is_some() && is_complete))
}

/// The first address of a link.
pub(super) fn address(link: &Link) -> IpAddr {
    link.addresses()[0]
}
