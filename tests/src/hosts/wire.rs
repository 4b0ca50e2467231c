//! A link with a bandwidth, a queue, delay and loss. A thread carries its packets between two TUN devices, so it needs no netem.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::Namespace;
use crate::peers::failure::Failure;

/// The bytes of an Ethernet header, which a link's bandwidth includes.
const FRAMING: usize = 14;

/// What a link does to its packets. A path between two hosts has the delays and losses of both their links.
#[derive(Debug, Clone, Copy)]
pub struct Conditions {
    /// Mbit/s from the host, and to it.
    pub megabits: [f64; 2],
    /// The length of the drop-tail queue in each direction.
    pub queue_ms: u64,
    /// What the link adds to a round trip.
    pub rtt_ms: u64,
    /// The share of the packets that is lost at random, in each direction.
    pub loss: f64,
}

impl Conditions {
    /// A symmetric link without loss, with a queue of 100 ms.
    pub const fn clean(megabits: f64, rtt_ms: u64) -> Conditions {
        Conditions { megabits: [megabits; 2], queue_ms: 100, rtt_ms, loss: 0.0 }
    }
}

/// Carries packets until it is dropped.
pub struct Wire {
    usual: Conditions,
    current: Arc<Mutex<Conditions>>,
}

impl Wire {
    /// Creates the device of this name in the host, and in the core.
    pub(super) fn new(
        ends: [(&Namespace, &str); 2],
        conditions: Conditions,
        seed: u64,
    ) -> Result<Wire, Failure> {
        let [host, core] = ends.map(|(machine, name)| {
            let device = machine.visit(|| tun(name)).map_err(Failure::system("a TUN device"))?;
            machine.ip(&format!("link set {name} txqueuelen 10000")).map(|()| device)
        });
        Ok(Wire::start([host?, core?], conditions, seed))
    }

    /// Creates one device in this thread's namespace, which gets each of its packets back.
    pub fn looped(name: &str, conditions: Conditions) -> Result<Wire, Failure> {
        let devices = tun(name).and_then(|device| Ok([device.try_clone()?, device]));
        let seed = name.bytes().map(u64::from).sum();
        Ok(Wire::start(devices.map_err(Failure::system("a TUN device"))?, conditions, seed))
    }

    fn start(devices: [File; 2], usual: Conditions, seed: u64) -> Wire {
        let current = Arc::new(Mutex::new(usual));
        let shared = Arc::clone(&current);
        std::thread::spawn(move || carry(devices, &shared, ChaCha8Rng::seed_from_u64(seed)));
        Wire { usual, current }
    }

    /// Changes the conditions for the packets that enter from now on.
    pub fn set(&self, conditions: Conditions) {
        *self.current.lock().expect("no thread panics with the lock") = conditions;
    }

    /// Drops every packet from now on, or no longer. The host gets no error.
    pub(super) fn set_cut(&self, is_cut: bool) {
        self.set(Conditions { loss: if is_cut { 1.0 } else { self.usual.loss }, ..self.usual });
    }
}

#[cfg(not(target_os = "linux"))]
fn tun(_: &str) -> io::Result<File> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
fn tun(name: &str) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    let device =
        File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun")?;
    // SAFETY: zeros are a valid request.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_name.iter_mut().zip(name.bytes()).for_each(|(to, byte)| *to = byte as libc::c_char);
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the request outlives the call.
    match unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &request) } {
        0 => Ok(device),
        _ => Err(io::Error::last_os_error()),
    }
}

fn carry(mut devices: [File; 2], current: &Arc<Mutex<Conditions>>, mut random: ChaCha8Rng) {
    // SAFETY: a plain system call; on Linux it concerns this thread alone. A busy machine would otherwise add delay.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, -15) };
    let mut uniform = || f64::from(random.next_u32()) / 2f64.powi(32);
    let (mut free, mut travelling, mut packet) = ([Instant::now(); 2], BinaryHeap::new(), [0; 2048]);
    while Arc::strong_count(current) > 1 {
        for from in 0..2 {
            while let Ok(length) = devices[from].read(&mut packet) {
                let (now, conditions) =
                    (Instant::now(), *current.lock().expect("no thread panics with the lock"));
                let is_full = free[from] > now + Duration::from_millis(conditions.queue_ms);
                if is_full || uniform() < conditions.loss {
                    continue;
                }
                let seconds = (length + FRAMING) as f64 * 8e-6 / conditions.megabits[from];
                free[from] = free[from].max(now) + Duration::from_secs_f64(seconds);
                let arrival = free[from] + Duration::from_millis(conditions.rtt_ms) / 2;
                travelling.push((Reverse(arrival), 1 - from, packet[..length].to_vec()));
            }
        }
        while travelling.peek().is_some_and(|(arrival, ..)| arrival.0 <= Instant::now())
            && let Some((_, to, packet)) = travelling.pop()
        {
            // A device that is down loses the packet.
            let _ = devices[to].write(&packet);
        }
        let next = travelling.peek().map(|(arrival, ..)| arrival.0.saturating_duration_since(Instant::now()));
        let timeout = next.map_or(100, |wait| wait.as_micros().div_ceil(1000) as i32);
        let mut polled =
            [0, 1].map(|end| libc::pollfd { fd: devices[end].as_raw_fd(), events: libc::POLLIN, revents: 0 });
        // SAFETY: the array outlives the call.
        unsafe { libc::poll(polled.as_mut_ptr(), 2, timeout) };
    }
}
