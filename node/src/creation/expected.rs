//! The peers that the creator of a session expects, and the settings that the planner chooses for them.

use driftless_presets::crowd::{Choice, Crowd};
use driftless_presets::sizing::{self, Open, Sizing};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Data, Manifest, Preset};
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::MethodName;
use driftless_protocol::planner::{ByRole, Circumstances, Line, Peers, Role, plan};
use driftless_protocol::session::WRITES_PER_DAY;

use super::request::Request;
use super::source::Source;
use crate::bandwidth::Rate;
use crate::creation::config::MOST_TOKENS;
use crate::terminal::output::Output;

/// The number of training peers if none is given.
pub(crate) const PEERS: u32 = 4;
/// The latency between peers if none is given, in milliseconds.
pub(crate) const LATENCY: u64 = 25;
/// A home link, in bytes per second up and down: 20 and 100 Mbit/s.
const HOME: [u64; 2] = [2_500_000, 12_500_000];
/// Without --steps-per-second, a peer is taken to compute this many operations per second, like a good GPU, ...
const FLOPS: f64 = 25e12;
/// ... but to take at most this many steps.
const MOST_STEPS: f64 = 10.0;
/// Below this share of counted compute, `new` warns.
const LOW_SHARE: f64 = 0.7;

/// What the creator has said about its peers.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct ExpectedPeers {
    pub count: Option<u32>,
    pub peer_up: Option<Rate>,
    pub peer_down: Option<Rate>,
    pub voter_up: Option<Rate>,
    pub voter_down: Option<Rate>,
    pub steps_per_second: Option<f64>,
    pub tokens_per_second: Option<f64>,
}

impl ExpectedPeers {
    /// The number of training peers.
    pub(crate) fn count(&self) -> u32 {
        self.count.unwrap_or(PEERS)
    }

    /// Whether the creator has said anything.
    pub(super) fn is_given(&self) -> bool {
        *self != ExpectedPeers::default()
    }

    pub(crate) fn circumstances(&self, manifest: &Manifest) -> Circumstances {
        let [up, down] = HOME.map(Rate::bytes_per_second);
        let peer = Line { up: self.peer_up.unwrap_or(up), down: self.peer_down.unwrap_or(down) };
        let voter = Line { up: self.voter_up.unwrap_or(peer.up), down: self.voter_down.unwrap_or(peer.down) };
        let tokens = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
        // With LoRA the frozen weights take the time.
        let parameters =
            manifest.model.language().map_or(manifest.model.parameters(), |model| model.family.parameters());
        let usual_speed = (FLOPS / (6.0 * parameters as f64 * tokens)).min(MOST_STEPS);
        Circumstances {
            peers: peers(&manifest.committee, self.count()),
            lines: ByRole::new(|role| if role == Role::Voter { voter } else { peer }),
            latency: Span::millis(LATENCY),
            steps_per_second: self
                .steps_per_second
                .or(self.tokens_per_second.map(|speed| speed / tokens))
                .unwrap_or(usual_speed),
            threads: 1,
            tokens: manifest.training.budget_tokens,
            writes_per_day: WRITES_PER_DAY,
        }
    }

    /// The search for the settings of a session that trains from scratch. A speed in steps fixes the batch size.
    pub(super) fn crowd(&self, request: &Request, manifest: &Manifest) -> Crowd {
        let given = &request.overrides;
        Crowd {
            around: self.circumstances(manifest),
            counts_optimizer: true,
            plan,
            batch: given.batch.is_none() && self.steps_per_second.is_none(),
            period: given.period.is_none(),
            aggregation: given.combine.is_none(),
        }
    }

    /// Chooses the settings that the options leave open. `preset` gives the hyperparameters of a method.
    pub(super) fn choose(
        &self,
        request: &Request,
        default: MethodName,
        committee: &Committee,
        preset: impl Fn(MethodName) -> Option<Preset>,
    ) -> Option<Sizing> {
        let given = &request.overrides;
        let draft = |name| {
            // The dataset does not affect the choice.
            let manifest =
                preset(name)?.manifest(committee.clone(), Data::Private { max_tokens_per_slot: MOST_TOKENS });
            Some(Manifest {
                name: request.name.clone(),
                combine: given.combine.unwrap_or_default(),
                ..manifest
            })
        };
        let usual = draft(default).filter(|usual| self.is_given() && usual.model.is_of_texts())?;
        // Fine-tuning and the federated methods have periods of their own, and noise rules out error feedback.
        let is_free = matches!(request.source, Source::Untrained(_))
            && !request.sites.are_private
            && request.privacy.is_none();
        let open = Open {
            method: is_free && given.method.is_none() && given.codec.is_none(),
            period: is_free && given.period.is_none(),
            aggregation: given.combine.is_none(),
        };
        sizing::choose(default, open, &self.circumstances(&usual), draft)
    }

    /// Says what share of the expected peers' compute will be counted, and warns if it is low.
    pub(crate) fn report(&self, manifest: &Manifest, output: Output) {
        if !self.is_given() || manifest.method.is_asynchronous() {
            return;
        }
        let (around, contributors) = (self.circumstances(manifest), self.count());
        let (plan, Line { up, down }) = (plan(manifest, &around), around.lines.contributor);
        let share = plan.counted_share(&around.peers);
        output.note(&format!(
            "plan: with {contributors} peers at {up} up, {down} down and {:.2} steps per second, about {:.0}% of their compute \
             is counted (codec {}, period {}, aggregation {}{}, up to {} contributors per slot)",
            around.steps_per_second,
            100.0 * share,
            manifest.method.encoding(),
            manifest.method.period(),
            manifest.combine,
            if manifest.features().forwarding { ", voters forward the updates" } else { "" },
            manifest.max_contributors,
        ));
        if share < LOW_SHARE {
            output.note(&format!(
                "warning: these {contributors} peers would do the work of {:.1}. Faster links (--peer-up, --voter-down), a \
                 larger --batch, a longer --period or a smaller model would help; `driftless plan` compares the methods",
                share * f64::from(contributors)
            ));
        }
    }
}

/// Says what a crowd will be worth, and how many peers its token budget can use.
pub(crate) fn forecast(choice: &Choice, useful_peers: u32) -> String {
    let Choice { manifest, around, worth, .. } = choice;
    let basis = match worth.is_extrapolated {
        true => "extrapolated from sessions with a smaller model, fewer peers or more rounds",
        false => "estimated from measurements of this size",
    };
    format!(
        "{} peers reach a loss about {:.1} times as soon as one tuned machine ({basis}), in {:.0} rounds of {} steps with batch \
         size {}. A budget of {} tokens can use about {useful_peers} peers",
        around.peers.contributors,
        worth.machines,
        worth.rounds,
        manifest.method.period(),
        manifest.training.batch,
        around.tokens,
    )
}

/// The peers of a session with this committee once it has grown.
pub(crate) fn peers(committee: &Committee, contributors: u32) -> Peers {
    let voters = match committee {
        Committee::Elected { .. } => Peers::all_voting(contributors).voters,
        Committee::Named { keys, .. } => (keys.len() as u32).min(contributors),
        Committee::Steward { .. } => 1,
    };
    Peers { contributors, voters, followers: 0 }
}
