//! What the creator of a session asks for. The flags of `new`, which `demo` and `plan` use too, resolve into one [`Request`].

use std::path::{Path, PathBuf};

use driftless_datasets::TextEncoding;
use driftless_presets::NamedMethod;
use driftless_presets::defaults::{MOST_TOKENS, deadline_for, method_for};
use driftless_presets::settings::{ExpectedPeers, Requested, Settings, Start};
use driftless_protocol::agreed::committee::{Committee, QuorumRule};
use driftless_protocol::agreed::manifest::{
    Admission, Data, DeadlineBounds, Manifest, ManifestError, Pacing, Preset, SiteSettings, Weight,
};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, MethodName, masking};
use driftless_protocol::model::{ExternalShape, Model};
use driftless_protocol::{Hash, PeerKey};

use super::config::{NewSession, Overrides, SessionConfig, TermsError, random_seed};
use super::disclosure::restrict_readers;
use super::outlook::Outlook;
use super::source::{Source, model};
use super::validation::Validation;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::privacy::Budget;

/// In an open session, a site's weight is capped at this multiple of the creator's row count.
const MOST_TIMES: u64 = 10;

/// A session as its creator asks for it. What only some sources can use is part of the [`Source`].
pub(crate) struct Request {
    pub name: String,
    pub source: Source,
    /// The dataset's files.
    pub data: Vec<PathBuf>,
    /// Their encoding, if that was given.
    pub encoding: Option<TextEncoding>,
    /// The names on the Hub, with their commits, from which some of them were downloaded.
    pub hub_datasets: Vec<String>,
    /// What is held out of a language model's dataset, if that was given.
    pub validation: Option<Validation>,
    /// Fixes the initial weights, the sample order and the split.
    pub seed: Option<u64>,
    /// Who votes, if that was given.
    pub voters: Option<Voters>,
    /// The most voters that are elected, if that was given.
    pub seats: Option<u8>,
    /// Whether peers may join without an invitation.
    pub is_open: bool,
    pub sites: Sites,
    /// The method as it was named. The `overrides` have its preset.
    pub named: Option<NamedMethod>,
    /// The hyperparameters that were given. Its `budget_tokens` is the given length of the schedule, or else `stop_at`.
    pub overrides: Overrides,
    pub pacing: Option<Pacing>,
    pub stop_at: Option<u64>,
    pub epochs: Option<u32>,
    /// Whether the session trains on after its schedule.
    pub is_forever: bool,
    /// The creator's own privacy budget.
    pub privacy: Option<Budget>,
    pub peers: ExpectedPeers,
}

/// The outcome of a [`Request`].
pub(crate) struct Created {
    pub session: NewSession,
    /// The privacy budget, which is charged for a table's statistics.
    pub budget: Option<Budget>,
    /// Whether the session's end is only the default. Its creator then stays online after it.
    pub has_default_end: bool,
    /// The estimates for the expected peers, if a built-in model's settings were decided for them.
    pub settings: Option<Settings>,
    /// The bytes of memory for a new table, which the planner does not know of.
    pub dataset_memory: u64,
    /// The creator's private table, as it will be trained on.
    pub own_rows: Option<driftless_compute::Data>,
    pub outlook: Outlook,
}

/// Which peers vote.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum Voters {
    #[default]
    Elected,
    /// The creator alone.
    Sole,
    /// These keys, in ascending order.
    Named(Vec<PeerKey>),
}

/// How sites take part.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sites {
    /// Whether each keeps its own dataset.
    pub are_private: bool,
    pub have_equal_weights: bool,
    /// How many must take part.
    pub minimum: Option<u16>,
    /// Whether secure aggregation is declined where it is the default.
    pub declines_masks: bool,
}

/// The peer that creates a session.
#[derive(Clone, Copy)]
pub(crate) struct Creator<'a> {
    pub signer: &'a Signer,
    /// The folder for converted files.
    pub scratch: &'a Path,
    pub output: Output,
    /// Whether the session will run. If not, its manifest is only printed, and need not fit this machine.
    pub will_run: bool,
}

impl Request {
    /// Forgets the method's name if the session gets that method anyway, so that naming it changes nothing. A table's default
    /// depends on its schema, so its draft does this.
    pub(crate) fn forget_default_method(&mut self) {
        // Every pretrained model has the same default, and so has every script.
        let model = match &self.source {
            Source::Untrained(model) => Some(model.preset.model),
            Source::Pretrained(_) => Model::named(Model::NAMES[0]).ok(),
            Source::Script(_) => {
                Some(Model::External(ExternalShape { parameters: 1, creator_group_size: 1 }))
            }
            _ => None,
        };
        let mut unnamed = self.requested();
        unnamed.overrides.method = None;
        if model
            .is_some_and(|model| self.named == Some(unnamed.method(&model, self.sites.are_private).into()))
        {
            // Masks would make it FedAvg.
            (self.named, self.overrides.method, self.sites.declines_masks) = (None, None, true);
        }
    }

    /// Builds and signs the manifest.
    pub(crate) fn create(&self, creator: Creator<'_>) -> Result<Created, CommandError> {
        let (seed, mut budget) = (self.manifest_seed()?, self.privacy);
        let mut draft = match &self.source {
            Source::Parent(parent) => return parent.create(self, creator),
            Source::Manifest(file) => file.draft(self, seed, &mut budget, creator)?,
            Source::Untrained(untrained) => model::untrained(untrained, self, seed, creator)?,
            Source::Pretrained(pretrained) => model::pretrained(pretrained, self, seed, creator)?,
            Source::Table(table) => table.draft(self, seed, &mut budget, creator)?,
            Source::Script(script) => script.draft(self, seed, creator)?,
        };
        let manifest = &mut draft.manifest;
        self.wait_for_sites(manifest);
        if !matches!(self.source, Source::Manifest(_)) {
            manifest.names_best = manifest.features().early_stopping;
            manifest.voters_resign = matches!(manifest.committee, Committee::Elected { .. });
            if manifest.method.codec() == Some(Codec::Masked) {
                (manifest.whole_rosters, manifest.max_contributors) = (true, masking::MOST as u16);
            }
        }
        manifest.set_owner(Some(creator.signer.key()));
        restrict_readers(manifest, !matches!(&self.source, Source::Manifest(file) if file.is_public()));
        manifest.seats = self.seats.or(manifest.seats);
        if !self.hub_datasets.is_empty() && !manifest.data.is_private() {
            manifest.hub_datasets = Some(self.hub_datasets.clone());
        }
        manifest.repeatable |= self.seed.is_some();
        // A repeated command would otherwise give the same ID, and members would mistake it for the earlier session. And
        // any peer with a copy of the manifest file could read the session.
        if self.seed.is_some() || manifest.invited_readers && matches!(self.source, Source::Manifest(_)) {
            manifest.nonce = creator.will_run.then(random_seed).transpose()?.map(Hash);
        }
        Ok(Created {
            has_default_end: draft.has_default_end,
            settings: draft.settings.take(),
            dataset_memory: draft.dataset_memory,
            own_rows: draft.own_rows.take(),
            outlook: std::mem::take(&mut draft.outlook),
            session: draft.sign(creator.signer)?,
            budget,
        })
    }

    /// Sets the number of members that the session needs. One site would otherwise use up a private session with an end.
    fn wait_for_sites(&self, manifest: &mut Manifest) {
        let is_open = manifest.data.is_private() && !matches!(self.source, Source::Manifest(_));
        let members = self.sites.minimum.or((is_open && manifest.stop_at.is_some()).then_some(2));
        if let Some(members) = members.filter(|members| *members > manifest.required_members().max(1)) {
            manifest.min_members = members;
        }
        manifest.keeps_minimum |= is_open && manifest.required_members() > 1;
    }

    /// The peers that the creator is given estimates for: unless their number is given, those that the session waits for. The
    /// settings do not depend on this, since more may come.
    pub(crate) fn likely_peers(&self) -> ExpectedPeers {
        let mut peers = self.peers;
        peers.count = peers.count.or(self.sites.minimum.filter(|members| *members > 1).map(u32::from));
        peers
    }

    /// Whether enough invited sites are expected for masks to hide an update, and no option needs the single updates.
    pub(super) fn is_masked_by_default(&self) -> bool {
        let (sites, given) = (self.sites, self.overrides);
        let are_enough =
            sites.minimum.is_some_and(|count| (masking::FEWEST..=masking::MOST).contains(&count.into()));
        let takes_sum = self.named.is_none_or(|name| name == MethodName::FedAvg.into())
            && given.codec.is_none()
            && given.combine.unwrap_or_default() == Combine::Mean
            && self.pacing.is_none();
        sites.are_private && !self.is_open && !sites.declines_masks && are_enough && takes_sum
    }

    /// The same request for a script, with what `--secure-aggregation` implies.
    pub(super) fn for_masked_script(&self) -> Request {
        Request {
            name: self.name.clone(),
            source: Source::Script(Default::default()),
            data: Vec::new(),
            hub_datasets: Vec::new(),
            validation: self.validation.clone(),
            voters: self.voters.clone(),
            named: Some(MethodName::FedAvg.into()),
            overrides: Overrides {
                method: Some(MethodName::FedAvg),
                codec: Some(Codec::Masked),
                ..self.overrides
            },
            ..*self
        }
    }

    /// Whether the session ends with its schedule, unless it has an end already.
    pub(super) fn ends_by_default(&self) -> bool {
        self.stop_at.is_none() && self.epochs.is_none() && !self.is_forever
    }

    fn manifest_seed(&self) -> Result<[u8; 32], TermsError> {
        self.seed.map_or_else(random_seed, |seed| {
            Ok(blake3::derive_key("driftless session seed", &seed.to_le_bytes()))
        })
    }

    /// The method that was given, or the default for this model and the other choices.
    pub(crate) fn method(&self, model: &Model) -> MethodName {
        match self.source {
            Source::Untrained(_) | Source::Pretrained(_) | Source::Script(_) => {
                self.requested().method(model, self.sites.are_private)
            }
            _ => {
                let is_pretrained = matches!(self.source, Source::Parent(_));
                method_for(
                    model,
                    &self.overrides,
                    is_pretrained,
                    self.sites.are_private || self.privacy.is_some(),
                )
            }
        }
    }

    /// The input of the function that decides the settings, for a built-in model or a script.
    pub(crate) fn requested(&self) -> Requested {
        let start = match &self.source {
            Source::Untrained(model) => Start::Scratch(model.preset.clone().into()),
            Source::Script(_) => Start::Script,
            _ => Start::Pretrained,
        };
        let mut requested = Requested::new(start, self.overrides, self.peers);
        (requested.adds_noise, requested.has_pacing) = (self.privacy.is_some(), self.pacing.is_some());
        requested.seats = self.seats;
        requested
    }

    /// The configuration that applies to every kind of session.
    pub(super) fn config(&self, mut preset: Preset, creator: PeerKey) -> Result<SessionConfig, CommandError> {
        self.overrides.set_outer_step(&mut preset.method)?;
        let committee = match self.voters.clone().unwrap_or_default() {
            // An election is only the default, and a coordinator must be the sole voter.
            Voters::Elected if preset.method.is_asynchronous() => Voters::Sole.committee(creator)?,
            voters => voters.committee(creator)?,
        };
        Ok(SessionConfig {
            name: self.name.clone(),
            preset,
            data: self.data.clone(),
            tokenizer: None,
            parameters: None,
            committee,
            admission: self.admission(creator),
            combine: self.overrides.combine.unwrap_or_default(),
            stop_at: self.stop_at,
            deadline: deadline_for(self.overrides.method, DeadlineBounds::default()),
            pacing: self.pacing.unwrap_or(Pacing::Uniform),
        })
    }

    /// Admission by the creator's invitations, unless the session is open.
    pub(super) fn admission(&self, creator: PeerKey) -> Admission {
        if self.is_open { Admission::Open } else { Admission::Invitation { issuer: creator } }
    }

    /// The most rows that a site's weight may count, for a creator with this many. An invited site counts in full.
    pub(super) fn max_site_weight(&self, rows: u64) -> u32 {
        let capped = u32::try_from(rows.saturating_mul(MOST_TIMES)).ok();
        capped.filter(|_| self.is_open).unwrap_or(u32::MAX)
    }

    /// The site weighting and start condition, for a creator with this many rows.
    pub(super) fn site_settings(&self, rows: u64) -> SiteSettings {
        let at_most = self.max_site_weight(rows);
        let weight = if self.sites.have_equal_weights { Weight::Equal } else { Weight::Rows { at_most } };
        // A site with a privacy budget sends nothing while it is alone.
        let fewest = if self.privacy.is_some() { 2 } else { 1 };
        SiteSettings { weight, start_with: self.sites.minimum.unwrap_or(fewest) }
    }
}

/// A manifest for estimates, which depend on neither the creator nor the dataset.
pub(crate) fn for_estimates(preset: Preset) -> Manifest {
    preset.manifest(
        Committee::Elected { creator: PeerKey::default() },
        Data::Private { max_tokens_per_slot: MOST_TOKENS },
    )
}

impl Voters {
    pub(super) fn committee(&self, creator: PeerKey) -> Result<Committee, TermsError> {
        let committee = match self {
            Voters::Elected => Committee::Elected { creator },
            Voters::Sole => Committee::SoleVoter { key: creator },
            Voters::Named(keys) => Committee::Named { keys: keys.clone(), quorum: QuorumRule::TwoThirds },
        };
        committee.check().map_err(ManifestError::from)?;
        Ok(committee)
    }
}
