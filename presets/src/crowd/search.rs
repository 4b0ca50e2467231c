//! Searches the settings that reach a loss soonest.
//!
//! Each setting in turn takes the best of all its values, until none improves. The values reach beyond what is useful, so the
//! result lies at an end only where the protocol has one, such as the finest ternary codec.

use driftless_protocol::agreed::manifest::{EXTENSIBLE_RULES, Manifest};
use driftless_protocol::method::codec::{Codec, Ternary};
use driftless_protocol::method::{Combine, EncodedMean, Method, StreamingDiLoCo, TernLoCo};
use driftless_protocol::model::Model;
use driftless_protocol::planner::{Circumstances, Peers, Plan, blocked_seconds, has_fast_voters};

use super::training::{adjust_to_crowd, set_training};
use super::worth::Workload;
use super::{Choice, Crowd, Worth, muon_tokens};
use crate::seats;
use crate::sizing::{FULL_MESH, Sizing};

/// The bytes per 4,096 values that are tried for updates, and for the voters' result.
pub(super) const UPDATES: [u16; 14] = [768, 640, 520, 420, 336, 260, 200, 160, 116, 88, 64, 48, 32, 16];
pub(super) const RESULTS: [u16; 6] = [768, 520, 336, 200, 116, 64];
/// Twice the traffic must be worth this much more, and so must four times the blocks.
const PRICE: f64 = 0.015;
/// Each further faulty voter that the seats tolerate may cost this much of the worth.
const TOLERANCE: f64 = 0.005;
/// A period may stretch by this many periods: on a peer that is faster than the slowest, after a failure, or when more
/// peers join than expected.
const OVERRUN: u32 = 16;
/// A fragment has at most about this many parameters, which bounds the memory of an exchange.
const LARGEST_FRAGMENT: u64 = 1 << 25;
/// A piece of a result takes at least this many latencies to upload, since each costs messages and a disk write.
const PIECE_LATENCIES: f64 = 1.0;
/// One in this many members is expected to have a fast line.
const MEMBERS_PER_FAST_LINE: u32 = 16;
/// The largest batch size that a manifest allows.
const MAX_BATCH: u64 = 1 << 20;
/// The fewest and the most contributors of a slot to which a larger crowd is limited.
const SELECTED: [u32; 2] = [4, 256];

/// The search for one session.
#[derive(Debug, Clone)]
pub(crate) struct Search {
    pub crowd: Crowd,
    /// The manifest that is completed.
    pub given: Manifest,
    /// The numbers of seats to choose from, unless that is settled.
    pub seats: Vec<u32>,
    /// Whether fewer than all members may be selected. An assumed speed is no reason to leave any of them idle.
    pub may_have_reserves: bool,
    /// Whether the exact mean is tried beside an encoded one.
    pub tries_exact_mean: bool,
    /// A quarter of the peers is this many times as fast as the others.
    pub spread: f64,
}

/// The settings from which all others follow.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Point {
    pub selected: u32,
    pub voters: u32,
    pub batch: u32,
    pub codec: Codec,
    pub combine: Combine,
    pub forwarding: bool,
    /// Fragments shorten the delay of each exchange, but each needs a block and steps of its own.
    pub fragments: u32,
}

impl Choice {
    /// Its worth, less the price of its traffic and of its blocks, and with a bonus for tolerating faults.
    pub(super) fn merit(&self) -> f64 {
        let Plan { slots, roles, .. } = &self.plan;
        let traffic = slots * roles.voter.bytes.blobs_received.max(1.0);
        self.worth.machines.ln() - PRICE * (traffic.log2() + slots.log2() / 2.0)
            + TOLERANCE * f64::from((self.around.peers.voters - 1) / 3)
    }
}

pub(super) fn ternary(bytes: u16) -> Codec {
    Codec::Ternary(Ternary { bytes })
}

fn doublings(first: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(Some(first), |value| value.checked_mul(2))
}

/// The fragments that a model's size asks for.
pub(super) fn needed_fragments(model: &Model) -> u32 {
    model.parameters().div_ceil(LARGEST_FRAGMENT).min(model.layers().into()).max(1) as u32
}

impl Search {
    /// A search for equally fast peers, whose voters are settled.
    pub(crate) fn new(crowd: Crowd, given: Manifest) -> Search {
        Search {
            crowd,
            given,
            seats: Vec::new(),
            may_have_reserves: false,
            tries_exact_mean: true,
            spread: 1.0,
        }
    }

    /// The best session. If more contributors would be worth less than fewer, the other members may be reserves.
    pub(crate) fn choose(&self) -> Choice {
        let all = self.crowd.around.peers.contributors.min(SELECTED[1]);
        let fewer: Vec<u32> = doublings(SELECTED[0]).take_while(|selected| *selected < all).collect();
        let mut best = self.best_for(all);
        for selected in fewer.into_iter().rev().filter(|_| self.may_have_reserves) {
            // No contributors are worth more than their number.
            let other = (f64::from(selected) > best.worth.machines).then(|| self.best_for(selected));
            best = other.filter(|other| other.worth.machines > best.worth.machines).unwrap_or(best);
        }
        let mut best = self.completed(best);
        adjust_to_crowd(&mut best.manifest, best.plan.drawn, best.plan.steps);
        best
    }

    /// The number of peers beyond which twice as many would be worth less than a fifth more.
    pub(crate) fn useful_peers(&self) -> u32 {
        let worth = |contributors: u32| {
            let mut search = self.clone();
            let peers = &mut search.crowd.around.peers;
            (peers.contributors, peers.voters) = (contributors, peers.voters.min(contributors));
            search.best_for(contributors).worth.machines
        };
        let mut last = (1, worth(1));
        for peers in doublings(2).take_while(|peers| *peers <= SELECTED[1]) {
            match worth(peers) {
                machines if machines >= 1.2 * last.1 => last = (peers, machines),
                _ => break,
            }
        }
        last.0
    }

    /// The best session with this many contributors in a slot. The exact and the encoded mean call for different settings, so
    /// each has a search of its own.
    fn best_for(&self, selected: u32) -> Choice {
        let Search { crowd, given, .. } = self;
        let peers = crowd.around.peers;
        let voters = self.seats.first().map_or(peers.voters, |seats| peers.voters.min(*seats));
        let exact = (self.tries_exact_mean && peers.contributors <= FULL_MESH || peers.count() <= voters)
            .then_some(vec![Combine::Mean]);
        let encoded =
            RESULTS.map(|bytes| Combine::EncodedMean(EncodedMean { codec: ternary(bytes), pieces: 16 }));
        let families = match crowd.aggregation {
            true => exact.into_iter().chain((peers.count() > voters).then(|| encoded.to_vec())).collect(),
            false => vec![vec![given.combine]],
        };
        let (batch, fragments) = (given.training.batch, needed_fragments(&given.model));
        let climbed = families.iter().map(|rules| {
            let (codec, combine) = (ternary(UPDATES[6]), rules[0]);
            self.climb(Point { selected, voters, batch, codec, combine, forwarding: false, fragments }, rules)
        });
        climbed.max_by(|a, b| a.merit().total_cmp(&b.merit())).expect("one aggregation is always possible")
    }

    fn climb(&self, mut point: Point, rules: &[Combine]) -> Choice {
        let usual = (self.crowd.plan)(&self.given, &self.crowd.around).roles.voter.memory.total();
        // A larger batch must not take much more memory than the model's usual one.
        let fits = |choice: &Choice| {
            choice.manifest.training.batch <= self.given.training.batch
                || choice.plan.roles.voter.memory.total() <= usual + (usual / 10).max(1 << 28)
        };
        let (mut best, mut tried) = (self.with_best_period(point), vec![point]);
        loop {
            let start = point;
            for setting in [Search::batches, Search::codecs, Search::roles] {
                for other in setting(self, point, rules) {
                    if !tried.contains(&other) {
                        tried.push(other);
                        let choice = self.with_best_period(other);
                        if choice.merit() > best.merit() && fits(&choice) {
                            (point, best) = (other, choice);
                        }
                    }
                }
            }
            if point == start {
                return best;
            }
        }
    }

    /// Every batch size that leaves a peer a step, with every number of fragments. Each fragment takes a step of the period.
    fn batches(&self, point: Point, _: &[Combine]) -> Vec<Point> {
        let model = &self.given.model;
        let samples = self.crowd.around.tokens / u64::from(model.context()) / u64::from(point.selected);
        let batches: Vec<u32> = match self.crowd.batch {
            true => doublings(1).take_while(|batch| u64::from(*batch) <= samples.min(MAX_BATCH)).collect(),
            false => vec![point.batch],
        };
        let (needed, layers) = (needed_fragments(model), u32::from(model.layers()));
        let counts =
            doublings(1).take_while(|count| *count < layers).chain([layers]).filter(|count| *count > needed);
        let counts = counts.chain([needed]);
        counts
            .flat_map(|fragments| batches.iter().map(move |&batch| Point { batch, fragments, ..point }))
            .collect()
    }

    fn codecs(&self, point: Point, rules: &[Combine]) -> Vec<Point> {
        let with = |&combine| UPDATES.map(|bytes| Point { codec: ternary(bytes), combine, ..point });
        rules.iter().flat_map(with).collect()
    }

    /// The numbers of voters, and whether they forward the updates in any case. They can only if their links are the better ones.
    fn roles(&self, point: Point, _: &[Combine]) -> Vec<Point> {
        let Circumstances { peers, lines, .. } = self.crowd.around;
        let [voter, contributor] =
            [lines.voter, lines.contributor].map(|line| line.up.limit().unwrap_or(u64::MAX));
        let is_encoded = point.combine.encoding().is_some();
        // A single seat that no fast line can fill would keep all voters from serving the members.
        let most = if is_encoded && voter <= contributor {
            peers.contributors / MEMBERS_PER_FAST_LINE
        } else {
            u32::MAX
        };
        let seats = self.seats.iter().enumerate().filter(|(index, seats)| *index == 0 || **seats <= most);
        let counts = seats.map(|(_, seats)| peers.voters.min(*seats)).chain([point.voters]);
        let points = counts.filter(|voters| !is_encoded || *voters < peers.count()).flat_map(|voters| {
            let may_forward = is_encoded && voters > 2 && voter > contributor;
            [false, may_forward].map(|forwarding| Point { voters, forwarding, ..point })
        });
        points.collect()
    }

    /// The session at the shortest period that the links allow, or at a longer one while that is better.
    fn with_best_period(&self, point: Point) -> Choice {
        if !self.crowd.period {
            return self.estimate(point, self.given.method.period());
        }
        // The samples of a period and of its overrun must fit into a lease.
        let longest = StreamingDiLoCo::MAX_STEPS.min(u32::MAX / (OVERRUN + 2) / point.batch);
        let (mut period, mut best) = (point.fragments, None::<Choice>);
        loop {
            let choice = self.estimate(point, period);
            // No period is long enough to end the time for which copies block training.
            let blocked = if self.crowd.counts_optimizer { blocked_seconds(&choice.manifest) } else { 0.0 };
            let needed =
                ((choice.plan.pace.period - blocked) * choice.around.steps_per_second).round() as u32;
            if needed > period && period < longest {
                period = needed.min(longest);
            } else if let Some(best) = best.take_if(|best| best.merit() >= choice.merit()) {
                return best;
            } else if period >= longest || point.selected == 1 {
                return choice;
            } else {
                (period, best) = ((3 * period).div_ceil(2).min(longest), Some(choice));
            }
        }
    }

    /// The session with these settings.
    pub(super) fn estimate(&self, point: Point, period: u32) -> Choice {
        let Search { crowd, given, .. } = self;
        let (manifest, overhead) = (self.manifest(point, period), self.overhead());
        let time = |of: &Manifest| f64::from(of.training.batch) * f64::from(of.model.context()) + overhead;
        let steps_per_second = crowd.around.steps_per_second * time(given) / time(&manifest);
        let peers = Peers { voters: point.voters, ..crowd.around.peers };
        self.evaluate(manifest, Circumstances { peers, steps_per_second, ..crowd.around })
    }

    /// The estimates for a manifest of this search, with peers whose speed is that at its batch size.
    pub(crate) fn evaluate(&self, manifest: Manifest, around: Circumstances) -> Choice {
        // A round waits for the links of its own contributors, however rarely each is selected. The other members download the
        // updates from those. They pass a result on themselves, with uplinks that are otherwise idle.
        let Peers { contributors: all, voters, followers } = around.peers;
        let contributors = all.min(manifest.max_contributors.into()).max(voters);
        let waiting = if manifest.combine.encoding().is_some() && contributors > voters {
            0
        } else {
            all - contributors
        };
        let peers = Peers { contributors, voters, followers: followers + waiting };
        let plan = (self.crowd.plan)(&manifest, &Circumstances { peers, ..around });
        let workload = Workload { overhead: self.overhead(), spread: self.spread };
        Choice { worth: Worth::of(&manifest, &around, &plan, workload), manifest, around, plan }
    }

    fn overhead(&self) -> f64 {
        if self.crowd.counts_optimizer { muon_tokens(&self.given.model) } else { 0.0 }
    }

    fn manifest(&self, point: Point, period: u32) -> Manifest {
        let Point { selected, voters, batch, codec, combine, forwarding, fragments } = point;
        let (around, mut manifest) = (&self.crowd.around, self.given.clone());
        let fragments = fragments.min(manifest.model.layers().into()).min(period.max(1));
        // The more peers there are, the less of what one of them has not sent is worth keeping in its parameters.
        let gamma = 2.0 / selected.max(4) as f32;
        let (eta, beta) = (1.0, 1.0 - gamma);
        let method =
            TernLoCo { fragments: fragments as u16, period, eta, gamma, beta, codec, overrun: OVERRUN };
        (manifest.method, manifest.combine, manifest.training.batch) =
            (Method::TernLoCo(method), combine, batch);
        let has_reserves = selected < around.peers.contributors;
        manifest.max_contributors = if has_reserves { selected } else { selected.max(FULL_MESH) } as u16;
        manifest.slowest_link = self.admitted_link(&manifest);
        if let Combine::EncodedMean(encoding) = &mut manifest.combine
            && self.crowd.aggregation
        {
            let rate = around.lines.contributor.up.limit().unwrap_or(u64::MAX) as f64;
            let smallest = (PIECE_LATENCIES * rate * around.latency.0 as f64 / 1e6).clamp(1.0, 32_768.0);
            let bytes =
                encoding.codec.encoded_len((manifest.model.parameters() / u64::from(fragments)) as usize);
            encoding.pieces = (bytes as f64 / smallest).clamp(1.0, encoding.pieces.into()) as u8;
        }
        seats::arrange(&mut manifest, (voters < around.peers.voters).then_some(voters));
        // Fast voters forward the updates by themselves, and stop when they are replaced by slow ones.
        let is_automatic =
            has_fast_voters(&manifest, &Circumstances { peers: Peers { voters, ..around.peers }, ..*around });
        let mut extensions = manifest.extensions();
        extensions.forwarding = forwarding && !is_automatic;
        extensions.reserves = has_reserves && self.may_have_reserves;
        manifest.set_extensions(extensions);
        manifest
    }

    /// The minimum bandwidth. A link is not refused for being slower than a default that this session does not need.
    fn admitted_link(&self, manifest: &Manifest) -> u64 {
        let lines = self.crowd.around.lines;
        let rates = [lines.voter.up, lines.contributor.up].into_iter().filter_map(|up| up.limit());
        rates.map(|rate| rate.div_ceil(2)).fold(manifest.slowest_link, u64::min)
    }

    /// Adds the settings that follow from the chosen ones, as for a few peers.
    pub(super) fn completed(&self, mut choice: Choice) -> Choice {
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
