//! `driftless bench slot`: measures slot latency with almost no training.
//!
//! It runs a demo of a model with one million float32 parameters and one short step per slot, so the time
//! goes to announcing, fetching, aggregating, consensus and applying. A slot lasts from its first
//! announcement until the last peer has applied its block, as observed by this process.

use std::ops::Add;

use driftless_presets::NamedMethod;
use serde::Serialize;

use super::processes::Processes;
use super::setup::{self, Plan};
use super::table::Table;
use super::totals::{Peer, Totals};
use super::{Workspace, summary};
use crate::cli::commands::bench::BenchSlotOptions;
use crate::cli::commands::new::SessionFlags;
use crate::error::CommandError;
use crate::terminal::output::Output;
use crate::terminal::signals::Signals;
use driftless_network::blobs::bench::median;
use driftless_network::disk_use::DiskUse;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::device::Device;

/// Slots before the first measured one.
const WARM_UP: u32 = 3;

/// What was measured.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct SlotReport {
    measured: &'static str,
    parameters: u64,
    peers: usize,
    slots: usize,
    /// Contributions counted per slot, mean.
    counted: f64,
    /// From the first announcement to the state applied everywhere, median.
    seconds: f64,
    fastest: f64,
    slowest: f64,
    /// Bytes that a peer sent per slot, mean over peers and slots.
    bytes_per_peer: f64,
    /// The same in multiples of the model.
    times_model: f64,
    /// Disk cost per peer and slot: fsyncs, bytes, and seconds summed over threads.
    fsyncs: f64,
    bytes_written: f64,
    disk_seconds: f64,
    /// The disk time as a share of the slot's duration.
    disk_share: f64,
    replicas_identical: bool,
}

/// Measures slots.
pub(crate) async fn run(options: &BenchSlotOptions, output: Output) -> Result<(), CommandError> {
    let plan = plan(options);
    let workspace = Workspace::new(None)?;
    let stage = setup::prepare(&plan, workspace.path(), output)?;
    let dirs: Vec<_> = stage.children.iter().map(|child| child.dir.clone()).collect();
    output.note(&format!(
        "{} rounds of {} parameters in f32 among {} peers",
        options.slots, stage.facts.parameters, plan.peers
    ));
    // Only the result goes to standard output.
    let quiet = Table::hidden();
    let totals = Processes::new(stage, quiet, Output::new(false), Signals::new()?).run().await?;
    let report = report(
        &totals,
        summary::Summary::of(&totals, &dirs, &std::collections::BTreeMap::new()).replicas_identical,
    );
    output.result(&report, || {
        format!(
            "median round latency {:.0} ms ({:.0} to {:.0}), from the first announcement until every peer \
             has applied the block. Per round, each peer sends {} ({:.2} times the model size), waits for \
             {:.0} fsyncs and writes {} in {:.0} ms ({:.0}% of the round)",
            report.seconds * 1e3,
            report.fastest * 1e3,
            report.slowest * 1e3,
            bytes(report.bytes_per_peer as u64),
            report.times_model,
            report.fsyncs,
            bytes(report.bytes_written as u64),
            report.disk_seconds * 1e3,
            report.disk_share * 100.0
        )
    });
    Ok(())
}

fn plan(options: &BenchSlotOptions) -> Plan {
    const CONTEXT: u64 = 8;
    Plan {
        peers: options.peers.into(),
        session: SessionFlags {
            model: Some(format!("gpt:1-4-280-{CONTEXT}")),
            method: Some(NamedMethod::Synchronous),
            batch: Some(1),
            stop_at: Some(u64::from(options.slots + WARM_UP) * u64::from(options.peers) * CONTEXT),
            ..SessionFlags::default()
        },
        threads: 1,
        devices: vec![Device::Cpu],
        // Exclude checkpoints from the measurement.
        arguments: vec!["--checkpoint-every".into(), "1000000".into()],
    }
}

fn report(totals: &Totals, replicas_identical: bool) -> SlotReport {
    let facts = totals.facts;
    let measured = totals.slots.values().skip(WARM_UP as usize);
    let seconds: Vec<f64> = measured
        .filter_map(|slot| Some(slot.applied?.saturating_sub(slot.announced).as_secs_f64()))
        .collect();
    let sent: u64 = totals.peers.iter().map(Peer::bytes_sent).sum();
    let slots = totals.slots.len().max(1) as f64;
    let bytes_per_peer = sent as f64 / facts.peers as f64 / slots;
    let model = 4.0 * facts.parameters as f64;
    let disk = totals.peers.iter().map(Peer::disk_use).fold(DiskUse::default(), DiskUse::add);
    let per_slot = |total: f64| total / facts.peers as f64 / slots;
    let disk_seconds = per_slot(disk.seconds);
    let typical = median(&seconds);
    SlotReport {
        measured: "slot",
        parameters: facts.parameters,
        peers: facts.peers,
        slots: seconds.len(),
        counted: totals.counted_bytes() as f64 / model / slots,
        seconds: typical,
        fastest: seconds.iter().copied().fold(f64::INFINITY, f64::min),
        slowest: seconds.iter().copied().fold(0.0, f64::max),
        bytes_per_peer,
        times_model: bytes_per_peer / model,
        fsyncs: per_slot(disk.fsyncs as f64),
        bytes_written: per_slot(disk.bytes_written as f64),
        disk_seconds,
        disk_share: if typical > 0.0 { disk_seconds / typical } else { 0.0 },
        replicas_identical,
    }
}
