//! What a scenario with `real-costs` charges besides training and blobs. The times are those of one core of a 2 GHz Xeon.

use driftless_presets::planning::muon_tokens;
use driftless_protocol::agreed::block::Slot;
use driftless_protocol::agreed::manifest::{Manifest, Optimizer};
use driftless_protocol::agreed::transition::CandidateJob;
use driftless_protocol::basics::time::Span;
use driftless_protocol::session::contribute::worker::Work;

use crate::engine::EngineKind;
use crate::transfers::Transfer;
use crate::world::World;

/// The nanoseconds per value in which the training thread copies a fragment and applies its correction, and in which another
/// thread encodes it.
const COPYING: u64 = 1;
const MERGING: u64 = 2;
const ENCODING: u64 = 15;
/// The nanoseconds of an exact mean, per value of the state and per byte of an update.
const OUTER_STEP: u64 = 15;
const UPDATE_BYTE: u64 = 45;

/// The number of tokens that take as long as one step, at a speed that was `measured` at this batch size and includes the optimizer.
pub(crate) fn step_tokens(manifest: &Manifest, measured: u32) -> f64 {
    let has_muon = matches!(manifest.training.optimizer, Optimizer::Muon { .. });
    let optimizer = if has_muon { muon_tokens(&manifest.model) } else { 0.0 };
    let [own, measured] = [manifest.training.batch, measured]
        .map(|batch| f64::from(batch) * f64::from(manifest.model.context()));
    measured * (own + optimizer) / (measured + optimizer)
}

impl World {
    pub(crate) fn has_real_costs(&self) -> bool {
        matches!(&self.peers[0].setup.engine, EngineKind::CpuWith(part) if part.task.has_real_costs)
    }

    /// The time that a command of the engine spends on an exchange.
    pub(crate) fn exchange_work(&self, work: &Work) -> Span {
        let (fragment, nanoseconds) = match work {
            _ if !self.has_real_costs() => return Span::ZERO,
            Work::Encode { slot, .. } => (usize::from(slot.stream), COPYING),
            Work::Merge { fragment, .. } | Work::Rebase { fragment, .. } => (*fragment, MERGING),
            _ => return Span::ZERO,
        };
        Span(self.charter.lengths[fragment] as u64 * nanoseconds / 1000)
    }

    /// The time that the rest of an encoding for this slot takes beside training.
    pub(crate) fn encoding_time(&mut self, slot: Slot) -> Span {
        match self.has_real_costs() {
            true => Span(self.charter.lengths[usize::from(slot.stream)] as u64 * ENCODING / 1000),
            false => self.steps.around(self.encoding.unwrap_or_default(), 1000),
        }
    }

    /// The time of an exact mean. That of an encoded one is charged in every simulation.
    pub(crate) fn exact_mean_time(&self, job: &CandidateJob) -> Span {
        let manifest = &self.charter.manifest;
        let time = |(stream, updates): (u16, usize)| {
            let values = self.charter.lengths[usize::from(stream)];
            OUTER_STEP * values as u64 + UPDATE_BYTE * updates as u64 * manifest.method.usual_bytes(values)
        };
        let is_charged = self.has_real_costs() && manifest.combine.encoding().is_none();
        Span(if is_charged { job.updates().map(time).sum::<u64>() / 1000 } else { 0 })
    }

    /// The trips of a transfer besides that of its bytes. A fetch is requested, and a push is offered, accepted and acknowledged.
    pub(crate) fn handshake(&self, transfer: &Transfer) -> Span {
        let trips = if transfer.push.is_some() { 3 } else { 1 };
        self.network.latency(transfer.from, transfer.to).times(if self.has_real_costs() { trips } else { 0 })
    }

    /// The bytes of control messages that a peer has sent since its last blob. The next blob waits for them on the uplink.
    pub(crate) fn take_message_bytes(&mut self, peer: usize) -> u64 {
        let sent = if self.has_real_costs() { self.peers[peer].traffic.messages_sent } else { 0 };
        sent - std::mem::replace(&mut self.peers[peer].charged_bytes, sent)
    }
}
