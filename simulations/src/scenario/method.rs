//! A scenario's method by name, and the choice among the presets.

use driftless_presets::NamedMethod;
use driftless_presets::settings::ExpectedPeers;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::method::{Method, MethodName};
use driftless_protocol::planner::{
    ByRole, Circumstances, Limits, Line, Peers, Plan, Role, misfits, plan, recommend,
};
use driftless_protocol::session::WRITES_PER_DAY;
use serde::Deserialize;

use super::{Scenario, ScenarioError, wrong};
use crate::setup::{PeerSetup, Setup};

/// The `method` of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(super) enum MethodChoice {
    Named(NamedMethod),
    /// What `driftless new` chooses for these peers and links.
    Auto,
    /// The preset that should reach a loss soonest.
    Recommended,
}

impl MethodChoice {
    /// The method's preset, if the scenario names it.
    pub(super) fn name(self) -> Option<MethodName> {
        if let MethodChoice::Named(name) = self { Some(name.preset()) } else { None }
    }
}

impl TryFrom<String> for MethodChoice {
    type Error = String;

    fn try_from(name: String) -> Result<MethodChoice, String> {
        match name.as_str() {
            "auto" => Ok(MethodChoice::Auto),
            "recommended" => Ok(MethodChoice::Recommended),
            _ => name.parse().map(MethodChoice::Named).map_err(|error| format!("{error}, auto, recommended")),
        }
    }
}

impl Scenario {
    /// What a creator would say about the peers of a setup, whose steps are timed for its manifest.
    pub(super) fn expected_peers(&self, timed: &Setup) -> ExpectedPeers {
        if self.forecast == Some(false) {
            return ExpectedPeers::default();
        }
        let Manifest { training, model, .. } = &timed.manifest;
        let around = circumstances(timed, training.budget_tokens);
        let (mut peers, tokens) =
            (ExpectedPeers::from_links(&around), f64::from(training.batch) * f64::from(model.context()));
        match self.timed_by_tokens().all(|by_tokens| by_tokens) {
            true => peers.tokens_per_second = Some(around.steps_per_second * tokens),
            false => peers.steps_per_second = Some(around.steps_per_second),
        }
        peers
    }

    /// The method's name, which may also be written as `session.method`. There is none if a scenario without one trains a stand-in,
    /// or writes out a whole method. The planner then has no part in it.
    pub(super) fn method_choice(&self) -> Result<Option<MethodChoice>, ScenarioError> {
        let is_real = self.model.is_some() || !self.data.is_empty();
        let adjusts_default =
            self.sets("method.streaming-diloco") && self.in_session::<Method>("method").is_none();
        match (self.method, self.session.get("method").and_then(toml::Value::as_str)) {
            (Some(_), Some(_)) => Err(wrong("method", "is also named in [session]; remove one of the two")),
            (None, Some(name)) => {
                name.to_owned().try_into().map(Some).map_err(|error: String| wrong("method", error))
            }
            (None, None) if is_real && (!self.sets("method") || adjusts_default) => {
                Ok(Some(MethodChoice::Named(MethodName::StreamingDiLoCo.into())))
            }
            (choice, None) => Ok(choice),
        }
    }

    /// The name by which the scenario knows the method of this preset, which may be a baseline's.
    pub(super) fn named(&self, preset: MethodName) -> NamedMethod {
        match self.method_choice() {
            Ok(Some(MethodChoice::Named(name))) if name.preset() == preset => name,
            _ => preset.into(),
        }
    }
}

/// The preset that should reach a loss soonest with these peers and links. `manifest` builds the session of a method at its nominal size.
pub(super) fn recommended(
    default: MethodName,
    setup: &Setup,
    manifest: impl Fn(MethodName) -> Result<Manifest, ScenarioError>,
) -> Result<MethodName, ScenarioError> {
    let usual = manifest(default)?;
    let around = circumstances(setup, usual.training.budget_tokens);
    let reasons = |manifest: &Manifest, plan: &Plan| misfits(manifest, &around, Limits::default(), plan);
    let others = MethodName::general().filter(|name| *name != default && !name.is_fine_tuning());
    let fitting = std::iter::once(default).chain(others).filter_map(|name| {
        let manifest = manifest(name).ok()?;
        let plan = plan(&manifest, &around);
        reasons(&manifest, &plan).is_empty().then_some((name, plan))
    });
    let fitting: Vec<(MethodName, Plan)> = fitting.collect();
    let named: Vec<_> = fitting.iter().map(|(name, plan)| (name.as_str(), plan)).collect();
    recommend(&named).map(|index| fitting[index].0).ok_or_else(|| {
        let reasons: Vec<_> =
            reasons(&usual, &plan(&usual, &around)).iter().map(ToString::to_string).collect();
        let reasons = reasons.join("; ");
        wrong("method", format!("no method fits these peers and links ({default}: {reasons}); name one"))
    })
}

/// The peers as the planner sees them: each role with its slowest link, and all at the mean speed.
fn circumstances(setup: &Setup, tokens: u64) -> Circumstances {
    let role_of = |peer: &PeerSetup| match (peer.seat, peer.options.contribute) {
        _ if peer.options.stand == Some(true) && setup.elected => Role::Voter,
        (true, _) => Role::Voter,
        (false, true) => Role::Contributor,
        (false, false) => Role::Follower,
    };
    let with_role = |role: Role| setup.peers.iter().filter(move |peer| role_of(peer) == role);
    let has_spare_candidates = setup.elected && with_role(Role::Voter).count() > 4;
    let slowest = |role: Role, limit: fn(&PeerSetup) -> Option<u64>| {
        // Where there are more candidates than the fewest seats, any of them may be left without one.
        let unseated = with_role(Role::Voter).filter(|_| role == Role::Contributor && has_spare_candidates);
        with_role(role)
            .chain(unseated)
            .filter_map(limit)
            .min()
            .map_or(Rate::UNLIMITED, Rate::bytes_per_second)
    };
    let speeds: Vec<_> = setup
        .peers
        .iter()
        .filter(|peer| peer.options.contribute)
        .map(|peer| 1e6 / peer.step.0 as f64)
        .collect();
    Circumstances {
        peers: Peers {
            contributors: speeds.len() as u32,
            voters: Peers::all_voting(with_role(Role::Voter).count() as u32).voters,
            followers: with_role(Role::Follower).count() as u32,
        },
        lines: ByRole::new(|role| Line {
            up: slowest(role, |peer| peer.access.up),
            down: slowest(role, |peer| peer.access.down),
        }),
        latency: setup.link.latency,
        steps_per_second: speeds.iter().sum::<f64>() / speeds.len() as f64,
        threads: 1,
        tokens,
        writes_per_day: WRITES_PER_DAY,
    }
    .with_loss(f64::from(setup.link.loss) / 1000.0)
}
