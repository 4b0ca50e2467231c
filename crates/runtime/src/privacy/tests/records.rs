//! DP-SGD in the gate.

use std::sync::Mutex;

use driftless_protocol::agreed::manifest::{
    Column, Kind, Label, Rows, Scale, Schema, SiteSettings, Target, Weight,
};
use driftless_protocol::model::Model;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::privacy::dp_sgd::{DpSgd, Growth};

const RECORDS: u64 = 50;

/// 400 steps, and 3 periods of 60 more.
fn table_charter() -> Charter {
    let schema = Schema {
        label: Label { name: "y".into(), holds: Target::Classes(vec!["a".into(), "b".into()]) },
        gaps: Default::default(),
        columns: vec![Column { name: "x".into(), holds: Kind::Number(Scale { middle: 0.0, spread: 1.0 }) }],
        balanced: false,
    };
    let data =
        Data::Table { schema, rows: Rows::Sites(SiteSettings { weight: Weight::Equal, start_with: 1 }) };
    let (model, manifest) = (Model::named("mlp:1-16-2").unwrap(), charter(MethodName::FedAvg).manifest);
    Charter::new(Manifest { model, data, rules: STRICT_RULES, stop_at: Some(400 * 16), ..manifest }).unwrap()
}

/// Every record's gradient is 1000 in the first parameter and 0 elsewhere. It keeps the gradients that it is given.
struct Recording(Careless, Arc<Mutex<Vec<Vec<f32>>>>);

impl Engine for Recording {
    fn records(&self) -> Option<u64> {
        Some(RECORDS)
    }
    fn record_gradient(&mut self, _: u64, into: &mut [f32]) -> Result<f32, EngineFailure> {
        into.fill(0.0);
        into[0] = 1000.0;
        Ok(0.5)
    }
    fn apply_gradient(&mut self, gradient: &[f32], _: f32) -> Result<(), EngineFailure> {
        self.1.lock().unwrap().push(gradient.to_vec());
        Ok(())
    }
    fn tensors(&self) -> Vec<(String, usize, usize)> {
        self.0.tensors()
    }
    fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        self.0.read(range, into)
    }
    fn write(&mut self, range: Range<usize>, values: &[f32]) -> Result<(), EngineFailure> {
        self.0.write(range, values)
    }
    fn evaluate(&mut self, _: Option<u64>) -> Result<Evaluation, EngineFailure> {
        unreachable!()
    }
    fn train(&mut self, _: &Samples, _: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        unreachable!("a step without noise")
    }
    fn loss(&mut self, _: &Samples) -> Result<f32, EngineFailure> {
        unreachable!()
    }
    fn gradient(&mut self, _: &Samples, _: &mut [f32]) -> Result<f32, EngineFailure> {
        unreachable!("a gradient without noise")
    }
    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        unreachable!()
    }
    fn load(&mut self, _: &[u8]) -> Result<(), EngineFailure> {
        unreachable!()
    }
}

#[test]
fn records_are_sampled_clipped_and_noised_until_the_budget_is_spent_across_restarts() {
    let (data, charter) = (tempfile::tempdir().unwrap(), table_charter());
    let folder = SessionFolder::at(data.path().join("ward"));
    let budget = Budget::new(Terms { noise: 2.0, clip: 3.0, budget: 8.0, delta: 1e-5 }, Unit::Record);
    let ledger = promise(&folder, &charter.manifest, Some(budget), None, false).unwrap().unwrap();
    let gradients = Arc::new(Mutex::new(Vec::new()));
    let restarted = || {
        let site = Site::open(&folder, &charter, CREATOR, &Recovered::default()).unwrap();
        Gate::new(Recording(Careless::of(&charter), gradients.clone()), &charter, Arc::new(site)).unwrap()
    };
    let train =
        |_| restarted().execute(Work::Train { samples: Samples::Own, progress: vec![0.5; 400] }, || false);
    let done = [0, 1, 2].map(train);
    assert!(matches!(
        done,
        [WorkDone::Trained(_), WorkDone::Trained(_), WorkDone::Failed(EngineFailure::Spent(_))]
    ));
    let gradients = gradients.lock().unwrap().clone();
    assert!((580..585).contains(&gradients.len()) && gradients.len() as u64 == ledger.allowed());
    assert!((7.98..=8.0).contains(&Ledger::open(&folder).unwrap().unwrap().epsilon()));

    // In units of the clipping norm, a sum has a binomial count in its first value, and noise of variance 4 in all.
    let rate = ledger.sampling().unwrap().0;
    let expected = rate * RECORDS as f64;
    let moments = |values: Vec<f32>| {
        let sums = || values.iter().map(|value| f64::from(*value) * expected / 3.0);
        let mean = sums().sum::<f64>() / values.len() as f64;
        (mean, sums().map(|sum| (sum - mean).powi(2)).sum::<f64>() / values.len() as f64)
    };
    let (mean, variance) = moments(gradients.iter().map(|gradient| gradient[0]).collect());
    assert!(
        (mean - expected).abs() < 0.8 && (variance / (4.0 + expected * (1.0 - rate)) - 1.0).abs() < 0.35,
        "{mean} {variance}"
    );
    let (mean, variance) = moments(gradients.iter().flat_map(|gradient| gradient[1..].to_vec()).collect());
    assert!(mean.abs() < 0.07 && (variance - 4.0).abs() < 0.2, "{mean} {variance}");

    let outer = charter.genesis_state().outer(0).clone();
    let last =
        Work::Encode { slot: Slot { stream: 0, ordinal: 7 }, outer, estimate: None, codec: None, noise: 0 };
    assert!(
        matches!(restarted().execute(last, || false), WorkDone::Encoded { .. }),
        "the last steps are paid for"
    );
}

#[test]
fn record_level_privacy_needs_a_private_table_under_rules_6() {
    let budget = Budget::new(FIVE_UPDATES, Unit::Record);
    for manifest in
        [charter(MethodName::FedAvg).manifest, Manifest { rules: TABLE_RULES, ..table_charter().manifest }]
    {
        assert!(matches!(budget.check_for(&manifest), Err(PrivacyError::Unit(_))));
    }
    // 33 updates at two clipping norms: rho = 2 x 33 / 16, and rho + 2 sqrt(rho ln 1e5) = 17.91.
    assert!((Budget::new(FIVE_UPDATES, Unit::Site).record_epsilon(33) - 17.91).abs() < 0.01);
}

/// The first value of each of some steps' gradients.
fn first_values(mut dp_sgd: DpSgd, seed: u64) -> Vec<f32> {
    let (mut engine, mut random) =
        (Recording(Careless::of(&table_charter()), Arc::default()), StdRng::seed_from_u64(seed));
    let mut gradient = [0.0; 2];
    (0..dp_sgd.steps)
        .map(|_| dp_sgd.gradient(&mut engine, &mut random, &mut gradient).map(|_| gradient[0]).unwrap())
        .collect()
}

#[test]
fn the_clipping_norm_grows_until_the_gradient_has_no_bias() {
    let terms = Terms { noise: 4.0, clip: 3.0, budget: 8.0, delta: 1e-5 };
    for seed in 0..5 {
        let values = first_values(
            DpSgd {
                terms,
                sampling_rate: 0.13,
                steps: 2000,
                growth: Some(Growth { factor: 1.0, limit: 1000.0 }),
            },
            seed,
        );
        // The mean of 1,000 steps has a standard deviation of about 30.
        let mean = values[1000..].iter().sum::<f32>() / 1000.0;
        assert!((mean - 1000.0).abs() < 100.0, "{mean}");
    }
}

/// A record's gradient and its half of the count must together stay within the norm: 3^2 = 2.598^2 + 1.5^2.
#[test]
fn the_count_of_clipped_records_takes_its_share_of_the_norm() {
    let terms = Terms { noise: 1e-9, clip: 3.0, budget: 8.0, delta: 1e-5 };
    let values = first_values(
        DpSgd { terms, sampling_rate: 1.0, steps: 3, growth: Some(Growth { factor: 1.0, limit: 1.0 }) },
        0,
    );
    assert!(values.iter().all(|value| (value - 2.598).abs() < 1e-3), "{values:?}");
}

/// Seven sites count 7 x 137 = 959 of a round's 960 tokens.
#[test]
fn the_budget_lasts_although_the_sites_tokens_are_rounded_down() {
    let mut manifest = Manifest { stop_at: Some(959 * 10_000), ..table_charter().manifest };
    let Data::Table { rows: Rows::Sites(sites), .. } = &mut manifest.data else { panic!() };
    sites.start_with = 7;
    let (data, budget) =
        (tempfile::tempdir().unwrap(), Budget::new(Terms { budget: 8.0, ..FIVE_UPDATES }, Unit::Record));
    let ledger = promise(&SessionFolder::at(data.path().join("ward")), &manifest, Some(budget), None, false);
    assert!(ledger.unwrap().unwrap().allowed() >= 60 * 10_000);
}
