//! The manifest and the estimates at one point of the search.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::method::{Combine, Method, TernLoCo};
use driftless_protocol::planner::{Circumstances, Peers, has_fast_voters};

use super::search::{FULL_MESH, OVERRUN, Point};
use super::speedup::Workload;
use super::{Choice, Recipe, Search, Speedup, fine_tuning, muon_tokens, short_rounds, training};
use crate::{external, seats};

/// A piece of a result takes at least this many latencies to upload, since each costs messages and a disk write.
const PIECE_LATENCIES: f64 = 1.0;

impl Search {
    /// The session with these settings.
    pub(super) fn estimate(&self, point: Point, period: u32) -> Choice {
        let peers = Peers { voters: point.voters, ..self.space.around.peers };
        self.at_its_batch(self.manifest(point, period), Circumstances { peers, ..self.space.around })
    }

    /// The estimates for a manifest of this search, with peers whose speed is that at the given manifest's batch size.
    pub(crate) fn at_its_batch(&self, manifest: Manifest, around: Circumstances) -> Choice {
        let time =
            |of: &Manifest| f64::from(of.training.batch) * f64::from(of.model.context()) + self.overhead();
        let steps_per_second = around.steps_per_second * time(&self.given) / time(&manifest);
        self.evaluate(manifest, Circumstances { steps_per_second, ..around })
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
        let mut plan = (self.space.plan)(&manifest, &Circumstances { peers, ..around });
        if manifest.features().timed_rounds.is_some() && self.has_short_rounds(&manifest, &plan) {
            plan = (self.space.plan)(
                &manifest,
                &short_rounds::with_idle_links(Circumstances { peers, ..around }),
            );
        }
        let is_pretrained = self.recipe == Recipe::Pretrained;
        let workload = Workload { overhead: self.overhead(), spread: self.spread, is_pretrained };
        Choice { speedup: Speedup::of(&manifest, &around, &plan, workload), manifest, around, plan }
    }

    fn overhead(&self) -> f64 {
        let has_muon = self.space.counts_optimizer && self.recipe == Recipe::Scratch;
        if has_muon { muon_tokens(&self.given.model) } else { 0.0 }
    }

    fn manifest(&self, point: Point, period: u32) -> Manifest {
        let Point { selected, voters, batch, codec, combine, forwarding, fragments } = point;
        let (around, mut manifest) = (&self.space.around, self.given.clone());
        if matches!(self.recipe, Recipe::Scratch | Recipe::Pretrained) {
            let is_strict = matches!(manifest.method, Method::TernLoCo(TernLoCo { overrun: 0, .. }));
            manifest.method = super::method(&manifest.method, selected, if is_strict { 0 } else { OVERRUN });
        }
        if self.has_open_fragments {
            let fragments = fragments.min(manifest.model.layers().into()).min(period.max(1)) as u16;
            manifest.method.set_fragments(fragments);
        }
        manifest.method.set_period(period);
        manifest.method.set_codec(codec);
        (manifest.combine, manifest.training.batch) = (combine, batch);
        let fragments = manifest.method.fragments();
        let has_reserves = selected < around.peers.contributors;
        manifest.max_contributors = if has_reserves { selected } else { selected.max(FULL_MESH) } as u16;
        manifest.slowest_link = self.admitted_link(manifest.slowest_link);
        if let Combine::EncodedMean(encoding) = &mut manifest.combine
            && self.space.aggregation
        {
            let rate = around.lines.contributor.up.limit().unwrap_or(u64::MAX) as f64;
            let smallest = (PIECE_LATENCIES * rate * around.latency.0 as f64 / 1e6).clamp(1.0, 32_768.0);
            let bytes =
                encoding.codec.encoded_len((manifest.model.parameters() / u64::from(fragments)) as usize);
            encoding.pieces = (bytes as f64 / smallest).clamp(1.0, encoding.pieces.into()) as u8;
        }
        let fewest = self.seats.first().copied().filter(|_| self.is_for_any_count);
        seats::arrange(&mut manifest, (voters < around.peers.voters).then_some(voters).or(fewest));
        // Fast voters forward the updates by themselves, and stop when they are replaced by slow ones.
        let is_automatic =
            has_fast_voters(&manifest, &Circumstances { peers: Peers { voters, ..around.peers }, ..*around });
        manifest.forwarding = forwarding && !is_automatic;
        manifest.reserves = has_reserves && self.may_have_reserves();
        manifest
    }

    /// Adds the settings that follow from the chosen ones.
    pub(super) fn completed(&self, mut choice: Choice) -> Choice {
        self.set_limits(&mut choice);
        let (is_short, peers, steps) =
            (self.has_short_rounds(&choice.manifest, &choice.plan), choice.plan.drawn, choice.plan.steps);
        let manifest = &mut choice.manifest;
        match self.recipe {
            Recipe::Scratch => {
                training::set_training(manifest, choice.speedup.rounds * f64::from(steps));
                manifest.tuned_for = Some(peers as u16);
                match is_short {
                    true => short_rounds::adjust(manifest),
                    false => training::adjust_to_peers(manifest, peers, steps),
                }
            }
            Recipe::Pretrained => fine_tuning::set_training(manifest, steps),
            Recipe::Script => external::set_training(manifest, self.given.method.period()),
            Recipe::Preset => return choice,
        }
        manifest.outer_gain = true;
        if manifest.combine.encoding().is_some() {
            // A peer that is further behind downloads a snapshot, which is far larger than the results of as many rounds.
            manifest.snapshot_every =
                manifest.snapshot_every.saturating_mul(manifest.method.fragments().into());
        }
        (manifest.rules, manifest.max_lag) = (manifest.needed_rules(), manifest.usual_max_lag());
        choice
    }
}
