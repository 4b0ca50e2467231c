//! A site's own rules, the rows behind its updates, and the list of what can leave it.

use std::collections::BTreeSet;
use std::sync::Mutex;

use driftless_protocol::Hash;

use super::super::log::SentMetrics;
use super::*;

/// Draws one of 40 rows per step, of which each two are a record, and notes which of them are in its parameters.
struct Marked(Careless, Vec<[u64; 2]>, u64, Arc<Mutex<BTreeSet<u64>>>);

impl Engine for Marked {
    fn tensors(&self) -> Vec<(String, usize, usize)> {
        self.0.tensors()
    }
    fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        self.0.read(range, into)
    }
    fn write(&mut self, _: Range<usize>, _: &[f32]) -> Result<(), EngineFailure> {
        self.3.lock().unwrap().clear();
        Ok(())
    }
    fn train(&mut self, samples: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        for _ in progress {
            self.2 += 1;
            let row = u64::from(Hash::of(&self.2.to_le_bytes()).0[0] % 40);
            self.1.push([row, row / 2]);
            self.3.lock().unwrap().insert(row);
        }
        self.0.train(samples, progress)
    }
    fn drawn(&mut self) -> Option<Vec<[u64; 2]>> {
        Some(std::mem::take(&mut self.1))
    }
    fn evaluate(&mut self, windows: Option<u64>) -> Result<Evaluation, EngineFailure> {
        self.0.evaluate(windows)
    }
    fn loss(&mut self, samples: &Samples) -> Result<f32, EngineFailure> {
        self.0.loss(samples)
    }
    fn gradient(&mut self, samples: &Samples, into: &mut [f32]) -> Result<f32, EngineFailure> {
        self.0.gradient(samples, into)
    }
    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        self.0.save()
    }
    fn load(&mut self, bytes: &[u8]) -> Result<(), EngineFailure> {
        self.0.load(bytes)
    }
}

fn configure(folder: &SessionFolder, rules: &str) {
    std::fs::write(
        folder.path().ancestors().nth(2).unwrap().join("config.toml"),
        format!("threads = 1\n[site]\n{rules}"),
    )
    .unwrap();
}

#[test]
fn in_any_order_of_commands_an_update_has_enough_new_rows_and_records_or_none() {
    let charter = charter(MethodName::FedAvg);
    let outer = charter.genesis_state().outer(0).clone();
    for seed in 0..8_u8 {
        let ((_data, folder), required) = (ward(None), 4 * usize::from(seed));
        configure(&folder, &format!("require-rows = {required}"));
        Requirements { rows_per_update: Some(1), ..Requirements::default() }.write(&folder).unwrap();
        let rows = Arc::new(Mutex::default());
        let engine = Marked(Careless::of(&charter), Vec::new(), u64::from(seed) << 32, rows.clone());
        let mut gate = Gate::new(engine, &charter, Arc::new(open(&folder).unwrap())).unwrap();
        for draw in Hash::of(&[seed]).0 {
            let work = match draw % 8 {
                0 => Work::Reset { outer: vec![outer.clone()], forget: false },
                1 => Work::Merge { fragment: 0, outer: outer.clone(), alpha: 0.0, lookahead: 0.0 },
                2..5 => Work::Encode {
                    slot: Slot { stream: 0, ordinal: 0 },
                    outer: outer.clone(),
                    estimate: None,
                    codec: None,
                    noise: 0,
                },
                _ => Work::Train { samples: Samples::Own, progress: vec![0.0; 1 + usize::from(draw / 8)] },
            };
            let done = gate.execute(work, || false);
            assert!(!matches!(done, WorkDone::Failed(_)), "{done:?}");
            if let WorkDone::Encoded { .. } = done {
                let new = std::mem::take(&mut *rows.lock().unwrap());
                let records: BTreeSet<u64> = new.iter().map(|row| row / 2).collect();
                assert!(
                    new.is_empty() || (new.len() >= required && records.len() >= 10),
                    "seed {seed}: {new:?}"
                );
            }
        }
    }
}

#[test]
fn nothing_leaves_that_the_rules_forbid() {
    let charter = charter(MethodName::FedAvg);
    for (budget, rules, expected) in [
        (None, "require-secure-aggregation = true", "other peers see"),
        (None, "require-rows = 1000000", "fewer than 1000000"),
        (None, "require-privacy-budget = 8", "at most 8"),
        (Some(FIVE_UPDATES), "require-privacy-budget = 2.5", "at most 2.5"),
        (Some(Terms { delta: 0.1, ..FIVE_UPDATES }), "require-privacy-budget = 8", "a delta of at most"),
    ] {
        let (_data, folder) = ward(budget);
        configure(&folder, rules);
        let refusal = encode(open(&folder).unwrap(), &charter).unwrap_err().to_string();
        assert!(refusal.contains("config.toml") && refusal.contains(expected), "{refusal}");
    }
    let (_data, folder) = ward(Some(FIVE_UPDATES));
    configure(&folder, "require-privacy-budget = 3");
    assert!(encode(open(&folder).unwrap(), &charter).is_ok());
    assert!(open(&folder).unwrap().log(Logged::Metrics(SentMetrics::default())).is_err());
    for mistake in ["require-row = 5", "withhold = [\"updates\"]", "require-privacy-budget = nan"] {
        configure(&folder, mistake);
        assert!(open(&folder).unwrap_err().to_string().contains("config.toml"), "{mistake}");
    }
}

#[test]
fn the_manual_has_the_list_of_what_can_leave() {
    let manual = include_str!("../../../../../docs/sites/privacy.md");
    let table = manual
        .split_once("## What can leave a site")
        .unwrap()
        .1
        .lines()
        .skip_while(|line| !line.starts_with("|-"));
    let rows: Vec<&str> = table.skip(1).take_while(|line| line.starts_with('|')).collect();
    assert_eq!(rows, Disclosure::ALL.map(|kind| format!("| {} |", kind.description().join(" | "))));
}
