//! A random request for a session, and the manifest that `driftless new` makes of it. Only the model and the budget are smaller
//! than a user's. The steps before and after [`decide`] follow `node/src/creation/`, on which the simulator must not depend.

use driftless_presets::defaults::{MOST_TOKENS, clip_for, deadline_for};
use driftless_presets::presets::Overrides;
use driftless_presets::settings::{ExpectedPeers, Requested, Start, decide};
use driftless_presets::{external, sites, tuning};
use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::{
    Admission, Data, DataFile, DeadlineBounds, Manifest, Preset, SiteSettings, Weight,
};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::method::MethodName;
use driftless_protocol::model::{Adapters, ExternalShape, LanguageShape, Model};

use crate::random::Random;
use crate::setup::Setup;

/// A model with a layer for each of the four fragments of short rounds, and a script's model of about the same size.
const MODEL: &str = "gpt:4-1-4-4";
const SCRIPT: ExternalShape = ExternalShape { parameters: 2_000, creator_group_size: 1 };
/// The budget in steps of each peer, which take about as long as the faults last.
const STEPS: u64 = 150;
/// The mean of the simulated sites' rows.
const MEAN_ROWS: u64 = 128;
/// The most rows that a site of an open session counts for. About half of the simulated sites have more.
const OPEN_SITE_WEIGHT: u32 = 128;

/// What a creator asks for, apart from the peers and the voters.
pub(super) struct Request {
    start: Start,
    /// The model's defaults.
    preset: Preset,
    overrides: Overrides,
    is_private: bool,
    is_open: bool,
}

impl Request {
    pub(super) fn new(random: &mut Random) -> Request {
        let text = Manifest::preset(MODEL).expect("the model is valid");
        let (start, preset) = match random.below(8) {
            0 => (Start::Pretrained, tuning::preset(text)),
            1 => (Start::Pretrained, tuning::preset(Preset { model: with_adapters(text.model), ..text })),
            2 | 3 => {
                (Start::Script, external::preset(SCRIPT, Overrides::default()).expect("the model is valid"))
            }
            _ => (Start::Scratch(text.clone().into()), text),
        };
        let (is_private, is_open) = (random.chance(250), start != Start::Script && random.chance(150));
        let is_allowed = |name: &MethodName| match name {
            MethodName::Spsa | MethodName::Fzoo => start == Start::Pretrained,
            MethodName::MuLoCo | MethodName::Ef21 => start != Start::Script,
            _ => is_private || !name.is_for_sites(),
        };
        let is_federated = is_private && random.chance(300);
        let names = MethodName::ALL.into_iter().filter(is_allowed);
        let names: Vec<_> = names.filter(|name| name.is_for_sites() == is_federated).collect();
        let method =
            (is_federated || random.chance(300)).then(|| names[random.below(names.len() as u64) as usize]);
        let period = random.chance(150).then(|| 5 + random.below(12) as u32);
        Request {
            start,
            preset,
            overrides: Overrides { method, period, ..Overrides::default() },
            is_private,
            is_open,
        }
    }

    pub(super) fn needs_sole_voter(&self) -> bool {
        self.overrides.method.is_some_and(MethodName::is_federated)
    }

    /// The batch size for which the peers' speeds are given.
    pub(super) fn usual_batch(&self) -> u32 {
        self.preset.training.batch
    }

    /// The session that the first peer of this setup creates.
    pub(super) fn manifest(&self, random: &mut Random, setup: &Setup) -> Manifest {
        let peers = if random.chance(600) { self.forecast(random, setup) } else { ExpectedPeers::default() };
        let requested = Requested::new(self.start.clone(), self.overrides, peers);
        let decided = decide(self.draft(&requested, setup), &requested).manifest;
        let mut manifest = decided.with_current_rules();
        manifest.max_site_weight = matches!(manifest.data, Data::Private { .. }).then_some(if self.is_open {
            OPEN_SITE_WEIGHT
        } else {
            u32::MAX
        });
        // A simulated site has one row more than its key's first byte. A much smaller creator would make the run too long.
        if self.is_private && u64::from(setup.signers()[0].key().0[0]) >= MEAN_ROWS * 3 / 4 {
            let is_summed = manifest.data.site_settings().is_none() && !manifest.method.is_asynchronous();
            let sites = if is_summed { contributors(setup) } else { 1 };
            (manifest.pooled_epochs, manifest.epoch_samples) = (true, Some(MEAN_ROWS * u64::from(sites)));
        }
        manifest.set_owner(Some(setup.signers()[0].key()));
        manifest
    }

    /// The creator expects peers like its own, and may expect far more of them than come.
    fn forecast(&self, random: &mut Random, setup: &Setup) -> ExpectedPeers {
        let (mut peers, own) = (ExpectedPeers::default(), &setup.peers[0]);
        peers.count = Some([contributors(setup), 16, 100][random.below(3) as usize]);
        [peers.peer_up, peers.peer_down] =
            [own.access.up, own.access.down].map(|rate| rate.map(Rate::bytes_per_second));
        peers.latency = Some(setup.link.latency);
        peers.tokens_per_second =
            random.chance(600).then_some(self.step_tokens() as f64 * 1e6 / own.step.0 as f64);
        peers
    }

    fn step_tokens(&self) -> u64 {
        u64::from(self.usual_batch() * self.preset.model.context())
    }

    fn draft(&self, requested: &Requested, setup: &Setup) -> Manifest {
        let Manifest { name, seed, committee, data, .. } = setup.sealed_manifest();
        let data = match (self.start == Start::Script, self.is_private) {
            (true, true) => {
                Data::Sites(SiteSettings { weight: Weight::Rows { at_most: u32::MAX }, start_with: 1 })
            }
            (true, false) => Data::Indexed { samples_per_epoch: 10_000, start_with: 1 },
            (false, true) => Data::Private { max_tokens_per_slot: MOST_TOKENS },
            (false, false) => data,
        };
        // Federated rounds count the mean of the sites' tokens.
        let counted =
            if data.site_settings().is_some() || self.needs_sole_voter() { 1 } else { contributors(setup) };
        let tokens = STEPS * self.step_tokens() * u64::from(counted);
        let preset = self.hyperparameters(requested, tokens);
        let issuer = setup.signers()[0].key();
        let admission = if self.is_open { Admission::Open } else { Admission::Invitation { issuer } };
        let mut draft = Manifest {
            name,
            seed,
            admission,
            stop_at: Some(tokens),
            deadline: deadline_for(self.overrides.method, DeadlineBounds::default()),
            clip: clip_for(&committee, admission, &preset.method),
            ..preset.manifest(committee, data)
        };
        if draft.model.language().is_some_and(|model| model.adapters.is_some()) {
            let base = DataFile { name: "base.safetensors".into(), length: 1 << 20, root: Hash::of(b"base") };
            draft.origin = draft.origin.with_files(None, Some(base));
        }
        sites::set_method(&mut draft, requested, true);
        draft
    }

    fn hyperparameters(&self, requested: &Requested, tokens: u64) -> Preset {
        let method = Some(requested.method(&self.preset.model, self.is_private));
        let overrides = Overrides { method, budget_tokens: Some(tokens), ..self.overrides };
        let preset = match self.start {
            Start::Script => {
                external::preset(SCRIPT, Overrides { method: self.overrides.method, ..overrides })
            }
            Start::Pretrained => tuning::apply(overrides, self.preset.clone()),
            _ => overrides.apply(self.preset.clone()),
        };
        let (mut preset, peers) = (preset.expect("the method suits the model"), requested.peers.count());
        if self.start == Start::Script && self.overrides.method.is_none() && !self.is_private {
            preset.method = external::for_peers(&preset.method, peers);
        }
        preset
    }
}

fn with_adapters(model: Model) -> Model {
    let shape = model.language().expect("it is a language model");
    Model::Language(LanguageShape { adapters: Some(Adapters { rank: 4, alpha: 8 }), ..shape })
}

fn contributors(setup: &Setup) -> u32 {
    setup.peers.iter().filter(|peer| peer.options.contribute).count() as u32
}
