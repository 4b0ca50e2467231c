//! Tests that counted steps reach the model. On a slope every step subtracts 1 from every parameter, so with an outer step that only
//! averages, the model moves as far as its counted updates have steps.

use driftless_protocol::agreed::block::Closing;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Method, Overrun};
use driftless_protocol::session::event::Event;
use driftless_sim::World;
use driftless_sim::engine::{EngineKind, Landscape};
use driftless_sim::random::Random;
use driftless_sim::scenario::{Plan, Scenario};

use crate::support::{closings_of, has_event, until};

/// All methods whose peers take steps of their own, with the table that gives each an outer step of 1.
const METHODS: [(&str, &str); 10] = [
    ("streaming-diloco", "eta = 1.0\nmu = 0.0"),
    ("muloco", "eta = 1.0\nmu = 0.0"),
    ("diloco", "eta = 1.0\nmu = 0.0"),
    ("synchronous", ""),
    ("fedavg", ""),
    ("tern-loco", "eta = 1.0"),
    ("tern-loco-thin", "eta = 1.0"),
    ("sparse-loco", "eta = 1.0"),
    ("co2", "eta = 1.0\nbeta = 0.0\nphi = 1000.0\npenalty = false"),
    ("fedcompass", ""),
];

fn one_of<T: Copy>(random: &mut Random, values: &[T]) -> T {
    values[random.below(values.len() as u64) as usize]
}

/// Three peers whose exchanges take from a fraction of a step to several steps. Half of the seeds have a form of Streaming DiLoCo.
fn scenario(seed: u64) -> String {
    let random = &mut Random::new(seed, "counted steps");
    let (method, table) =
        METHODS[(seed / 2) as usize % if seed.is_multiple_of(2) { 5 } else { METHODS.len() }];
    let period = if method == "synchronous" { 1 } else { one_of(random, &[1, 2, 5, 8]) };
    let mut table = table.to_owned();
    if METHODS[..5].iter().any(|(name, _)| *name == method) {
        let (tau, alpha) = (random.below(period), one_of(random, &[0.0, 0.0, 0.01, 0.4, 0.5, 1.0]));
        let overrun = one_of(random, &["\"strict\"", "\"slot\"", "{ steps = 3 }"]);
        table += &format!("\ntau = {tau}\nalpha = {alpha:?}\nmax_overrun = {overrun}");
    }
    if !["sparse-loco", "co2", "fedcompass"].contains(&method) {
        table += &format!("\nfragments = {}", one_of(random, &[1, period.min(2)]));
    }
    let split = if method.starts_with("fed") || random.chance(300) { "split = \"iid\"" } else { "" };
    format!(
        "name = \"Slope\"\nseed = {seed}\nduration = \"8s\"\nmethod = \"{method}\"\nperiod = {period}\ncodec = \"f32\"\n{split}\n\
         aggregation = \"mean\"\nnetwork.latency = \"{}ms\"\n\
         peers = [{{ role = \"voter\", step = \"100ms\" }}, {{ role = \"contributor\", count = 2, step = \"100ms\" }}]\n\
         [session.method.{method}]\n{table}\n",
        one_of(random, &[1, 30, 80])
    )
}

fn plan(text: &str) -> Plan {
    Scenario::parse(text)
        .and_then(|scenario| scenario.plan())
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
}

fn on_a_slope(text: &str) -> World {
    let mut plan = plan(text);
    let slope = EngineKind::StandIn { landscape: Landscape::Slope, breaks_at: None };
    plan.setup.peers.iter_mut().for_each(|peer| peer.engine = slope.clone());
    // Clipping shortens an update of far more steps than the others on purpose.
    plan.setup.manifest.clip = None;
    let mut world = plan.world().unwrap();
    until(&mut world, 6000, |_| false);
    world
}

fn moved(world: &World, fragment: usize) -> f32 {
    world.charter().genesis_state().outer(fragment).to_vec()[0]
        - world.certified().outer(fragment).to_vec()[0]
}

/// The sum over a fragment's rounds of a `summary` of their updates' steps.
fn counted(world: &World, fragment: usize, summary: fn(&[f32]) -> f32) -> f32 {
    let of_round = |closing: &Closing| {
        summary(&closing.counted.iter().map(|counted| counted.work.steps as f32).collect::<Vec<_>>())
    };
    let blocks = world.peers()[0].disk().blocks().values();
    let merged = blocks.flat_map(|certified| certified.block.merged());
    let merged: f32 = merged.map(|merged| f32::from_bits(merged.rate) * merged.steps as f32).sum();
    closings_of(world, fragment).iter().map(of_round).sum::<f32>() + merged
}

/// No weighting that favours more steps gives less than this, ...
fn mean(steps: &[f32]) -> f32 {
    steps.iter().sum::<f32>() / steps.len().max(1) as f32
}

/// ... or more than this. The two are equal for a round of equal updates, as most are here.
fn most(steps: &[f32]) -> f32 {
    steps.iter().copied().fold(0.0, f32::max)
}

#[test]
fn counted_steps_reach_the_model_with_every_method_and_setting() {
    for seed in 0..120 {
        let text = scenario(seed);
        let world = on_a_slope(&text);
        let method = &world.charter().manifest.method;
        // From the paper's half on, its merge weights the steps during an exchange by alpha.
        let is_blended = method.alpha() >= 0.5 && method.tau() + method.overrun_steps() > 0;
        let share = if is_blended { method.alpha() } else { 1.0 };
        for fragment in 0..usize::from(method.fragments()) {
            let [least, most] = [mean, most].map(|summary| counted(&world, fragment, summary));
            let (moved, expected) = (moved(&world, fragment), 0.999 * share * least..1.001 * most);
            assert!(least > 4.0 && expected.contains(&moved), "moved {moved}, not {expected:?}\n{text}");
        }
    }
}

const PLAIN: &str = "name = \"Plain\"\nduration = \"8s\"\nmethod = \"streaming-diloco\"\nperiod = 1\ncodec = \"f32\"\n\
                     peers = [{ role = \"voter\", count = 3, step = \"100ms\" }]\n\
                     [session.method.streaming-diloco]\nfragments = 1\ntau = 0\nalpha = 0.0\neta = 1.0\nmu = 0.0\n";

/// With these settings, every step but the first was overwritten by a merge, without a word.
#[test]
fn a_session_under_earlier_rules_still_overwrites_its_steps_and_warns() {
    let warns = |world: &World| {
        has_event(world, 0, |event| matches!(event, Event::Warning(text) if text.contains("max_overrun")))
    };
    let old = on_a_slope(&format!("{PLAIN}max_overrun = \"slot\"\n[session]\nrules = 6\n"));
    assert!(warns(&old) && moved(&old, 0) < 2.0 && counted(&old, 0, mean) > 20.0);
    assert!(!warns(&on_a_slope(&format!("{PLAIN}max_overrun = \"slot\"\n"))));
}

#[test]
fn the_baselines_have_the_settings_of_their_papers_by_name_or_by_their_fields() {
    let settings = |text: &str| match plan(text).setup.manifest.method {
        Method::StreamingDiLoCo(one) => {
            assert_eq!((one.fragments, one.tau, one.alpha), (1, 0, 0.0));
            assert_eq!((one.codec, one.feedback, one.max_overrun), (Codec::F32, None, Overrun::Strict));
            (one.period, one.eta, one.mu)
        }
        other => panic!("{other:?}"),
    };
    let named = |name: &str| {
        format!(
            "name = \"x\"\nmodel = \"gpt:tiny\"\ntokens = 1_000_000\nmethod = \"{name}\"\nperiod = 20\n\
             peers = [{{ role = \"voter\", count = 4, step = \"100ms\" }}]\n[session.method.fedavg]\neta = 2.0\n"
        )
    };
    assert_eq!(settings(&named("diloco")), (20, 0.7, 0.9));
    assert_eq!(settings(&named("synchronous")), (1, 1.0, 0.0));
    assert_eq!(settings(PLAIN), (1, 1.0, 0.0));
}
