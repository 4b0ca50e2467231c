//! Searches the settings that reach a loss soonest.
//!
//! Each setting in turn takes the best of all its values, until none improves. The values reach beyond what is useful, so the
//! result lies at an end only where the protocol has one, such as the finest ternary codec.

use driftless_protocol::agreed::manifest::{Admission, Manifest};
use driftless_protocol::method::codec::{Codec, Ternary};
use driftless_protocol::method::{Combine, EncodedMean, StreamingDiLoCo};
use driftless_protocol::model::Model;
use driftless_protocol::planner::{Circumstances, Plan, blocked_seconds};

use super::{Choice, Recipe, SearchSpace};
use crate::settings::PEERS;

/// The bytes per 4,096 values that are tried for updates, and for the voters' result.
const UPDATES: [u16; 14] = [768, 640, 520, 420, 336, 260, 200, 160, 116, 88, 64, 48, 32, 16];
pub(super) const RESULTS: [u16; 6] = [768, 520, 336, 200, 116, 64];
/// Those for a script. More gain nothing, and fewer have not been tried with its optimizers.
const SCRIPT_UPDATES: std::ops::RangeInclusive<u16> = 116..=640;
/// Those for fine-tuning. Fewer lose more than their rounds gain, and more cost rounds if the peers are faster than expected.
const TUNING_UPDATES: std::ops::RangeInclusive<u16> = 116..=336;
/// Twice the traffic must be worth this much more, and so must four times the blocks.
const PRICE: f64 = 0.015;
/// Each further faulty voter that the seats tolerate may cost this much of the speedup.
const TOLERANCE: f64 = 0.005;
/// A period may stretch by this many periods: on a peer that is faster than the slowest, after a failure, or when more
/// peers join than expected.
pub(super) const OVERRUN: u32 = 16;
/// A fragment has at most about this many parameters, which bounds the memory of an exchange.
const LARGEST_FRAGMENT: u64 = 1 << 25;
/// One in this many members is expected to have a fast line.
const MEMBERS_PER_FAST_LINE: u32 = 16;
/// The largest batch size that a manifest allows.
const MAX_BATCH: u64 = 1 << 20;
/// A session for any number of peers has at least this many steps in all, unless the model's usual batch size gives fewer.
const LONE_STEPS: u64 = 1000;
/// With fewer bits per parameter in a whole session, much of the work would never leave the residuals. Such a job is over before
/// others have downloaded its model, so it gets the finest codecs and the preset's period.
const MIN_BITS: f64 = 3.0;
/// The fewest and the most contributors of a slot to which a larger session is limited.
const SELECTED: [u32; 2] = [4, 256];
/// Beyond this many members, most peers are not connected to a contribution's author.
pub(super) const FULL_MESH: u32 = 64;
/// A preset is changed only until its members train for this share of their time, ...
pub(crate) const UTILIZATION: f64 = 0.95;
/// ... and gets no longer a period than this. Peers drift apart in longer ones.
const LONGEST_PRESET: u32 = 240;

/// The search for one session.
#[derive(Debug, Clone)]
pub(crate) struct Search {
    pub space: SearchSpace,
    /// The manifest that is completed.
    pub given: Manifest,
    pub recipe: Recipe,
    pub has_open_codec: bool,
    pub has_open_fragments: bool,
    /// The numbers of seats to choose from, unless that is settled.
    pub seats: Vec<u32>,
    /// Whether the speed was given, and not assumed.
    pub knows_speed: bool,
    /// Whether the number of peers is a guess. The mean is then encoded, since an exact one would starve a larger session.
    pub is_for_any_count: bool,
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
    pub(crate) fn new(space: SearchSpace, given: Manifest, recipe: Recipe) -> Search {
        Search {
            space,
            given,
            recipe,
            has_open_codec: recipe != Recipe::Preset,
            has_open_fragments: matches!(recipe, Recipe::Scratch | Recipe::Pretrained),
            seats: Vec::new(),
            knows_speed: false,
            is_for_any_count: false,
            spread: 1.0,
        }
    }

    /// A choice's speedup, less the price of its traffic and of its blocks, and with a bonus for tolerating faults. A preset has no
    /// estimate of its speedup, and should keep its members busy in rounds that are as short as its own.
    pub(super) fn merit(&self, choice: &Choice) -> f64 {
        let Plan { slots, roles, pace, steps, .. } = &choice.plan;
        let traffic = slots * roles.voter.bytes.blobs_received.max(1.0);
        let merit = match self.recipe {
            Recipe::Preset => {
                pace.utilization.min(UTILIZATION).ln() / (1.0 - UTILIZATION) - f64::from(*steps).ln()
            }
            // A script's length is often unknown, and with it what its traffic gains.
            Recipe::Script => choice.speedup.machines.ln(),
            _ => choice.speedup.machines.ln() - PRICE * (traffic.log2() + slots.log2() / 2.0),
        };
        merit + TOLERANCE * f64::from((choice.around.peers.voters - 1) / 3)
    }

    /// Whether fewer than all members may be selected. A guess is no reason to leave any of them idle.
    pub(super) fn may_have_reserves(&self) -> bool {
        let is_estimated = matches!(self.recipe, Recipe::Scratch | Recipe::Pretrained);
        is_estimated && self.knows_speed && !self.is_for_any_count && self.given.admission != Admission::Open
    }

    /// The best session. If more contributors would be worth less than fewer, the other members may be reserves.
    pub(crate) fn choose(&self) -> Choice {
        let all = self.space.around.peers.contributors.min(SELECTED[1]);
        let fewer: Vec<u32> = doublings(SELECTED[0]).take_while(|selected| *selected < all).collect();
        let mut best = self.best_for(all);
        for selected in fewer.into_iter().rev().filter(|_| self.may_have_reserves()) {
            // No contributors are worth more than their number.
            let other = (f64::from(selected) > best.speedup.machines).then(|| self.best_for(selected));
            best = other.filter(|other| other.speedup.machines > best.speedup.machines).unwrap_or(best);
        }
        self.completed(best)
    }

    /// The number of peers beyond which twice as many would be worth less than a fifth more.
    pub(crate) fn useful_peers(&self) -> u32 {
        let speedup = |contributors: u32| {
            let mut search = self.clone();
            let peers = &mut search.space.around.peers;
            (peers.contributors, peers.voters) = (contributors, peers.voters.min(contributors));
            search.best_for(contributors).speedup.machines
        };
        let mut last = (1, speedup(1));
        for peers in doublings(2).take_while(|peers| *peers <= SELECTED[1]) {
            match speedup(peers) {
                machines if machines >= 1.2 * last.1 => last = (peers, machines),
                _ => break,
            }
        }
        last.0
    }

    /// The best session with this many contributors in a slot. The exact and the encoded mean call for different settings, so
    /// each has a search of its own.
    fn best_for(&self, selected: u32) -> Choice {
        let Search { space, given, .. } = self;
        let peers = space.around.peers;
        let voters = self.seats.first().map_or(peers.voters, |seats| peers.voters.min(*seats));
        // Fine-tuning that is too short for more than a few peers would lose a third of its speedup to the noise of a result.
        let may_grow =
            self.is_for_any_count && (self.recipe != Recipe::Pretrained || peers.contributors > PEERS);
        let is_encodable = may_grow || peers.count() > voters;
        let is_few = !may_grow && peers.contributors <= FULL_MESH;
        let results = match self.recipe {
            Recipe::Preset => vec![EncodedMean::default()],
            _ => RESULTS.map(|bytes| EncodedMean { codec: ternary(bytes), pieces: 16 }).to_vec(),
        };
        let encoded = is_encodable.then(|| results.into_iter().map(Combine::EncodedMean).collect());
        // The last one wins a tie, and the exact mean trusts the voters less.
        let families: Vec<Vec<Combine>> = match space.aggregation {
            true => {
                encoded.into_iter().chain((is_few || !is_encodable).then_some(vec![Combine::Mean])).collect()
            }
            false => vec![vec![given.combine]],
        };
        let codec = given.method.codec().filter(|_| !self.has_open_codec).unwrap_or(ternary(UPDATES[6]));
        let (batch, fragments) = (given.training.batch, self.fragments().last().unwrap_or(1));
        let climbed = families.iter().map(|rules| {
            self.climb(
                Point { selected, voters, batch, codec, combine: rules[0], forwarding: false, fragments },
                rules,
            )
        });
        climbed
            .max_by(|a, b| self.merit(a).total_cmp(&self.merit(b)))
            .expect("one aggregation is always possible")
    }

    fn climb(&self, mut point: Point, rules: &[Combine]) -> Choice {
        let usual = (self.space.plan)(&self.given, &self.space.around).roles.voter.memory.total();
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
                        if self.merit(&choice) > self.merit(&best) && fits(&choice) {
                            (point, best) = (other, choice);
                        }
                    }
                }
            }
            if point == start {
                break;
            }
        }
        if self.has_short_rounds(&best.manifest, &best.plan) {
            return self.with_short_rounds(point).unwrap_or(best);
        }
        let bits = best.speedup.rounds * point.codec.encoded_len(4096) as f64 / 512.0;
        match self.update_bytes().next().map(ternary) {
            Some(codec)
                if bits < MIN_BITS && (self.is_for_any_count || self.recipe == Recipe::Pretrained) =>
            {
                let fragments = self.fragments().last().unwrap_or(1);
                let period = self.given.method.period().max(if self.space.period { fragments } else { 1 });
                self.estimate(Point { codec, combine: rules[0], fragments, ..point }, period)
            }
            _ => best,
        }
    }

    /// Every batch size that leaves a peer a step, or enough steps if it may be alone.
    pub(super) fn batch_sizes(&self, point: Point) -> Vec<u32> {
        let steps = if self.is_for_any_count { LONE_STEPS } else { point.selected.into() };
        let samples = self.space.around.tokens / u64::from(self.given.model.context()) / steps;
        match self.space.batch {
            true => doublings(1).take_while(|batch| u64::from(*batch) <= samples.min(MAX_BATCH)).collect(),
            false => vec![point.batch],
        }
    }

    /// Every batch size with every number of fragments. Each fragment takes a step of the period.
    fn batches(&self, point: Point, _: &[Combine]) -> Vec<Point> {
        let batches = self.batch_sizes(point);
        self.fragments()
            .flat_map(|fragments| batches.iter().map(move |&batch| Point { batch, fragments, ..point }))
            .collect()
    }

    /// The possible numbers of fragments, with the fewest last.
    fn fragments(&self) -> impl Iterator<Item = u32> {
        let [fewest, most] = match self.has_open_fragments {
            true => [needed_fragments(&self.given.model), self.given.model.layers().into()],
            false => [self.given.method.fragments().into(); 2],
        };
        let counts = doublings(1).take_while(move |count| *count < most).chain([most]);
        counts.filter(move |count| *count > fewest).chain([fewest])
    }

    pub(super) fn update_bytes(&self) -> impl Iterator<Item = u16> {
        let is_tried = |bytes: &u16| self.recipe != Recipe::Script || SCRIPT_UPDATES.contains(bytes);
        UPDATES.into_iter().filter(move |bytes| self.has_open_codec && is_tried(bytes))
    }

    pub(super) fn codecs(&self, point: Point, rules: &[Combine]) -> Vec<Point> {
        let is_tried = |bytes: &u16| self.recipe != Recipe::Pretrained || TUNING_UPDATES.contains(bytes);
        let codecs = || self.update_bytes().filter(is_tried).map(ternary).chain([point.codec]);
        rules
            .iter()
            .flat_map(|&combine| codecs().map(move |codec| Point { codec, combine, ..point }))
            .collect()
    }

    /// The numbers of voters, and whether they forward the updates in any case. They can only if their links are the better ones.
    fn roles(&self, point: Point, _: &[Combine]) -> Vec<Point> {
        let Circumstances { peers, lines, .. } = self.space.around;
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
        // Rounds are paced for a contributor's link, so seating every peer gains nothing from a voter's better one.
        let may_seat_all = !is_encoded && voter <= contributor;
        let points = counts.filter(|voters| may_seat_all || *voters < peers.count()).flat_map(|voters| {
            let may_forward =
                is_encoded && voters > 2 && voter > contributor && self.recipe != Recipe::Preset;
            [false, may_forward].map(|forwarding| Point { voters, forwarding, ..point })
        });
        points.collect()
    }

    /// The session at the shortest period that the links allow, or at a longer one while that is better.
    fn with_best_period(&self, point: Point) -> Choice {
        if !self.space.period {
            return self.estimate(point, self.given.method.period());
        }
        // The samples of a period and of its overrun must fit into a lease.
        let longest = StreamingDiLoCo::MAX_STEPS.min(u32::MAX / (OVERRUN + 2) / point.batch);
        let least = (self.least_seconds() * self.space.around.steps_per_second) as u32;
        let (shortest, longest) = match self.recipe {
            Recipe::Scratch => (1, longest),
            Recipe::Preset => (self.given.method.period(), LONGEST_PRESET),
            _ => (least.min(self.given.method.period()), longest),
        };
        let (mut period, mut best) = (shortest.max(point.fragments), None::<Choice>);
        loop {
            let choice = self.estimate(point, period);
            // No period is long enough to end the time for which copies block training.
            let blocked = if self.space.counts_optimizer { blocked_seconds(&choice.manifest) } else { 0.0 };
            let needed =
                ((choice.plan.pace.period - blocked) * choice.around.steps_per_second).round() as u32;
            if needed > period && period < longest && choice.manifest.trains_during_exchanges() {
                period = needed.min(longest);
            } else if let Some(best) = best.take_if(|best| self.merit(best) >= self.merit(&choice)) {
                return best;
            } else if period >= longest || point.selected == 1 {
                return choice;
            } else {
                (period, best) = ((3 * period).div_ceil(2).min(longest), Some(choice));
            }
        }
    }
}
