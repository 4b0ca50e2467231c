//! Counts a node's traffic across all its sockets, including those that it has closed.

use std::iter::Sum;
use std::ops::Add;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use driftless_protocol::Hash;

use driftless_network::blobs::{self, DataPlane};
use driftless_network::control::Control;

/// UDP and TCP payload bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    pub sent: u64,
    pub received: u64,
}

impl Traffic {
    pub(crate) fn of_control(control: &Control) -> Traffic {
        let traffic = control.traffic();
        Traffic { sent: traffic.sent, received: traffic.received }
    }

    pub(crate) fn of_data(traffic: &blobs::Traffic) -> Traffic {
        Traffic { sent: traffic.sent(), received: traffic.received() }
    }
}

impl Add for Traffic {
    type Output = Traffic;

    fn add(self, other: Traffic) -> Traffic {
        Traffic { sent: self.sent + other.sent, received: self.received + other.received }
    }
}

impl Sum for Traffic {
    fn sum<I: Iterator<Item = Traffic>>(all: I) -> Traffic {
        all.fold(Traffic::default(), Add::add)
    }
}

/// Everything but the present control plane.
#[derive(Debug, Default)]
pub(super) struct Meter(Mutex<Counters>);

#[derive(Debug, Default)]
struct Counters {
    earlier_control: Traffic,
    /// Each data plane, with its session unless it only downloaded files.
    planes: Vec<(Option<Hash>, Arc<blobs::Traffic>)>,
}

impl Meter {
    pub(super) fn count_data(&self, session: Option<Hash>, plane: &DataPlane) {
        self.lock().planes.push((session, plane.traffic().clone()));
    }

    pub(super) fn count_closed(&self, control: &Control) {
        let mut counters = self.lock();
        counters.earlier_control = counters.earlier_control + Traffic::of_control(control);
    }

    /// The traffic so far, with the data planes of the `wanted` sessions.
    pub(super) fn read(&self, wanted: impl Fn(Option<Hash>) -> bool) -> Traffic {
        let counters = self.lock();
        let planes = counters.planes.iter().filter(|(session, _)| wanted(*session));
        counters.earlier_control + planes.map(|(_, traffic)| Traffic::of_data(traffic)).sum()
    }

    fn lock(&self) -> MutexGuard<'_, Counters> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
