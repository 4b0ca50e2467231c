//! Tests that a given setting pins its value, and nothing else.

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Data, DataFile, Optimizer, SiteSettings, Weight};
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::model::{Adapters, ExternalShape, LanguageShape};
use driftless_protocol::planner::{Limits, misfits};
use driftless_protocol::{Hash, PeerKey};

use super::*;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Scratch,
    Full,
    Lora,
    Script,
}

const KINDS: [Kind; 4] = [Kind::Scratch, Kind::Full, Kind::Lora, Kind::Script];

#[derive(Debug, Clone, Copy)]
struct Job {
    kind: Kind,
    model: &'static str,
    tokens: u64,
    peers: ExpectedPeers,
    is_private: bool,
}

impl Job {
    fn plain(kind: Kind, model: &'static str) -> Job {
        Job { kind, model, tokens: 300_000_000, peers: ExpectedPeers::default(), is_private: false }
    }

    fn random(seed: u8) -> Job {
        let draws = Hash::of(&[seed]).0.map(usize::from);
        let peers = ExpectedPeers {
            count: [None, Some(1), Some(4), Some(9), Some(70)][draws[0] % 5],
            tokens_per_second: [None, Some(900.0), Some(40_000.0)][draws[1] % 3],
            peer_up: [None, Some(Rate::bytes_per_second(200_000))][draws[2] % 2],
            ..ExpectedPeers::default()
        };
        Job {
            kind: KINDS[usize::from(seed) % 4],
            model: ["gpt:2-2-64-64", "gpt:2-4-512-256", "gpt:3-8-2048-512"][draws[3] % 3],
            tokens: [5_000_000, 2_000_000_000][draws[4] % 2],
            peers,
            is_private: draws[5] % 6 == 0 && seed % 4 != 3,
        }
    }

    /// What `new` creates with these flags.
    fn manifest(&self, flags: Overrides) -> Manifest {
        self.settings(flags).manifest
    }

    fn settings(&self, flags: Overrides) -> Settings {
        let (mut usual, flags) =
            (Manifest::preset(self.model).unwrap(), Overrides { budget_tokens: Some(self.tokens), ..flags });
        if self.kind == Kind::Lora {
            let adapters = Some(Adapters { rank: 16, alpha: 32 });
            usual.model = Model::Language(LanguageShape { adapters, ..usual.model.language().unwrap() });
        }
        let start = match self.kind {
            Kind::Scratch => Start::Scratch(usual.clone().into()),
            Kind::Full | Kind::Lora => Start::Pretrained,
            Kind::Script => Start::Script,
        };
        let requested = Requested::new(start, flags, self.peers);
        let named = Overrides { method: Some(requested.method(&usual.model, self.is_private)), ..flags };
        let shape = ExternalShape { parameters: usual.model.parameters(), creator_group_size: 1 };
        let preset = match self.kind {
            Kind::Scratch => named.apply(usual),
            Kind::Full | Kind::Lora => tuning::apply(named, tuning::preset(usual)),
            Kind::Script => external::preset(shape, named),
        };
        let file = DataFile { name: "file".into(), length: 1 << 30, root: Hash::of(b"") };
        let data = match self.kind {
            _ if self.is_private => Data::Private { max_tokens_per_slot: 1 << 40 },
            Kind::Script => Data::Indexed { samples_per_epoch: 1000, start_with: 1 },
            _ => Data::Public { files: vec![file.clone()], samples_per_epoch: 1000 },
        };
        let creator = PeerKey::default();
        let mut draft = preset.unwrap().manifest(Committee::Elected { creator }, data);
        if draft.method.is_asynchronous() {
            draft.committee = Committee::SoleVoter { key: creator };
        }
        draft.origin = draft.origin.with_files(None, (self.kind == Kind::Lora).then_some(file));
        (draft.name, draft.admission) = ("job".into(), Admission::Invitation { issuer: creator });
        (draft.stop_at, draft.combine) = (Some(self.tokens), flags.combine.unwrap_or_default());
        let settings = decide(draft, &requested);
        settings.manifest.check().unwrap_or_else(|error| panic!("{self:?}, {flags:?}: {error}"));
        settings
    }
}

#[test]
fn repeating_a_chosen_value_changes_nothing() {
    for seed in 0..20 {
        let (job, named) = (Job::random(seed), [MethodName::StreamingDiLoCo, MethodName::Co2]);
        let none = Overrides { method: named.get(usize::from(seed / 4)).copied(), ..Overrides::default() };
        let chosen = job.manifest(none);
        let learning_rate = (job.kind != Kind::Script).then_some(chosen.training.learning_rate);
        for flags in [
            Overrides { learning_rate, ..none },
            Overrides { batch: Some(chosen.training.batch), ..none },
            Overrides { codec: chosen.method.codec(), ..none },
            Overrides { combine: Some(chosen.combine.to_string().parse().unwrap()), ..none },
        ] {
            assert_eq!(job.manifest(flags), chosen, "{job:?}, {flags:?}");
        }
    }
}

#[test]
fn other_values_are_kept_within_the_planned_method() {
    let (codec, combine) = ("ternary-400".parse().ok(), Some(Combine::Mean));
    for job in (0..8).map(Job::random).filter(|job| !job.is_private) {
        let manifest = job.manifest(Overrides { batch: Some(3), codec, combine, ..Overrides::default() });
        assert_eq!(
            (manifest.training.batch, manifest.method.codec(), manifest.combine),
            (3, codec, Combine::Mean)
        );
        assert!(matches!(manifest.method, Method::TernLoCo(_)) && manifest.outer_gain, "{job:?}");
    }
}

#[test]
fn a_learning_rate_changes_no_other_setting() {
    for job in KINDS[..3].iter().map(|kind| Job::plain(*kind, "gpt:2-4-512-256")) {
        let mut expected = job.manifest(Overrides::default());
        expected.training.learning_rate = 0.0123;
        assert_eq!(job.manifest(Overrides { learning_rate: Some(0.0123), ..Overrides::default() }), expected);
        assert_eq!(expected.training.optimizer == Optimizer::AdamW, job.kind != Kind::Scratch);
    }
}

#[test]
fn a_plain_session_of_a_large_model_is_ready_for_many_peers_on_home_links() {
    for kind in [Kind::Scratch, Kind::Full, Kind::Script] {
        let manifest = Job::plain(kind, "gpt:3-8-2048-512").manifest(Overrides::default());
        assert!(manifest.combine.encoding().is_some() && manifest.max_seats() == 4, "{manifest:?}");
        assert_eq!(manifest.planned_link, Some(PlannedLink::new(2_500_000, 12_500_000)));
        assert_eq!(manifest.slowest_link, 125_000, "a guess refuses no link");
        assert_eq!(Job::plain(kind, "gpt:2-2-64-64").manifest(Overrides::default()).combine, Combine::Mean);
    }
}

#[test]
fn a_job_that_is_too_short_for_many_peers_keeps_its_steps() {
    let job = Job { tokens: 20_000_000, ..Job::plain(Kind::Scratch, "gpt:3-8-2048-512") };
    let manifest = job.manifest(Overrides::default());
    assert!(job.tokens / 512 / u64::from(manifest.training.batch) >= 1000, "{manifest:?}");
    assert_eq!((manifest.tuned_for, manifest.max_seats()), (Some(4), 4));
}

#[test]
fn a_job_with_very_few_rounds_gets_the_finest_codecs() {
    let manifest =
        Job { tokens: 300_000, ..Job::plain(Kind::Full, "gpt:3-8-2048-512") }.manifest(Overrides::default());
    assert_eq!([manifest.method.encoding(), manifest.combine.to_string()], ["ternary-768", "mean"]);
    assert!(manifest.method.period() <= 5, "the job has 73 steps");
}

#[test]
fn a_named_method_keeps_its_rule_and_its_optimizer() {
    for name in [MethodName::StreamingDiLoCo, MethodName::MuLoCo, MethodName::Co2, MethodName::SparseLoCo] {
        let mut job = Job::plain(Kind::Scratch, "gpt:2-4-512-256");
        job.peers.count = Some(32);
        let mut manifest = job.manifest(Overrides { method: Some(name), ..Overrides::default() });
        let paper = Manifest::preset(job.model).unwrap().with_method(name);
        assert!(manifest.method.period() >= paper.method.period() && !manifest.outer_gain);
        manifest.method.set_period(paper.method.period());
        assert_eq!((manifest.method, manifest.training.optimizer), (paper.method, paper.training.optimizer));
    }
}

#[test]
fn only_sites_that_fine_tune_with_the_default_method_get_a_small_outer_momentum() {
    let job = Job { is_private: true, ..Job::plain(Kind::Lora, "gpt:2-2-64-64") };
    for (method, expected) in [(None, 0.6), (Some(MethodName::StreamingDiLoCo), 0.0)] {
        let mut manifest = job.manifest(Overrides { method, ..Overrides::default() });
        assert_eq!(manifest.method.nesterov_mut().map(|(eta, mu)| (*eta, *mu)), Some((1.0, expected)));
    }
}

/// An update has 430 kB, so three copies of it take over 20 s at 500 kbit/s, in which a peer takes 200 steps.
#[test]
fn a_slow_link_alone_lengthens_the_period_of_a_named_method() {
    let mut job = Job::plain(Kind::Scratch, "gpt:tiny");
    let flags = Overrides { method: Some(MethodName::StreamingDiLoCo), ..Overrides::default() };
    assert_eq!(job.manifest(flags).method.period(), 15);
    job.peers.peer_up = Some(Rate::bytes_per_second(62_500));
    assert!(job.manifest(flags).method.period() >= 200);
}

/// A round of seven peers has 7 x 15 x 8 x 64 tokens, and a fifth seat must be earned in 64 rounds.
#[test]
fn a_short_session_is_estimated_with_the_four_voters_that_it_gets() {
    let flags =
        Overrides { method: Some(MethodName::Co2), period: Some(15), batch: Some(8), ..Overrides::default() };
    let peers = ExpectedPeers { count: Some(7), ..ExpectedPeers::default() };
    let voters = [60, 70].map(|rounds| {
        let job = Job { tokens: rounds * 53_760, peers, ..Job::plain(Kind::Scratch, "gpt:2-2-64-64") };
        job.settings(flags).around.peers.voters
    });
    assert_eq!(voters, [4, 7]);
}

#[test]
fn a_successor_of_fedcompass_may_have_a_period_below_its_parents_fewest_steps() {
    let job = Job { is_private: true, ..Job::plain(Kind::Scratch, "gpt:2-2-64-64") };
    let Manifest { model, method, training, .. } =
        job.manifest(Overrides { method: Some(MethodName::FedCompass), ..Overrides::default() });
    let shorter = Overrides { period: Some(5), ..Overrides::default() };
    shorter.apply(Preset { model, method, training }).unwrap().method.fedcompass().unwrap().check().unwrap();
}

#[test]
fn a_private_script_fits_its_links_at_every_size() {
    let sizes = std::iter::successors(Some(1000_u64), |size| Some(size * 9 / 8));
    for parameters in sizes.take_while(|size| *size < 300_000_000).chain([25_557_032, 300_000_000]) {
        let flags = Overrides { budget_tokens: Some(500_000), ..Overrides::default() };
        let requested = Requested::new(Start::Script, flags, ExpectedPeers::default());
        let shape = ExternalShape { parameters, creator_group_size: 1 };
        let preset = external::preset(shape, Overrides { method: Some(external::METHOD), ..flags }).unwrap();
        let data = Data::Sites(SiteSettings { weight: Weight::Equal, start_with: 2 });
        let mut draft = preset.manifest(Committee::Elected { creator: PeerKey::default() }, data);
        sites::set_method(&mut draft, &requested, true);
        let Settings { manifest, around, .. } = decide(draft, &requested);
        let found =
            misfits(&manifest, &around, Limits { memory: None, disk: None }, &plan(&manifest, &around));
        assert!(found.is_empty(), "{parameters}: {found:?}");
    }
}

#[test]
fn the_rate_of_sites_grows_only_with_short_rounds_and_the_drift_correction() {
    for (period, is_corrected, most) in
        [(4, true, Some(2.0)), (16, true, Some(1.25)), (25, true, None), (4, false, None)]
    {
        let flags = Overrides { period: Some(period), budget_tokens: Some(500_000), ..Overrides::default() };
        let requested = Requested::new(Start::Script, flags, ExpectedPeers::default());
        let shape = ExternalShape { parameters: 10_000, creator_group_size: 1 };
        let preset = external::preset(shape, Overrides { method: Some(external::METHOD), ..flags }).unwrap();
        let data = Data::Sites(SiteSettings { weight: Weight::Equal, start_with: 2 });
        let mut draft = preset.manifest(Committee::Elected { creator: PeerKey::default() }, data);
        sites::set_method(&mut draft, &requested, is_corrected);
        let manifest = decide(draft, &requested).manifest;
        assert_eq!((manifest.max_retuning, manifest.tuned_for), (most, most.map(|_| 1)), "{period}");
    }
}
