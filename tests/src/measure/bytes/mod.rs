//! `driftless-measure bytes`: measures the traffic per certified sample of the one-byte-per-sample methods.
//!
//! Each peer is a process in its own network namespace, and the kernel counts everything on its interface:
//! IP, UDP, QUIC, acknowledgements, lists, signatures, votes, blocks and gossip. The counters are read
//! whenever a batch is certified, so that its sequencer can be distinguished from the other peers.

mod args;
mod session;

use driftless_tests::peers::failure::Failure;
use serde_json::json;

pub use args::Arguments;
use session::Measured;

/// Whether a sample costs no more than is allowed.
pub fn run(args: &Arguments) -> Result<bool, Failure> {
    let path = tempfile::Builder::new().prefix("driftless-bytes-").tempdir();
    let path = path.map_err(Failure::system("a temporary folder"))?;
    let measured = session::run(args, path.path())?;
    let naive = naive(args);
    if args.json {
        println!("{}", object(args, &measured, naive));
    } else {
        let Measured { follows, orders, idle, steps_per_second, .. } = measured;
        println!(
            "{} peers x {} samples, {} steps per certificate: {steps_per_second:.1} steps per second\nIP \
             bytes sent and received per certified sample:\n{follows:>8.3}  at a peer other than the \
             sequencer\n{orders:>8.3}  at the sequencer\n{naive:>8.1}  if every sample were a message to \
             every peer (calculated)\n{idle:>8.1}  bytes per second while training is paused",
            args.peers, args.samples, args.batch_steps
        );
    }
    Ok(measured.follows <= args.allowed)
}

/// The cost of sending each sample to every other peer: one byte plus 53 bytes of IPv4, UDP and QUIC headers,
/// sent or received.
fn naive(args: &Arguments) -> f64 {
    let others = f64::from(args.peers) - 1.0;
    let (sent, received) = (others, others);
    54.0 * (sent + received) / f64::from(args.peers)
}

fn object(args: &Arguments, measured: &Measured, naive: f64) -> serde_json::Value {
    json!({"event": "measured", "check": "B4", "peers": args.peers, "samples": args.samples,
        "batch_steps": args.batch_steps, "batches": measured.batches, "certified_samples": measured.samples,
        "steps_per_second": measured.steps_per_second, "bytes_per_sample": measured.follows,
        "bytes_per_sample_ordering": measured.orders, "naive": naive, "idle_bytes_per_second": measured.idle})
}
