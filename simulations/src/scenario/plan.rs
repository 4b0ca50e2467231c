//! Validates a scenario and converts it into the setup of a simulation.

use std::path::Path;

use driftless_output::Inputs;
use driftless_presets::NamedMethod;
use driftless_protocol::agreed::committee::QuorumRule;
use driftless_protocol::basics::time::Time;
use driftless_protocol::planner::{LossyPath, ON_A_LINE};

use super::manifest::Chosen;
use super::{CommitteeForm, MAX_LIMIT, MAX_PEERS, QuorumForm, Scenario, ScenarioError, per_mille, wrong};
use crate::engine::EngineKind;
use crate::faults::Fault;
use crate::network::Link;
use crate::peer::SetupError;
use crate::random::Random;
use crate::report::write_file;
use crate::search::UserCommand;
use crate::setup::Setup;
use crate::topology::MAX_FULL_MESH;
use crate::world::World;

/// A simulation's setup and its scheduled user commands.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The peers, configuration, links and faults.
    pub setup: Setup,
    /// The scheduled user commands.
    pub commands: Vec<UserCommand>,
    /// Where each peer is.
    pub regions: Vec<String>,
}

impl Plan {
    /// The simulation at its start, with the user commands scheduled.
    ///
    /// # Errors
    /// The session's configuration is invalid.
    pub fn world(&self) -> Result<World, SetupError> {
        let mut world = World::new(self.setup.clone())?;
        for command in &self.commands {
            world.command(command.at, command.peer, command.command);
        }
        Ok(world)
    }

    /// Writes the session's manifest into a run's `folder`.
    pub(crate) fn save_manifest(&self, folder: &Path) -> Result<(), String> {
        let text = self.setup.sealed_manifest().to_toml().map_err(|error| error.to_string())?;
        write_file(&folder.join("manifest.toml"), &text, &Inputs::default())
    }
}

impl Scenario {
    /// Builds the plan.
    ///
    /// # Errors
    /// A value is out of range, or the session's configuration is invalid.
    pub fn plan(&self) -> Result<Plan, ScenarioError> {
        self.plan_with_choices().map(|(plan, _)| plan)
    }

    /// The plan, and what was chosen for it.
    pub(crate) fn plan_with_choices(&self) -> Result<(Plan, Chosen), ScenarioError> {
        let count = self.peers.iter().fold(0, |sum: usize, group| sum.saturating_add(group.count));
        if !(1..=MAX_PEERS).contains(&count) {
            return Err(wrong(
                "peers",
                format!("there must be 1 to {MAX_PEERS} peers in total, not {count}"),
            ));
        }
        if self.limit > MAX_LIMIT {
            return Err(wrong("limit", "must be at most a year (8760h)"));
        }
        self.check_validation()?;
        let engine = self.engine()?;
        let mut setup = self.empty_setup();
        let mut regions = Vec::new();
        for (index, group) in self.peers.iter().enumerate() {
            let mut random = Random::new(self.seed, &format!("group {index}"));
            let mut peers = group.peers(&mut random, &engine, index)?;
            group.clocks(&mut Random::new(self.seed, &format!("clocks {index}")), &mut peers);
            setup.peers.extend(peers);
            regions.extend(std::iter::repeat_n(group.region.clone(), group.count));
        }
        match setup.peers.iter().filter(|peer| peer.seat).count() {
            0 => return Err(wrong("peers", "at least one peer must vote: give a group role = \"voter\"")),
            2.. if self.committee == CommitteeForm::Elected => {
                let reason = "an elected committee must begin with one voter; make the others candidates";
                return Err(wrong("committee", reason));
            }
            _ if self.committee == CommitteeForm::Elected && count > MAX_FULL_MESH => {
                let reason = format!(
                    "with more than {MAX_FULL_MESH} peers, not all peers are connected to each other, so the \
                     voters must be known in advance: use a named committee"
                );
                return Err(wrong("committee", reason));
            }
            _ => {}
        }
        let mut warnings = Vec::new();
        self.links(&mut setup, &regions, &mut warnings)?;
        self.apply_traces(&mut setup, &mut warnings)?;
        let mut chosen = self.with_median_bandwidths(&mut setup, |setup| self.configure(setup))?;
        warnings.into_iter().for_each(|warning| chosen.warn(warning));
        if self.script.is_none() {
            self.fit_budget(&mut setup);
            self.fit_deadline(&mut setup)?;
        }
        self.add_compressor(&mut setup)?;
        self.add_outer_step(&mut setup)?;
        setup.manifest.overwriting_warning().into_iter().for_each(|warning| chosen.warn(warning));
        if self.period.is_some_and(|period| period != 1) && chosen.name == Some(NamedMethod::Synchronous) {
            chosen.warn("synchronous averages after every step, so `period` does not apply to it".into());
        }
        let overhead = if self.network.overhead { ON_A_LINE } else { 1.0 };
        divide_bandwidths(&mut setup, overhead / LossyPath { loss: self.network.loss }.carried());
        let mut commands = Vec::new();
        let mut first = 0;
        for (index, group) in self.peers.iter().enumerate() {
            let mut random = Random::new(self.seed, &format!("churn {index}"));
            let peers = first..first + group.count;
            let mut spells = Random::new(self.seed, &format!("spells {index}"));
            group.spells(&mut spells, peers.clone(), self.limit, &mut setup.faults);
            group.churn(&mut random, peers, self.limit, &mut setup.faults, &mut commands);
            first += group.count;
        }
        for (index, fault) in self.faults.iter().enumerate() {
            let mut random = Random::new(self.seed, &format!("fault {index}"));
            fault.happen(&mut random, &regions, &mut setup, &mut commands)?;
        }
        setup.faults.sort_by_key(|(at, _)| *at);
        Ok((Plan { setup, commands, regions }, chosen))
    }

    /// What trains.
    pub(super) fn engine(&self) -> Result<EngineKind, ScenarioError> {
        match &self.cost_model {
            Some(cost) => Ok(EngineKind::Cost(cost.model()?)),
            None => Ok(Setup::engine(self.model.is_some())),
        }
    }

    /// A setup without peers, which has only the rules of the committee.
    fn empty_setup(&self) -> Setup {
        let quorum = match self.quorum {
            QuorumForm::TwoThirds => QuorumRule::TwoThirds,
            QuorumForm::Majority => QuorumRule::Majority,
        };
        Setup { elected: self.committee == CommitteeForm::Elected, quorum, ..Setup::small(self.seed, 0) }
    }

    fn links(
        &self,
        setup: &mut Setup,
        regions: &[String],
        warnings: &mut Vec<String>,
    ) -> Result<(), ScenarioError> {
        let network = &self.network;
        let loss = per_mille("network.loss", network.loss)?;
        let duplicated = per_mille("network.duplicated", network.duplicated)?;
        let (latency, jitter) = (network.latency, network.jitter);
        setup.link = Link { latency, jitter, loss, duplicated, bandwidth: None };
        setup.detection = network.detection;
        if let Some(limit) = network.connection_limit {
            if limit < MAX_FULL_MESH {
                return Err(wrong("network.connection-limit", format!("must be at least {MAX_FULL_MESH}")));
            }
            setup.faults.push((Time(0), Fault::ConnectionLimit(limit)));
        }
        self.apply_latencies(setup, regions, warnings)?;
        for between in &network.between {
            let [a, b] = &between.regions;
            if let Some(unknown) = between.regions.iter().find(|region| !regions.contains(region)) {
                return Err(wrong("network.between", format!("no group is in region {unknown:?}")));
            }
            let (latency, jitter) = (between.latency, between.jitter);
            let link = Link { latency, jitter, ..setup.link };
            let of = |region: &String| {
                let here = regions.iter().enumerate().filter(|(_, other)| *other == region);
                here.map(|(index, _)| index).collect::<Vec<_>>()
            };
            for (from, to) in of(a).into_iter().flat_map(|from| of(b).into_iter().map(move |to| (from, to))) {
                setup.special.push((from, to, link));
                setup.special.push((to, from, link));
            }
        }
        Ok(())
    }
}

/// Lowers all bandwidths to what the planner expects real links to carry.
fn divide_bandwidths(setup: &mut Setup, by: f64) {
    let later = setup.faults.iter_mut().filter_map(|(_, fault)| match fault {
        Fault::Bandwidth { access, .. } => Some(access),
        _ => None,
    });
    for access in setup.peers.iter_mut().map(|peer| &mut peer.access).chain(later) {
        for rate in [&mut access.up, &mut access.down].into_iter().flatten() {
            *rate = (*rate as f64 / by).ceil() as u64;
        }
    }
}
