//! The default session for training a language model from scratch: TernLoCo, with the batch size, the period and the codecs
//! that reach a loss soonest with the expected peers and links.

mod short_rounds;
mod training;
mod worth;

use driftless_protocol::agreed::manifest::{EXTENSIBLE_RULES, Manifest};
use driftless_protocol::method::codec::{Codec, Ternary};
use driftless_protocol::method::{Combine, EncodedMean, Method, TernLoCo};
use driftless_protocol::model::Model;
use driftless_protocol::planner::{Circumstances, Plan};

pub use training::set_training;
pub use worth::Worth;

use crate::presets::Overrides;
use crate::sizing::{FULL_MESH, Sizing};

/// The bytes per 4,096 values that are tried for updates, and for the voters' result.
const UPDATES: [u16; 6] = [768, 520, 336, 200, 116, 64];
const RESULTS: [u16; 3] = [768, 520, 336];
/// From this many peers on, updates of this many bytes are tried too. Smaller crowds get enough rounds without them.
const THIN_UPDATES: (u32, u16) = (64, 48);
/// Twice the traffic must be worth this much more, and so must four times the blocks.
const PRICE: f64 = 0.04;
/// A period may stretch by this many periods: on a peer that is faster than the slowest, after a failure, or when more
/// peers join than expected.
const OVERRUN: u32 = 16;
/// Fragments shorten the delay of each exchange, but each needs a block and steps of its own.
const FRAGMENTS: [u64; 2] = [1, 4];
/// A fragment has at most about this many parameters, which bounds the memory of an exchange.
const LARGEST_FRAGMENT: u64 = 1 << 25;
const LONGEST_PERIOD: u32 = 240;
/// A piece of a result takes at least this many latencies to upload, since each costs messages and a disk write.
const PIECE_LATENCIES: f64 = 1.0;

/// Whether a model that is trained from scratch on a shared dataset gets these defaults. The settings that they choose together
/// must be open, and the requested `rules` must have extensions.
#[must_use]
pub fn suits(model: &Model, given: &Overrides, rules: Option<u32>) -> bool {
    let is_mean = matches!(given.combine, None | Some(Combine::Mean | Combine::EncodedMean(_)));
    let is_open =
        given.method.is_none() && given.codec.is_none() && given.learning_rate.is_none() && !given.strict;
    model.is_of_texts() && is_open && is_mean && rules.is_none_or(|rules| rules >= EXTENSIBLE_RULES)
}

/// The number of tokens that take as long as one step of Muon at most. Its plain form has 300 width^3 operations per layer, and a token
/// 72 width^2. The built-in engines save up to half of those, and PyTorch does not.
#[doc(hidden)]
#[must_use]
pub fn muon_tokens(model: &Model) -> f64 {
    4.0 * training::width(model)
}

/// The fragments that a model's size asks for. Each takes a step of the period.
fn needed_fragments(model: &Model) -> u64 {
    model.parameters().div_ceil(LARGEST_FRAGMENT).min(model.layers().into()).max(1)
}

/// The expected peers, and which settings the creator has left open.
#[derive(Debug, Clone, Copy)]
pub struct Crowd {
    /// Its speed is that at the given manifest's batch size.
    pub around: Circumstances,
    /// Whether a step also takes time for Muon's matrix products, as it does on real hardware.
    pub counts_optimizer: bool,
    /// Plans a session.
    pub plan: fn(&Manifest, &Circumstances) -> Plan,
    /// Whether the batch size is open.
    pub batch: bool,
    /// Whether the period is.
    pub period: bool,
    /// Whether the aggregation is.
    pub aggregation: bool,
}

/// A manifest with its estimates.
#[derive(Debug, Clone)]
pub struct Choice {
    /// The manifest.
    pub manifest: Manifest,
    /// The peers, with their speed at its batch size.
    pub around: Circumstances,
    /// Its plan.
    pub plan: Plan,
    /// What it is worth.
    pub worth: Worth,
}

impl Choice {
    /// Its worth, less the price of its traffic and of its blocks.
    fn merit(&self) -> f64 {
        let Plan { slots, roles, .. } = &self.plan;
        let traffic = slots * roles.voter.bytes.blobs_received.max(1.0);
        self.worth.machines.ln() - PRICE * (traffic.log2() + slots.log2() / 2.0)
    }
}

impl Crowd {
    /// Completes a manifest of a language model, whose token budget is final.
    #[must_use]
    pub fn choose(&self, given: &Manifest) -> Choice {
        let memory = (self.plan)(given, &self.around).roles.voter.memory.total();
        let batches =
            (0..20).map(|doublings| 1 << doublings).take_while(|batch| *batch <= 8 * given.training.batch);
        let batches: Vec<u32> = if self.batch { batches.collect() } else { vec![given.training.batch] };
        let thin = (self.around.peers.contributors >= THIN_UPDATES.0).then_some(THIN_UPDATES.1);
        let updates = |batch| UPDATES.into_iter().chain(thin).map(move |bytes| (batch, bytes));
        let mut choices = Vec::new();
        for (batch, bytes) in batches.into_iter().flat_map(updates) {
            for mut manifest in self.aggregations(given) {
                manifest.training.batch = batch;
                let codec = Codec::Ternary(Ternary { bytes });
                choices.extend(
                    FRAGMENTS
                        .iter()
                        .flat_map(|fragments| self.with_periods(given, &manifest, codec, *fragments)),
                );
            }
        }
        // A larger batch must not take much more memory than the model's usual one.
        choices.retain(|choice| {
            choice.manifest.training.batch <= given.training.batch
                || choice.plan.roles.voter.memory.total() <= memory + (memory / 10).max(1 << 28)
        });
        let best = choices.into_iter().max_by(|a, b| a.merit().total_cmp(&b.merit()));
        self.completed(best.expect("the smallest batch is always a choice"))
    }

    /// The number of peers beyond which twice as many would be worth less than a fifth more.
    #[must_use]
    pub fn useful_peers(&self, given: &Manifest) -> u32 {
        let worth = |contributors: u32| {
            let mut crowd = *self;
            crowd.around.peers.contributors = contributors;
            crowd.around.peers.voters = crowd.around.peers.voters.min(contributors);
            crowd.choose(given).worth.machines
        };
        let mut last = (1, worth(1));
        for peers in (1..=8).map(|doublings| 1 << doublings) {
            match worth(peers) {
                machines if machines >= 1.2 * last.1 => last = (peers, machines),
                _ => break,
            }
        }
        last.0
    }

    /// The manifest with each aggregation that is open. Voters can forward updates only if their links are the better ones.
    fn aggregations(&self, given: &Manifest) -> Vec<Manifest> {
        let [voter, contributor] = [self.around.lines.voter, self.around.lines.contributor]
            .map(|line| line.up.limit().unwrap_or(u64::MAX));
        let mut manifests = Vec::new();
        for combine in self.rules(given) {
            let mut manifest = Manifest { combine, slowest_link: self.admitted_link(given), ..given.clone() };
            manifests.push(manifest.clone());
            if combine.encoding().is_some() && self.around.peers.voters > 2 && voter > contributor {
                let mut extensions = manifest.extensions();
                extensions.forwarding = true;
                manifest.set_extensions(extensions);
                manifests.push(manifest);
            }
        }
        manifests
    }

    fn rules(&self, given: &Manifest) -> Vec<Combine> {
        let peers = self.around.peers;
        if !self.aggregation {
            return vec![given.combine];
        }
        let encoded =
            RESULTS.map(|bytes| EncodedMean { codec: Codec::Ternary(Ternary { bytes }), pieces: 16 });
        let encoded = encoded.into_iter().filter(|_| peers.count() > peers.voters).map(Combine::EncodedMean);
        (peers.contributors <= FULL_MESH).then_some(Combine::Mean).into_iter().chain(encoded).collect()
    }

    /// The manifest with this codec, at the shortest period that the links allow and at longer ones.
    fn with_periods(
        &self,
        given: &Manifest,
        manifest: &Manifest,
        codec: Codec,
        fragments: u64,
    ) -> Vec<Choice> {
        let mut period =
            if self.period { needed_fragments(&given.model) as u32 } else { given.method.period() };
        let mut choices = Vec::new();
        loop {
            let choice = self.estimate(given, self.with_method(manifest.clone(), period, codec, fragments));
            let Plan { steps, pace, .. } = choice.plan;
            let needed = (f64::from(steps) / pace.utilization).round() as u32;
            let is_last = !self.period || period >= LONGEST_PERIOD || choices.len() == 3;
            if is_last || needed <= period {
                choices.push(choice);
            }
            if is_last {
                return choices;
            }
            period = if needed > period { needed } else { (3 * period).div_ceil(2) }.min(LONGEST_PERIOD);
        }
    }

    fn with_method(
        &self,
        mut manifest: Manifest,
        period: u32,
        codec: Codec,
        fewest_fragments: u64,
    ) -> Manifest {
        let (parameters, layers) = (manifest.model.parameters(), manifest.model.layers());
        let fragments = needed_fragments(&manifest.model)
            .max(fewest_fragments)
            .min(layers.into())
            .min(period.max(1).into());
        // The more peers there are, the less of what one of them has not sent is worth keeping in its parameters.
        let gamma = 2.0 / self.around.peers.contributors.max(4) as f32;
        let (eta, beta) = (1.0, 1.0 - gamma);
        let method =
            TernLoCo { fragments: fragments as u16, period, eta, gamma, beta, codec, overrun: OVERRUN };
        manifest.method = Method::TernLoCo(method);
        manifest.max_contributors = self.around.peers.contributors.clamp(64, 256) as u16;
        if let Combine::EncodedMean(encoding) = &mut manifest.combine
            && self.aggregation
        {
            let rate = self.around.lines.contributor.up.limit().unwrap_or(u64::MAX) as f64;
            let smallest = (PIECE_LATENCIES * rate * self.around.latency.0 as f64 / 1e6).clamp(1.0, 32_768.0);
            let bytes = encoding.codec.encoded_len((parameters / fragments) as usize);
            encoding.pieces = (bytes as f64 / smallest).clamp(1.0, encoding.pieces.into()) as u8;
        }
        manifest
    }

    fn estimate(&self, given: &Manifest, manifest: Manifest) -> Choice {
        let overhead = if self.counts_optimizer { muon_tokens(&given.model) } else { 0.0 };
        let time = |of: &Manifest| f64::from(of.training.batch) * f64::from(of.model.context()) + overhead;
        let steps_per_second = self.around.steps_per_second * time(given) / time(&manifest);
        let around = Circumstances { steps_per_second, ..self.around };
        let plan = (self.plan)(&manifest, &around);
        Choice { worth: Worth::of(&manifest, &around, &plan, overhead), manifest, around, plan }
    }

    /// The minimum bandwidth. A link is not refused for being slower than a default that this session does not need.
    fn admitted_link(&self, manifest: &Manifest) -> u64 {
        let links = [self.around.lines.voter.up, self.around.lines.contributor.up];
        links
            .into_iter()
            .filter_map(|up| up.limit())
            .map(|rate| rate.div_ceil(2))
            .fold(manifest.slowest_link, u64::min)
    }

    /// Adds the settings that follow from the chosen ones.
    fn completed(&self, mut choice: Choice) -> Choice {
        let Choice { manifest, around, plan, worth } = &choice;
        let mut manifest = Sizing::limits(manifest.clone(), plan, around);
        set_training(&mut manifest, worth.rounds * f64::from(plan.steps));
        let mut extensions = manifest.extensions();
        extensions.outer_gain = true;
        manifest.set_extensions(extensions);
        if manifest.combine.encoding().is_some() {
            // A peer that is further behind downloads a snapshot, which is far larger than the results of as many rounds.
            manifest.snapshot_every =
                manifest.snapshot_every.saturating_mul(manifest.method.fragments().into());
        }
        manifest.slowest_link = self.admitted_link(&manifest);
        choice.manifest = Manifest { rules: EXTENSIBLE_RULES, max_lag: manifest.usual_max_lag(), ..manifest };
        choice
    }
}
