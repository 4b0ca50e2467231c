//! Tests of scenarios that choose their method by name, as `driftless new` does.

use driftless_protocol::agreed::manifest::{Admission, Manifest, Optimizer};
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::fedcompass::{LeastSteps, Staleness};
use driftless_protocol::method::{Method, MethodName};
use driftless_sim::scenario::{Plan, Scenario, ScenarioError};

/// Twelve peers on ADSL, with a model of the size of gpt:small.
const BY_NAME: &str = r#"
name = "A method by its name"
tokens = 100_000_000
limit = "10min"
[cost-model]
parameters = 10_800_000
loss = [[0, 5.5], [10_000, 3.0], [100_000, 2.0]]
[session]
method = "muloco"
deadline = { minimum = "2s", maximum = "10min" }
[network]
latency = "30ms"
[[peers]]
count = 4
role = "voter"
step = "1s"
up = "1Mbit"
down = "16Mbit"
[[peers]]
count = 8
role = "contributor"
step = "1s"
up = "1Mbit"
down = "16Mbit"
"#;

const TINY: &str = "name = \"x\"\nmodel = \"gpt:tiny\"\ntokens = 1_536_000\n\
                    [[peers]]\ncount = 4\nrole = \"voter\"\nstep = \"100ms\"\n";

fn plan(text: &str, values: &[(&str, &str)]) -> Result<Plan, ScenarioError> {
    let text = values
        .iter()
        .try_fold(text.to_owned(), |text, (field, value)| Scenario::vary(&text, field, value))?;
    Scenario::parse(&text)?.plan()
}

fn manifest(text: &str, values: &[(&str, &str)]) -> Manifest {
    plan(text, values).unwrap().setup.manifest
}

#[test]
fn a_name_brings_the_preset_of_the_nominal_model_and_its_rules() {
    let presets = [("forecast", "false"), ("session.rules", "oldest")];
    let muloco = manifest(BY_NAME, &presets);
    let Method::StreamingDiLoCo(method) = &muloco.method else { panic!("{muloco:?}") };
    assert_eq!((method.period, method.fragments, method.eta, method.codec), (30, 2, 0.4, Codec::Statistical));
    assert!(matches!(muloco.training.optimizer, Optimizer::Muon { .. }));
    assert_eq!((muloco.rules, muloco.max_lag, muloco.clip.map(|clip| clip.factor)), (4, 4, Some(2.0)));
    for field in ["method", "session.method"] {
        let ternary = manifest(BY_NAME, &[presets[0], presets[1], (field, "tern-loco")]);
        assert_eq!((ternary.method.period(), ternary.rules, ternary.max_lag), (10, 5, 64));
    }
    let mut world = plan(BY_NAME, &[]).unwrap().world().unwrap();
    let counted =
        world.run_until(Time(Span::seconds(600).0), |world| world.certified().control.counted_tokens > 0);
    assert!(counted.unwrap());
}

#[test]
fn every_name_gives_the_hyperparameters_of_its_preset() {
    for name in MethodName::ALL {
        let sites = [("split", "iid"), ("peers.0.count", "1")];
        let values = [
            &[("method", name.as_str()), ("forecast", "false")][..],
            if name.is_for_sites() { &sites[..] } else { &[] },
        ]
        .concat();
        let (found, mut preset) =
            (manifest(TINY, &values), Manifest::preset("gpt:tiny").unwrap().with_method(name));
        if let Method::FedCompass(method) = &mut preset.method {
            // `crates/presets/src/named.rs` gives the reasons for these differences.
            (method.alpha, method.staleness, method.least_steps) =
                (1.0, Staleness::Hinge { a: 0.5, b: 4.0 }, LeastSteps::Steps(12));
        }
        assert_eq!((found.method, found.training), (preset.method, preset.training), "{name}");
    }
}

#[test]
fn a_named_method_is_planned_for_its_links_and_is_open_only_with_liars_or_rules() {
    let invited = manifest(BY_NAME, &[]);
    assert!(invited.admission != Admission::Open && invited.features().timed_rounds.is_some());
    assert_eq!(invited.planned_link.map(|link| (link.up, link.down)), Some((125_000, 2_000_000)));
    for value in [("peers.1.lie", "zeros"), ("session.rules", "7")] {
        assert!(manifest(BY_NAME, &[value]).features().spot_checks, "{value:?}");
    }
}

#[test]
fn the_planner_sees_a_value_in_the_session_table_as_it_sees_an_option() {
    let with = |[batch, period, codec, aggregation]: [&str; 4]| {
        manifest(
            BY_NAME,
            &[("method", "auto"), (batch, "5"), (period, "50"), (codec, "ternary-88"), (aggregation, "mean")],
        )
    };
    assert_eq!(
        with([
            "session.training.batch",
            "session.method.tern-loco.period",
            "session.method.tern-loco.codec",
            "session.combine"
        ]),
        with(["batch", "period", "codec", "aggregation"])
    );
    let scaled =
        manifest(TINY, &[("method", "muloco"), ("forecast", "false"), ("session.slowest_link", "1000")]);
    assert_eq!(scaled.planned_link.map(|link| (link.up, link.down)), Some((20_000, 100_000)));
}

#[test]
fn single_values_can_be_overridden_for_all_methods_or_for_one() {
    let values = |method| {
        [
            ("session.method.muloco.eta", "0.25"),
            ("session.method.co2.beta", "0.125"),
            ("period", "8"),
            ("method", method),
        ]
    };
    let Method::StreamingDiLoCo(muloco) = manifest(BY_NAME, &values("muloco")).method else {
        panic!("MuLoCo")
    };
    assert_eq!((muloco.period, muloco.eta, muloco.mu), (8, 0.25, 0.9));
    let Method::Co2(co2) = manifest(BY_NAME, &values("co2")).method else { panic!("CO2") };
    assert_eq!((co2.period, co2.eta, co2.beta), (8, 1.0, 0.125));
    let found =
        manifest(TINY, &[("method", "muloco"), ("codec", "f32"), ("batch", "3"), ("learning-rate", "0.5")]);
    assert_eq!(
        (found.method.codec(), found.training.batch, found.training.learning_rate),
        (Some(Codec::F32), 3, 0.5)
    );
}

#[test]
fn auto_is_the_default_of_new_unless_that_does_not_fit() {
    let is = |text, values: &[(&str, &str)], choice, name| {
        let with = |method| manifest(text, &[values, &[("method", method)][..]].concat());
        assert_eq!(with(choice), with(name), "{values:?}");
    };
    let planned = manifest(TINY, &[("method", "auto")]);
    assert!(matches!(planned.method.codec(), Some(Codec::Ternary(_))) && planned.outer_gain);
    // Older rules have no such defaults, and take the model's preset.
    let older = ("session.rules", "6");
    is(TINY, &[older], "auto", "tern-loco");
    is(TINY, &[("split", "iid")], "auto", "muloco");
    is(TINY, &[("model", "mlp:64-8-10")], "auto", "muloco");
    let (larger, fast) =
        (("cost-model.parameters", "60_000_000"), [("peers.0.up", "1Gbit"), ("peers.1.up", "1Gbit")]);
    is(BY_NAME, &[older, larger, fast[0], fast[1]], "auto", "muloco");
    // On slow links, peers would spend most of their time waiting for its updates at its period of 100.
    let slow = manifest(BY_NAME, &[older, larger, ("method", "auto")]);
    assert!(slow.combine.encoding().is_some() && slow.method.period() > 100, "{slow:?}");
    // Eleven updates of 2 bits for a seventh of a billion parameters take an hour at 1 Mbit/s.
    let large = manifest(BY_NAME, &[("cost-model.parameters", "1_000_000_000"), ("method", "auto")]);
    assert_ne!(large.method.codec(), Some(Codec::Statistical));
    // Without limits on the links the lowest loss wins, and on slow links the fewest bytes.
    is(TINY, &[], "recommended", "tern-loco");
    is(TINY, &[("peers.0.up", "1Mbit"), ("peers.0.count", "12")], "recommended", "tern-loco-thin");
}

#[test]
fn the_choice_of_a_method_knows_the_bandwidth_at_the_start_of_a_trace() {
    let folder = tempfile::tempdir().unwrap();
    let trace = folder.path().join("trace.csv");
    std::fs::write(&trace, "time,up\n0,1Mbit\n").unwrap();
    let with =
        |link: (&str, &str)| manifest(TINY, &[link, ("peers.0.count", "12"), ("method", "recommended")]);
    assert_eq!(with(("peers.0.trace", trace.to_str().unwrap())), with(("peers.0.up", "1Mbit")));
}

#[test]
fn settings_that_would_have_no_effect_are_refused() {
    let cases: [(&[(&str, &str)], &str); 9] = [
        (&[("method", "gossip")], "use one of streaming-diloco"),
        (&[("method", "muloco"), ("session.method.mulocco.eta", "1.0")], "session.method: unknown method"),
        (&[("method", "muloco"), ("session.method.muloco.etta", "1.0")], "`eta`?"),
        (&[("period", "9"), ("session.method.streaming-diloco.period", "8")], "period: has another value"),
        (&[("method", "spsa"), ("codec", "f32")], "codec: does not apply to spsa"),
        (&[("method", "fedavg")], "add a `split`"),
        (&[("method", "fedcompass"), ("split", "iid")], "a sole voter"),
        (&[("split", "{ classes = 2 }")], "have no classes"),
        (&[("lora", "4")], "lora: needs a pretrained model"),
    ];
    for (values, words) in cases {
        let error = plan(TINY, values).map(drop).unwrap_err().to_string();
        assert!(error.contains(words), "{values:?}: {error}");
    }
}
