//! A federated task for comparing schedulers: clients with non-IID shares of the handwritten digits.

use driftless_compute::{
    Batch, CpuEngine, DIGITS, EngineOptions, MlpShape, Optimizer, Sgd, Table, TableOptions,
};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::method::fedhyper::OwnRate;
use rand_distr::{Distribution, Gamma, Normal};

use crate::random::Random;
use crate::setup::Setup;

/// Clients of every run.
pub(crate) const CLIENTS: usize = 5;
/// Rows of a step.
const BATCH: usize = 16;
const CLASSES: usize = 10;

/// How the rows are partitioned among the clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parts {
    /// Three to five classes each.
    Classes,
    /// Sizes and classes by two Dirichlet distributions, of 5 and of .5.
    Dirichlet,
}

/// The model, its data, and one engine that trains for all clients.
pub struct Digits {
    table: Table,
    engine: CpuEngine,
    /// By client: rows in the order of their use, and how many were used.
    rows: Vec<(Vec<usize>, usize)>,
    random: Random,
    gradient: Vec<f32>,
}

/// A client's learning rate.
#[derive(Debug)]
pub enum Steps<'a> {
    /// A constant learning rate.
    Constant(f64),
    /// A learning rate that adapts at each step, given the last round's parameter change.
    Own(OwnRate, Option<&'a [f32]>),
}

impl Digits {
    /// The task of a seed, with the parameters that all begin with.
    ///
    /// # Errors
    /// The task cannot be set up.
    pub fn new(parts: Parts, seed: u64) -> Result<(Digits, Vec<f32>), String> {
        let message = |error: &dyn std::fmt::Display| error.to_string();
        let table =
            Table::embedded(DIGITS, TableOptions::default(), [0; 32]).map_err(|error| message(&error))?;
        let shape = MlpShape { inputs: 64, hidden: 64, layers: 1, classes: CLASSES };
        let sgd = Optimizer::Sgd(Sgd { weight_decay: 0.0, clip: 1.0e6 });
        let options = EngineOptions { threads: 1, batch: BATCH, optimizer: sgd };
        let engine = CpuEngine::new(shape, options).map_err(|error| message(&error))?;
        let setup = Setup::real(seed, 1, "mlp:64-64-10", 1)?;
        let charter = Charter::new(setup.sealed_manifest()).map_err(|error| message(&error))?;
        let genesis = charter.genesis_state().outer(0).to_vec();
        let tensors: Vec<(&str, usize, usize)> = engine
            .tensors()
            .iter()
            .map(|tensor| (tensor.name.as_str(), tensor.offset, tensor.len()))
            .collect();
        let ranges = charter.layout.locate(&tensors).map_err(|error| message(&error))?;
        let mut start = vec![0.0; genesis.len()];
        let mut from = 0;
        for range in &ranges[0] {
            start[range.clone()].copy_from_slice(&genesis[from..from + range.len()]);
            from += range.len();
        }
        let mut random = Random::new(seed, "who has which digits");
        let rows = share(&labels(&table), parts, &mut random);
        let rows = rows.into_iter().map(|rows| (rows, 0)).collect();
        Ok((Digits { gradient: vec![0.0; start.len()], table, engine, rows, random }, start))
    }

    /// What comes of `w` after this many steps on a client's rows.
    ///
    /// # Errors
    /// A loss that is not finite.
    pub fn train(
        &mut self,
        client: usize,
        w: &[f32],
        steps: u32,
        mut by: Steps<'_>,
    ) -> Result<Vec<f32>, String> {
        let mut local = w.to_vec();
        for _ in 0..steps {
            let (features, labels) = self.batch(client);
            self.engine.write(0..local.len(), &local);
            let batch = Batch::Rows { features: &features, labels: &labels };
            if self.engine.gradient(batch, &mut self.gradient).is_err() {
                // It diverged: that is a result, too.
                return Ok(vec![0.0; local.len()]);
            }
            let rate = match &mut by {
                Steps::Constant(rate) => *rate,
                Steps::Own(rate, round) => rate.follow(&self.gradient, round.map(|delta| (delta, CLIENTS))),
            };
            local.iter_mut().zip(&self.gradient).for_each(|(w, g)| *w -= rate as f32 * g);
        }
        Ok(local)
    }

    fn batch(&mut self, client: usize) -> (Vec<f32>, Vec<u32>) {
        let (mut features, mut labels) = (Vec::with_capacity(BATCH * 64), Vec::with_capacity(BATCH));
        for _ in 0..BATCH {
            let (rows, used) = &mut self.rows[client];
            if *used == rows.len() {
                let order = self.random.order(rows.len());
                (*rows, *used) = (order.into_iter().map(|at| rows[at]).collect(), 0);
            }
            let row = rows[*used];
            *used += 1;
            let driftless_compute::Rows { features: values, labels: class } = self.table.rows(row..row + 1);
            features.extend_from_slice(&values);
            labels.extend_from_slice(class);
        }
        (features, labels)
    }

    /// The accuracy on the test set.
    ///
    /// # Errors
    /// The engine fails.
    pub(crate) fn accuracy(&mut self, w: &[f32]) -> Result<f64, String> {
        let training = self.table.training_rows() as usize;
        let all = training + self.table.validation_rows() as usize;
        self.engine.write(0..w.len(), w);
        let driftless_compute::Rows { features, labels } = self.table.rows(training..all);
        let Ok(given) = self.engine.predict(&features) else { return Ok(0.0) };
        let predicted = given.chunks(CLASSES).map(|logits| {
            (0..CLASSES).max_by(|one, other| logits[*one].total_cmp(&logits[*other])).unwrap_or(0)
        });
        let right = predicted.zip(labels).filter(|(predicted, label)| *predicted == **label as usize).count();
        Ok(right as f64 / labels.len() as f64)
    }
}

/// The classes of the training rows.
fn labels(table: &Table) -> Vec<usize> {
    table.labels()[..table.training_rows() as usize].iter().map(|label| *label as usize).collect()
}

/// The rows of each client.
fn share(labels: &[usize], parts: Parts, random: &mut Random) -> Vec<Vec<usize>> {
    let shares = match parts {
        Parts::Classes => by_classes(random),
        Parts::Dirichlet => by_dirichlet(random),
    };
    let mut clients = vec![Vec::new(); CLIENTS];
    for (class, shares) in shares.iter().enumerate() {
        let of_class: Vec<usize> = (0..labels.len()).filter(|row| labels[*row] == class).collect();
        let order = random.order(of_class.len());
        let all: f64 = shares.iter().sum();
        let (mut from, mut sum) = (0, 0.0);
        for (client, share) in shares.iter().enumerate() {
            sum += share;
            let to = (of_class.len() as f64 * sum / all).round() as usize;
            clients[client].extend(order[from..to].iter().map(|at| of_class[*at]));
            from = to;
        }
    }
    for rows in &mut clients {
        if rows.is_empty() {
            rows.push(0);
        }
        let order = random.order(rows.len());
        *rows = order.into_iter().map(|at| rows[at]).collect();
    }
    clients
}

/// By class, each client's share. Each client has three to five classes, and every class has a client.
fn by_classes(random: &mut Random) -> Vec<Vec<f64>> {
    let size = Normal::new(10.0, 3.0).expect("a deviation above 0");
    loop {
        let clients = (0..CLIENTS).map(|_| {
            let count = 3 + random.below(3) as usize;
            let mut shares = vec![0.0; CLASSES];
            for class in random.order(CLASSES).into_iter().take(count) {
                shares[class] = f64::max(size.sample(random.rng()), 0.1);
            }
            shares
        });
        let shares = by_class(&clients.collect::<Vec<_>>());
        if shares.iter().all(|shares| shares.iter().any(|share| *share > 0.0)) {
            return shares;
        }
    }
}

fn by_class(clients: &[Vec<f64>]) -> Vec<Vec<f64>> {
    (0..CLASSES).map(|class| clients.iter().map(|shares| shares[class]).collect()).collect()
}

/// By class, each client's share: its size times how much of that is of the class.
fn by_dirichlet(random: &mut Random) -> Vec<Vec<f64>> {
    let draw = |shape: f64, random: &mut Random| {
        let share: f64 = Gamma::new(shape, 1.0).expect("a shape above 0").sample(random.rng());
        share.max(1e-12)
    };
    let clients: Vec<Vec<f64>> = (0..CLIENTS)
        .map(|_| {
            let size = draw(5.0, random);
            let classes: Vec<f64> = (0..CLASSES).map(|_| draw(0.5, random)).collect();
            let sum: f64 = classes.iter().sum();
            classes.into_iter().map(|share| size * share / sum).collect()
        })
        .collect();
    // Normalize rows and columns in turn, until they match the sampled sizes and the actual class
    // counts.
    let sizes: Vec<f64> = clients.iter().map(|classes| classes.iter().sum()).collect();
    let mut shares = by_class(&clients);
    for _ in 0..100 {
        for shares in &mut shares {
            let sum: f64 = shares.iter().sum();
            shares.iter_mut().for_each(|share| *share /= sum);
        }
        for (client, size) in sizes.iter().enumerate() {
            let sum: f64 = shares.iter().map(|shares| shares[client]).sum();
            shares.iter_mut().for_each(|shares| shares[client] *= size / sum);
        }
    }
    shares
}
