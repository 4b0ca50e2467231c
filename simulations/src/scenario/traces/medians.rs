//! The bandwidth that the planner expects of a link with a trace: its median over time, without the outages.

use driftless_protocol::basics::time::{Span, Time};

use crate::faults::Fault;
use crate::flows::Access;
use crate::scenario::peers::SLOWEST_LINK;
use crate::scenario::{Scenario, moment};
use crate::setup::Setup;

/// How long a trace's last value counts in a run without a `duration`, whose end is unknown.
const LAST_VALUE: Span = Span::seconds(60);

impl Scenario {
    /// Calls `plan` while every peer has its median bandwidth in the place of its initial one.
    pub(in crate::scenario) fn with_median_bandwidths<T>(
        &self,
        setup: &mut Setup,
        plan: impl FnOnce(&mut Setup) -> T,
    ) -> T {
        let mut histories: Vec<_> = setup.peers.iter().map(|peer| vec![(Time(0), peer.access)]).collect();
        for (at, fault) in &setup.faults {
            if let Fault::Bandwidth { peer, access } = fault {
                histories[*peer].push((*at, *access));
            }
        }
        for (peer, history) in setup.peers.iter_mut().zip(&histories) {
            let last = history[history.len() - 1].0;
            let end = if self.duration.is_some() { moment(self.limit) } else { last + LAST_VALUE };
            peer.access = Access {
                up: median(history, end, |link| link.up),
                down: median(history, end, |link| link.down),
            };
        }
        let planned = plan(setup);
        setup.peers.iter_mut().zip(histories).for_each(|(peer, history)| peer.access = history[0].1);
        planned
    }
}

/// The median of one direction until `end`, where `None` is unlimited.
fn median(history: &[(Time, Access)], end: Time, direction: fn(&Access) -> Option<u64>) -> Option<u64> {
    let ends = history.iter().skip(1).map(|(at, _)| *at).chain([end]);
    let spans = history.iter().zip(ends).map(|((from, link), until)| (direction(link), until.since(*from).0));
    let mut spans: Vec<_> = spans.filter(|(rate, _)| *rate != Some(SLOWEST_LINK)).collect();
    spans.sort_unstable_by_key(|(rate, _)| rate.unwrap_or(u64::MAX));
    let (total, mut sum) = (spans.iter().map(|(_, time)| time).sum::<u64>(), 0);
    let middle = spans.into_iter().find(|(_, time)| {
        sum += time;
        2 * sum >= total
    });
    middle.map_or(Some(SLOWEST_LINK), |(rate, _)| rate)
}
