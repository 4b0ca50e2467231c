//! A scenario's method by name, and the choice of `driftless plan` among the methods.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::method::MethodName;
use driftless_protocol::planner::{
    ByRole, Circumstances, Limits, Line, Peers, Plan, Role, misfits, plan, recommend,
};
use driftless_protocol::session::WRITES_PER_DAY;
use serde::Deserialize;

use super::{ScenarioError, wrong};
use crate::setup::{PeerSetup, Setup};

/// The `method` of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(super) enum MethodChoice {
    Named(MethodName),
    /// What `driftless new` chooses for these peers and links.
    Auto,
    /// The method that `driftless plan` recommends.
    Recommended,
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

/// The method that `driftless plan` recommends for these peers and links. `manifest` builds the session of a method at its nominal size.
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
    recommend(&named).map(|advice| fitting[advice.index].0).ok_or_else(|| {
        let reasons: Vec<_> =
            reasons(&usual, &plan(&usual, &around)).iter().map(ToString::to_string).collect();
        let reasons = reasons.join("; ");
        wrong("method", format!("no method fits these peers and links ({default}: {reasons}); name one"))
    })
}

/// The peers as the planner sees them: each role with its slowest link, and all at the mean speed.
pub(super) fn circumstances(setup: &Setup, tokens: u64) -> Circumstances {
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
