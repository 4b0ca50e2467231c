//! Validates a scenario and converts it into the setup of a simulation.

use driftless_protocol::agreed::committee::{Committee, QuorumRule};
use driftless_protocol::agreed::manifest::{Manifest, text};
use driftless_protocol::basics::time::Time;

use super::{CommitteeForm, MAX_LIMIT, MAX_PEERS, QuorumForm, Scenario, ScenarioError, per_mille, wrong};
use crate::engine::EngineKind;
use crate::faults::Fault;
use crate::network::Link;
use crate::peer::SetupError;
use crate::random::Random;
use crate::search::Wish;
use crate::setup::Setup;
use crate::topology::CROWD;
use crate::world::World;

/// A simulation's setup and its scheduled user commands.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The peers, configuration, links and faults.
    pub setup: Setup,
    /// The scheduled user commands.
    pub wishes: Vec<Wish>,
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
        for wish in &self.wishes {
            world.command(wish.at, wish.peer, wish.command);
        }
        Ok(world)
    }
}

impl Scenario {
    /// Builds the plan.
    ///
    /// # Errors
    /// A value is out of range, or the session's configuration is invalid.
    pub fn plan(&self) -> Result<Plan, ScenarioError> {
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
        let mut setup = self.terms()?;
        let mut regions = Vec::new();
        setup.peers.clear();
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
            _ if self.committee == CommitteeForm::Elected && count > CROWD => {
                let reason = format!(
                    "with more than {CROWD} peers, not all peers are connected to each other, so the \
                     voters must be known in advance: use a named committee"
                );
                return Err(wrong("committee", reason));
            }
            _ => {}
        }
        self.fit_budget(&mut setup);
        self.fit_deadline(&mut setup)?;
        self.links(&mut setup, &regions)?;
        self.apply_traces(&mut setup)?;
        let mut wishes = Vec::new();
        let mut first = 0;
        for (index, group) in self.peers.iter().enumerate() {
            let mut random = Random::new(self.seed, &format!("churn {index}"));
            let peers = first..first + group.count;
            let mut spells = Random::new(self.seed, &format!("spells {index}"));
            group.spells(&mut spells, peers.clone(), self.limit, &mut setup.faults);
            group.churn(&mut random, peers, self.limit, &mut setup.faults, &mut wishes);
            first += group.count;
        }
        for (index, fault) in self.faults.iter().enumerate() {
            let mut random = Random::new(self.seed, &format!("fault {index}"));
            fault.happen(&mut random, &regions, &mut setup.faults, &mut wishes)?;
        }
        setup.faults.sort_by_key(|(at, _)| *at);
        Ok(Plan { setup, wishes, regions })
    }

    /// What trains.
    pub(super) fn engine(&self) -> Result<EngineKind, ScenarioError> {
        match &self.cost_model {
            Some(_) if self.model.is_some() => Err(wrong(
                "cost-model",
                "specify either `model` (real training) or `cost-model` (estimates only), not both",
            )),
            Some(cost) => Ok(EngineKind::Cost(cost.model()?)),
            None => Ok(Setup::engine(self.model.is_some())),
        }
    }

    /// The model's defaults with the fields that the scenario names.
    fn terms(&self) -> Result<Setup, ScenarioError> {
        let mut setup = match &self.model {
            Some(model) => {
                Setup::real(self.seed, 1, model, self.tokens.max(1)).map_err(|error| wrong("model", error))?
            }
            None => Setup::small(self.seed, 1),
        };
        setup.elected = self.committee == CommitteeForm::Elected;
        setup.quorum = match self.quorum {
            QuorumForm::TwoThirds => QuorumRule::TwoThirds,
            QuorumForm::Majority => QuorumRule::Majority,
        };
        setup.manifest.stop_at = Some(self.tokens.max(1));
        setup.manifest.training.budget_tokens = self.tokens.max(1);
        if self.session.contains_key("committee") {
            return Err(wrong(
                "session.committee",
                "cannot be set here: the peers with role = \"voter\" form the committee",
            ));
        }
        if self.session.contains_key("stop_at") {
            return Err(wrong(
                "session.stop_at",
                "cannot be set here: use `tokens` to say when the session ends",
            ));
        }
        let placeholder = Committee::Steward { key: setup.signers()[0].key() };
        let manifest = Manifest { committee: placeholder, ..setup.manifest };
        let session = |error: String| wrong("session", error);
        let text = manifest.to_toml().map_err(|error| session(error.to_string()))?;
        let mut table: toml::Table = toml::from_str(&text).map_err(|error| session(error.to_string()))?;
        merge(&mut table, &self.session);
        // Line numbers in the merged text would mean nothing to the scenario's author.
        let merged = toml::Value::Table(table).try_into::<Manifest>();
        setup.manifest = merged.map_err(|error| session(text::explain("", &error)))?;
        setup.manifest.to_toml().map_err(|error| session(error.to_string()))?;
        Ok(setup)
    }

    fn links(&self, setup: &mut Setup, regions: &[String]) -> Result<(), ScenarioError> {
        let network = &self.network;
        let loss = per_mille("network.loss", network.loss)?;
        let duplicated = per_mille("network.duplicated", network.duplicated)?;
        let (latency, jitter) = (network.latency, network.jitter);
        setup.link = Link { latency, jitter, loss, duplicated, bandwidth: None };
        setup.detection = network.detection;
        if let Some(limit) = network.connection_limit {
            if limit < CROWD {
                return Err(wrong("network.connection-limit", format!("must be at least {CROWD}")));
            }
            setup.faults.push((Time(0), Fault::ConnectionLimit(limit)));
        }
        self.apply_latencies(setup, regions)?;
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

/// Fields of `over` take the place of those of `base`; tables are merged, but for those that choose one
/// kind of several by their only name.
fn merge(base: &mut toml::Table, over: &toml::Table) {
    let only = |table: &toml::Table| (table.len() == 1).then(|| table.keys().next().cloned()).flatten();
    for (key, value) in over {
        match (base.get_mut(key), value) {
            (Some(toml::Value::Table(base)), toml::Value::Table(over))
                if only(base).is_none() || only(over).is_none() || only(base) == only(over) =>
            {
                merge(base, over);
            }
            _ => {
                base.insert(key.clone(), value.clone());
            }
        }
    }
}
