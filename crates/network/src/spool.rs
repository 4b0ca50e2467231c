//! A writer that never blocks: a bounded queue in memory, and a thread that writes it out.
//!
//! A peer must keep serving the others while its terminal or log is not being read. When the queue is
//! full the oldest entries are dropped, so the last lines of a program survive, and a notice in their
//! place says how many lines are missing.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

/// The memory that an entry takes beside its bytes.
const OVERHEAD: usize = 64;

/// A handle to the queue. Each `write` is one entry, which is written or dropped as a whole.
#[derive(Debug, Clone)]
pub struct Spool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    capacity: usize,
    queue: Mutex<Queue>,
    filled: Condvar,
    /// Whether everything has been written. It changes only while `queue` is locked.
    idle: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Queue {
    entries: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Lines that were dropped before the first entry.
    dropped: u64,
    /// Lines that the thread is writing or reporting as dropped.
    in_flight: u64,
}

impl Spool {
    /// Starts a thread, for the life of the process, that writes to `sink` and ignores its errors. At most `capacity`
    /// bytes wait, or one larger entry. `notice` makes the line that reports a number of dropped lines.
    pub fn start(
        mut sink: impl Write + Send + 'static,
        capacity: usize,
        notice: impl Fn(u64) -> String + Send + 'static,
    ) -> io::Result<Spool> {
        let (queue, filled, idle) = (Mutex::default(), Condvar::new(), watch::Sender::new(true));
        let shared = Arc::new(Shared { capacity, queue, filled, idle });
        let spool = Spool(shared.clone());
        std::thread::Builder::new().name("output".into()).spawn(move || {
            loop {
                let (dropped, entry) = shared.next();
                if dropped > 0 {
                    let _ = sink.write_all(format!("{}\n", notice(dropped)).as_bytes());
                }
                let _ = sink.write_all(&entry).and_then(|()| sink.flush());
            }
        })?;
        Ok(spool)
    }

    /// Queues one entry.
    pub fn push(&self, entry: &[u8]) {
        let mut queue = self.0.lock();
        while queue.bytes + entry.len() + OVERHEAD > self.0.capacity {
            let Some(oldest) = queue.pop() else { break };
            queue.dropped += lines(&oldest);
        }
        queue.bytes += entry.len() + OVERHEAD;
        queue.entries.push_back(entry.to_vec());
        self.0.idle.send_replace(false);
        self.0.filled.notify_one();
    }

    /// Whether entries wait for the reader.
    pub fn is_behind(&self) -> bool {
        !self.0.lock().entries.is_empty()
    }

    /// The number of lines that were neither written nor reported as dropped.
    pub fn unwritten(&self) -> u64 {
        let queue = self.0.lock();
        queue.dropped + queue.in_flight + queue.entries.iter().map(|entry| lines(entry)).sum::<u64>()
    }

    /// Waits until everything has been written, which takes as long as the reader does.
    pub async fn drained(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.idle.subscribe().wait_for(|idle| *idle).await;
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the next entry, and returns it with the number of lines that were dropped before it.
    fn next(&self) -> (u64, Vec<u8>) {
        let mut queue = self.lock();
        loop {
            if let Some(entry) = queue.pop() {
                let dropped = std::mem::take(&mut queue.dropped);
                queue.in_flight = dropped + lines(&entry);
                return (dropped, entry);
            }
            queue.in_flight = 0;
            self.idle.send_replace(true);
            queue = self.filled.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

impl Queue {
    fn pop(&mut self) -> Option<Vec<u8>> {
        let entry = self.entries.pop_front()?;
        self.bytes -= entry.len() + OVERHEAD;
        Some(entry)
    }
}

fn lines(entry: &[u8]) -> u64 {
    entry.iter().filter(|byte| **byte == b'\n').count() as u64
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    const LINES: u64 = 20_000;

    /// Writes numbered lines, far more than a pipe holds, before it reads any. Returns what arrives.
    async fn read_late(capacity: usize) -> Vec<String> {
        let (reader, writer) = io::pipe().unwrap();
        let spool = Spool::start(writer, capacity, |count| format!("dropped {count}")).unwrap();
        for number in 0..LINES {
            spool.push(format!("{number:0100}\n").as_bytes());
            assert!(spool.0.lock().bytes <= capacity);
        }
        spool.push(b"end\n");
        assert!(spool.is_behind() && spool.unwritten() > 0);
        let lines = BufReader::new(reader).lines().map(Result::unwrap);
        let lines = lines.take_while(|line| line != "end").collect();
        spool.drained().await;
        assert_eq!(spool.unwritten(), 0);
        lines
    }

    #[tokio::test]
    async fn a_late_reader_loses_nothing_that_fits() {
        let numbers: Vec<u64> = read_late(4 << 20).await.iter().map(|line| line.parse().unwrap()).collect();
        assert_eq!(numbers, Vec::from_iter(0..LINES));
    }

    #[tokio::test]
    async fn every_gap_is_reported_in_its_place_with_its_length() {
        let (mut next, mut dropped) = (0, 0);
        for line in read_late(10_000).await {
            match line.strip_prefix("dropped ").map(|count| count.parse::<u64>().unwrap()) {
                Some(count) => (next, dropped) = (next + count, dropped + count),
                None => {
                    assert_eq!(line.parse(), Ok(next));
                    next += 1;
                }
            }
        }
        assert_eq!(next, LINES);
        assert!(dropped > 0);
    }
}
