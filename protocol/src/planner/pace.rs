//! Estimates the duration of an exchange and the resulting compute utilization.
//!
//! A slot's blobs share the links, and the slot ends several one-way latencies after they arrive. A peer
//! keeps training for `tau + max_overrun` steps without the certificate (for a slot or more if the
//! window is 2), and contributes to a slot once it is open. This is simulated for some periods, as
//! `driftless-sim table streaming-diloco-4` does for the paper's methods; the utilization is the
//! fraction of the time spent training. Of an exchange's CPU time, only that on the training thread of a member that trains on is counted.

use super::averaging::averaging_time;
use super::control::MessageBytes;
use super::deliveries::Deliveries;
use super::{ByRole, Circumstances, Line, Peers, Role};
use crate::agreed::manifest::Manifest;
use crate::basics::rate::Rate;
use crate::method::Method;

/// Bytes on the wire per byte of a blob: QUIC's framing and acknowledgements (1.023, measured), and the
/// hash tree's 64 bytes for every 16 KiB (1.004).
pub(super) const WIRE: f64 = 1.027;

/// The overhead of UDP, IP and Ethernet headers: 42 bytes per packet of 1,200 on average (1.035,
/// measured with real nodes on throttled links). A process's own counters and bandwidth limits do not include it.
const HEADERS: f64 = 1.035;

/// The retransmission overhead on a saturated link, whose queue drops packets (1.035, measured with
/// real nodes on throttled links).
const SENT_AGAIN: f64 = 1.035;

/// The fraction of its bandwidth that a link achieves in an all-to-all exchange, where a sender that is
/// queued at one receiver has less left for the others (0.92 to 0.94 for whole updates, 0.90 for
/// fragments, measured with real nodes on throttled links).
const CARRIED: f64 = 0.92;

/// The link capacity, in bytes, that one byte of a blob uses up.
pub const ON_A_LINE: f64 = WIRE * HEADERS * SENT_AGAIN / CARRIED;

/// One-way trips from a contribution to its announcement: a push is offered, accepted, sent and
/// acknowledged, and then announced.
const PUSH_AND_ANNOUNCE: f64 = 5.0;
/// The trips of a push that is announced at once.
const PUSH: f64 = 3.0;
/// A request and its answer.
const FETCH: f64 = 2.0;
/// The proposal and two votes.
const VOTES: f64 = 3.0;
/// The block.
const BLOCK: f64 = 1.0;

/// The nanoseconds per parameter in which the training thread copies a fragment and applies its correction, with the built-in
/// engine and through a script's socket. A script takes about 9 on a 2 GHz Xeon.
const BLOCKING: [f64; 2] = [4.0, 7.0];

/// The seconds of each round in which a member that trains during exchanges takes no steps.
pub fn blocked_seconds(manifest: &Manifest) -> f64 {
    let nanoseconds = BLOCKING[usize::from(manifest.model.is_external())];
    if manifest.trains_during_exchanges() {
        nanoseconds * manifest.model.parameters() as f64 / 1e9
    } else {
        0.0
    }
}

/// The number of simulated periods, and how many of them are discarded as warm-up.
const PERIODS: u32 = 24;
const BEGINNING: u32 = 4;

/// A session's times, in seconds.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Pace {
    /// The time to transfer the blobs of a slot of the largest stream.
    pub transfer: f64,
    /// The time from a contribution to that stream until its certificate is used, including all
    /// messages.
    pub exchange: f64,
    /// How long a contributor keeps training without the certificate.
    pub covered: f64,
    /// Between two contributions to a stream.
    pub period: f64,
    /// The fraction of the time that a selected contributor trains.
    pub utilization: f64,
    /// Tokens counted per second, across all contributors.
    pub tokens_per_second: f64,
    /// The time until all tokens are counted.
    pub seconds: f64,
}

/// What the slots of one stream cost.
pub(super) struct Stream {
    /// The link capacity that one update uses up, in bytes.
    blob: f64,
    /// The seconds in which the voters compute the next state: first the proposer, and then the others.
    voting: f64,
    /// The seconds in which a peer without a seat then computes it.
    applying: f64,
    /// The slots whose exchanges may be under way at a time.
    overlapping: usize,
    /// Whether the round trips of an exact mean count towards the time for which its exchange blocks later ones.
    counts_trips: bool,
    /// Whether every update goes straight to all members.
    is_direct: bool,
}

/// The streams of a session whose updates have these lengths.
pub(super) fn streams(manifest: &Manifest, peers: &Peers, selected: u32, blobs: &[u64]) -> Vec<Stream> {
    let (fragments, overlapping) = (manifest.layout().fragments, manifest.overlapping_slots());
    let stream = |(values, blob): (u64, &u64)| {
        let seconds = |updates: u32| averaging_time(manifest, values, updates.into()).0 as f64 / 1e6;
        let voting = f64::from(peers.voters.min(2)) * seconds(selected);
        Stream {
            blob: *blob as f64 * ON_A_LINE,
            voting,
            applying: seconds(0),
            overlapping,
            counts_trips: manifest.counts_full_work(),
            is_direct: manifest.pushes_to_all(selected as usize),
        }
    };
    fragments.iter().map(|fragment| fragment.len).zip(blobs).map(stream).collect()
}

/// One exchange.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Exchange {
    /// How long the busiest link is occupied, or the voters compute.
    line: f64,
    /// The time until all contributors have all blobs.
    transfer: f64,
    /// The time until they also have the certificate.
    whole: f64,
}

/// The steps that a peer keeps training after a contribution, without its certificate.
fn covered(method: &Method, steps: u32) -> u64 {
    let allowed = u64::from(method.tau()) + u64::from(method.overrun_steps());
    // With a window of 2 the next slot is trained while this one is decided.
    allowed.max(u64::from(steps) * u64::from(method.window().saturating_sub(1)))
}

/// The time that the links need for one exchange of every stream.
pub(super) fn cycle(
    around: &Circumstances,
    streams: &[Stream],
    deliveries: &Deliveries,
    message_bytes: &ByRole<MessageBytes>,
) -> f64 {
    streams.iter().map(|stream| exchange(around, stream, deliveries, message_bytes).line).sum()
}

/// Plans the times of a session whose contributors take `steps` between contributions to a stream, and are `blocked` for so many
/// seconds.
pub(super) fn pace(
    manifest: &Manifest,
    around: &Circumstances,
    (steps, blocked): (u32, f64),
    streams: &[Stream],
    deliveries: &Deliveries,
    message_bytes: &ByRole<MessageBytes>,
) -> Pace {
    let exchanges: Vec<Exchange> =
        streams.iter().map(|stream| exchange(around, stream, deliveries, message_bytes)).collect();
    let largest = exchanges.iter().copied().max_by(|a, b| a.whole.total_cmp(&b.whole));
    let largest = largest.unwrap_or(Exchange { line: 0.0, transfer: 0.0, whole: 0.0 });
    let step = 1.0 / around.steps_per_second;
    let mut method = manifest.method.clone();
    method.set_period(steps);
    let stride = stride(manifest, around, message_bytes, step, steps) + blocked / f64::from(steps);
    let utilization = play(&method, stride, &exchanges) * step / stride;
    let selected = around.peers.contributors.min(u32::from(manifest.max_contributors));
    let per_step = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
    let tokens_per_second = f64::from(selected) * per_step * around.steps_per_second * utilization;
    Pace {
        transfer: largest.transfer,
        exchange: largest.whole,
        covered: covered(if method.trains_on() { &manifest.method } else { &method }, steps) as f64 * step,
        period: f64::from(steps) * step / utilization,
        utilization,
        tokens_per_second,
        seconds: around.tokens as f64 / tokens_per_second,
    }
}

/// Seconds between two steps. With a one-byte method, a peer waits for each step's list once it is too
/// far ahead.
fn stride(
    manifest: &Manifest,
    around: &Circumstances,
    message_bytes: &ByRole<MessageBytes>,
    step: f64,
    steps: u32,
) -> f64 {
    let Some(method) = manifest.method.one_byte().filter(|_| around.peers.count() > 1) else { return step };
    let line = Role::ALL.into_iter().filter(|role| around.peers.with_role(*role) > 0).map(|role| {
        let (messages, line) = (message_bytes.of(role), around.lines.of(role));
        (through(messages.sent, line.up)).max(through(messages.received, line.down)) / f64::from(steps)
    });
    // A list waits for the voters that audit other members' samples.
    let others = around.peers.contributors.min(u32::from(manifest.max_contributors)).saturating_sub(1);
    let step = step * (1.0 + f64::from(method.audit) * f64::from(others));
    let there_and_back = 2.0 * around.latency.0 as f64 / 1e6;
    let line = line.fold(0.0, f64::max);
    // The first of the steps ahead is measured while the list of the one before comes.
    step.max((step + there_and_back + line) / f64::from(method.staleness + 1)).max(line)
}

/// Seconds to transfer `bytes` at `rate`.
fn through(bytes: f64, rate: Rate) -> f64 {
    rate.limit().map_or(0.0, |limit| bytes / limit as f64)
}

/// An exchange of one stream. Followers are not waited for.
fn exchange(
    around: &Circumstances,
    &Stream { blob, voting, applying, overlapping, counts_trips, is_direct }: &Stream,
    deliveries: &Deliveries,
    message_bytes: &ByRole<MessageBytes>,
) -> Exchange {
    let peers = &around.peers;
    let present = [Role::Voter, Role::Contributor].into_iter().filter(|role| peers.with_role(*role) > 0);
    let roles: Vec<Role> = present.collect();
    let slowest = |time: &dyn Fn(Role, Line) -> f64| {
        roles.iter().map(|role| time(*role, *around.lines.of(*role))).fold(0.0, f64::max)
    };
    let line = slowest(&|role, line| {
        let (one, messages) = (deliveries.per_peer.of(role), message_bytes.of(role));
        let up = through(one.sent * blob + messages.sent, line.up);
        up.max(through(one.received * blob + messages.received, line.down))
    });
    // First the transfers that voters need: the pushes, and the fetches from mirrors.
    let first = slowest(&|role, line| {
        let one = deliveries.per_peer.of(role);
        let down = if role == Role::Voter { one.received - deliveries.forwarded } else { one.pushed };
        through(one.sent_first * blob, line.up).max(through(down * blob, line.down))
    });
    let (forwarded, Line { up, down }) = (deliveries.forwarded * blob, around.lines.voter);
    let forwarding = through(forwarded, up).max(through(forwarded, down));
    let first = first + forwarding;
    // Then, if non-voting contributors wait too, their fetches from the authors.
    let others = peers.with_role(Role::Contributor) > 0;
    let second = slowest(&|role, line| {
        let one = deliveries.per_peer.of(role);
        let down = if role == Role::Contributor { one.received - one.pushed } else { 0.0 };
        let forwarded = if role == Role::Voter { deliveries.forwarded } else { 0.0 };
        through((one.sent - one.sent_first - forwarded) * blob, line.up).max(through(down * blob, line.down))
    });
    let spreading = if others { second * deliveries.swarm.unwrap_or(1.0) } else { 0.0 };
    // Members can pass a result on only once the voters have handed it out. Where that takes longer, it is in `second` already.
    let handing_out = through(deliveries.seeded * blob, up);
    let spreading = spreading + if counts_trips && handing_out < second { handing_out } else { 0.0 };
    let transfer = (first + spreading).max(line);
    let transfer = if is_direct { line } else { transfer };
    let mut ways = 0.0;
    if peers.count() > 1 {
        let fetch = if is_direct { 0.0 } else { FETCH };
        ways += if is_direct { PUSH } else { PUSH_AND_ANNOUNCE };
        ways += if deliveries.voters_fetch { fetch } else { 0.0 };
        ways += if peers.voters > 1 { VOTES } else { 0.0 };
        ways += if others { BLOCK + fetch } else { 0.0 };
    }
    let computing = voting + if others { applying } else { 0.0 };
    let whole = transfer + ways * around.latency.0 as f64 / 1e6 + computing;
    let line = match deliveries.swarm {
        None if counts_trips => line.max(whole / overlapping as f64),
        None => line,
        // A peer pushes its next contribution only once it has the result, so the two halves do not overlap.
        Some(_) if overlapping == 1 => whole,
        // The contributors' links, the voters' links and the voters' CPUs each work on another slot.
        Some(_) => {
            let deciding = voting + VOTES * around.latency.0 as f64 / 1e6;
            let Line { up, .. } = around.lines.contributor;
            let uploading = through(deliveries.per_peer.contributor.sent_first * blob, up) + spreading;
            // With timed rounds, a fragment is sent again only after the step in which its result arrives.
            let (busiest, whole) = match counts_trips {
                true => (uploading, whole + 0.5 / around.steps_per_second),
                false => (transfer - forwarding, whole),
            };
            busiest.max(line).max(deciding).max(whole / overlapping as f64)
        }
    };
    Exchange { line, transfer, whole }
}

/// A contribution whose certificate is awaited.
struct Flight {
    stream: usize,
    ordinal: u32,
    /// The step at which training pauses until it arrives.
    limit: u64,
    ready: f64,
}

/// Simulates one peer and returns the fraction of the time that it trains.
fn play(method: &Method, step_time: f64, exchanges: &[Exchange]) -> f64 {
    let steps = method.period();
    let schedule = method.schedule();
    let cover = covered(method, steps);
    let streams = (0..exchanges.len()).map(|stream| stream as u16);
    let turns = streams.flat_map(|stream| (0..PERIODS).map(move |ordinal| (stream, ordinal)));
    let mut turns: Vec<(u64, u16, u32)> =
        turns.map(|(stream, ordinal)| (schedule.due(stream, ordinal), stream, ordinal)).collect();
    turns.sort_unstable();
    let (mut now, mut step, mut link_is_free) = (0.0_f64, 0_u64, 0.0_f64);
    let mut flights: Vec<Flight> = Vec::new();
    let mut counted_from = None;
    for (due, stream, ordinal) in turns {
        if ordinal == BEGINNING && counted_from.is_none() {
            counted_from = Some((now, step));
        }
        // Training cannot pass a limit without the certificate.
        flights.sort_by_key(|flight| flight.limit);
        while let Some(flight) = flights.first().filter(|flight| flight.limit < due) {
            now += flight.limit.saturating_sub(step) as f64 * step_time;
            (now, step) = (now.max(flight.ready), step.max(flight.limit));
            flights.remove(0);
        }
        now += (due - step) as f64 * step_time;
        step = due;
        // A slot opens once an earlier one has closed.
        let stream = usize::from(stream);
        let open = |flight: &Flight| flight.stream != stream || flight.ordinal + method.window() > ordinal;
        for closed in flights.extract_if(.., |flight| !open(flight)) {
            now = now.max(closed.ready);
        }
        let begun = now.max(link_is_free);
        link_is_free = begun + exchanges[stream].line;
        let ready = begun + exchanges[stream].whole;
        flights.push(Flight { stream, ordinal, limit: due + cover, ready });
    }
    let (from, first) = counted_from.unwrap_or((0.0, 0));
    ((step - first) as f64 * step_time / (now - from)).min(1.0)
}
