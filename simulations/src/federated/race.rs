//! Compares federated schedulers on the same clients by their time to a target accuracy.

use std::collections::BTreeMap;

use driftless_protocol::agreed::block::Payload;
use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::method::fedcompass::{LeastSteps, Rules, Schedule, Staleness, Weighted};
use driftless_protocol::method::fedhyper::{Rate, Signal};
use rand_distr::{Distribution, Exp, Normal};

use super::digits::{CLIENTS, Digits, Parts, Steps};
use crate::random::Random;

/// Seconds after which a run is given up.
const MOST_SECONDS: f64 = 900.0;
/// Local steps of all but FedCompass, which gives as many at most.
pub(crate) const STEPS: u32 = 60;
/// Updates that FedBuff waits for.
const BUFFER: usize = 3;
/// The mean time of a step.
const STEP_TIME: f64 = 0.15;

/// How fast clients are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Speeds {
    /// All alike.
    Equal,
    /// Normally distributed, with a deviation of 30%.
    Normal,
    /// The same, and a fifth of the rounds takes 2 or 4 times as long.
    Slow,
    /// Exponentially distributed.
    Exponential,
}

/// The scheduling algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::enum_variant_names, reason = "these are the names in the papers")]
pub enum Schedulers {
    /// Li et al. 2024.
    FedCompass,
    /// Synchronous rounds with equal steps (McMahan et al. 2017).
    FedAvg,
    /// Each update at once (Xie et al. 2019).
    FedAsync,
    /// Three updates at a time (Nguyen et al. 2022).
    FedBuff,
}

/// A run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Race {
    /// The scheduling algorithm.
    pub scheduler: Schedulers,
    /// How the rows are partitioned.
    pub parts: Parts,
    /// How fast they are.
    pub speeds: Speeds,
    /// The fewest steps that FedCompass gives.
    pub least_steps: LeastSteps,
    /// The clients' learning rate.
    pub rate: f64,
    /// Whether the server's learning rate follows FedHyper's hypergradient.
    pub hyper: bool,
}

/// The accuracy over time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Course {
    /// Seconds and accuracy after each aggregation.
    pub points: Vec<(f64, f64)>,
    /// The server's final learning rate.
    pub alpha: f64,
}

impl Course {
    /// When the mean of three evaluations in a row reached an accuracy; as late as a run lasts, if never.
    #[must_use]
    pub(crate) fn reaches(&self, accuracy: f64) -> f64 {
        let mut three = self.points.windows(3);
        let reached = three.find(|three| three.iter().map(|(_, found)| found).sum::<f64>() / 3.0 >= accuracy);
        reached.map_or(MOST_SECONDS, |three| three[2].0)
    }

    /// The last three accuracies' mean at that time.
    #[must_use]
    pub(crate) fn at(&self, seconds: f64) -> f64 {
        let until = self.points.partition_point(|(at, _)| *at <= seconds);
        let last = &self.points[until.saturating_sub(3)..until];
        last.iter().map(|(_, found)| found).sum::<f64>() / last.len().max(1) as f64
    }
}

/// Clients whose steps take time.
struct Clients {
    step: Vec<f64>,
    slow: bool,
    random: Random,
}

impl Clients {
    fn new(speeds: Speeds, seed: u64) -> Clients {
        let mut random = Random::new(seed, "how fast clients are");
        let normal = Normal::new(STEP_TIME, 0.3 * STEP_TIME).expect("a deviation above 0");
        let exponential = Exp::new(1.0 / STEP_TIME).expect("a rate above 0");
        let step = (0..CLIENTS).map(|_| match speeds {
            Speeds::Equal => STEP_TIME,
            Speeds::Normal | Speeds::Slow => normal.sample(random.rng()).max(0.1 * STEP_TIME),
            Speeds::Exponential => exponential.sample(random.rng()).max(0.1 * STEP_TIME),
        });
        Clients { step: step.collect(), slow: speeds == Speeds::Slow, random }
    }

    /// How long this many steps take this time.
    fn takes(&mut self, client: usize, steps: u32) -> f64 {
        let jitter: f64 = Normal::new(1.0, 0.05).expect("a deviation above 0").sample(self.random.rng());
        let factor = match self.slow && self.random.chance(200) {
            true => [2.0, 4.0][self.random.below(2) as usize],
            false => 1.0,
        };
        f64::from(steps) * self.step[client] * jitter.max(0.5) * factor
    }
}

fn key(client: usize) -> PeerKey {
    PeerKey([client as u8; 32])
}

/// A run in progress.
struct Run<'a> {
    race: &'a Race,
    digits: Digits,
    clients: Clients,
    w: Vec<f32>,
    hyper: Option<Rate>,
    course: Course,
    /// What is under way: when it arrives, and the update.
    under_way: Vec<Option<(f64, Vec<f32>)>>,
}

impl Race {
    /// Runs it for this long.
    ///
    /// # Errors
    /// A description of the failure.
    pub(crate) fn run(&self, seed: u64, seconds: f64) -> Result<Course, String> {
        let (digits, w) = Digits::new(self.parts, seed)?;
        let hyper = self.hyper.then(|| Rate::global(Signal::Cosine));
        let clients = Clients::new(self.speeds, seed);
        let (course, under_way) = (Course::default(), vec![None; CLIENTS]);
        let mut run = Run { race: self, digits, clients, w, hyper, course, under_way };
        let seconds = seconds.min(MOST_SECONDS);
        match self.scheduler {
            Schedulers::FedCompass => run.compass(seconds)?,
            Schedulers::FedAvg => run.average(seconds)?,
            Schedulers::FedAsync => run.buffer(1, seconds)?,
            Schedulers::FedBuff => run.buffer(BUFFER, seconds)?,
        }
        run.course.alpha = run.hyper.as_ref().map_or(1.0, |rate| rate.value);
        Ok(run.course)
    }

    fn rules(&self) -> Rules {
        Rules {
            most_steps: STEPS,
            least_steps: self.least_steps,
            momentum: 0.9,
            latest: 1.2,
            alpha: 0.9,
            staleness: Staleness::Polynomial { a: 0.5 },
            compat: None,
        }
    }
}

impl Run<'_> {
    /// A client leaves with the parameters as they are.
    fn dispatch(&mut self, client: usize, now: f64, steps: u32) -> Result<(), String> {
        let local = self.digits.train(client, &self.w, steps, Steps::Constant(self.race.rate))?;
        let update = self.w.iter().zip(&local).map(|(w, local)| w - local).collect();
        self.under_way[client] = Some((now + self.clients.takes(client, steps), update));
        Ok(())
    }

    fn next_arrival(&self) -> f64 {
        self.under_way.iter().flatten().map(|(at, _)| *at).fold(f64::INFINITY, f64::min)
    }

    /// The next one that is back, with its update.
    fn next(&mut self) -> (f64, usize, Vec<f32>) {
        let at = |client: &usize| self.under_way[*client].as_ref().map_or(f64::INFINITY, |(at, _)| *at);
        let client = (0..CLIENTS).min_by(|one, other| at(one).total_cmp(&at(other))).unwrap_or(0);
        let (at, update) = self.under_way[client].take().expect("at least one client is always training");
        (at, client, update)
    }

    /// Applies these updates and evaluates the parameters.
    fn merge<'u>(
        &mut self,
        now: f64,
        updates: impl Iterator<Item = (&'u Vec<f32>, f64)>,
    ) -> Result<(), String> {
        let mut delta = vec![0.0f32; self.w.len()];
        for (update, rate) in updates {
            delta.iter_mut().zip(update).for_each(|(delta, u)| *delta -= rate as f32 * u);
        }
        let alpha = self.hyper.as_mut().map_or(1.0, |rate| rate.follow(&delta)) as f32;
        self.w.iter_mut().zip(&delta).for_each(|(w, delta)| *w += alpha * delta);
        let accuracy = self.digits.accuracy(&self.w)?;
        self.course.points.push((now, accuracy));
        Ok(())
    }

    fn compass(&mut self, seconds: f64) -> Result<(), String> {
        let rules = self.race.rules();
        let mut schedule = Schedule::default();
        let mut updates: BTreeMap<(PeerKey, u32), Vec<f32>> = BTreeMap::new();
        for client in 0..CLIENTS {
            schedule.join(&rules, 0.0, key(client), 1);
            self.dispatch(client, 0.0, STEPS)?;
        }
        loop {
            // A client that is dispatched when a group times out may return before the others.
            while let Some((group, latest)) = schedule.due(self.next_arrival()) {
                let outcome = schedule.time_out(&rules, latest, group);
                self.compass_merge(latest, &outcome.aggregated, &mut updates)?;
                self.compass_dispatch(latest, &outcome.dispatched, &schedule)?;
            }
            let (now, client, update) = self.next();
            if now > seconds {
                return Ok(());
            }
            let number = schedule.client(&key(client)).map_or(0, |client| client.next_update);
            updates.insert((key(client), number), update);
            let outcome = schedule.arrive(&rules, now, key(client), Payload::Inline(Vec::new()));
            self.compass_merge(now, &outcome.aggregated, &mut updates)?;
            self.compass_dispatch(now, &outcome.dispatched, &schedule)?;
        }
    }

    fn compass_merge(
        &mut self,
        now: f64,
        merged: &[Weighted],
        updates: &mut BTreeMap<(PeerKey, u32), Vec<f32>>,
    ) -> Result<(), String> {
        let take =
            |one: &Weighted| Some((updates.remove(&(one.update.client, one.update.number))?, one.rate));
        let merged: Vec<(Vec<f32>, f64)> = merged.iter().filter_map(take).collect();
        match merged.is_empty() {
            true => Ok(()),
            false => self.merge(now, merged.iter().map(|(update, rate)| (update, *rate))),
        }
    }

    fn compass_dispatch(&mut self, now: f64, clients: &[PeerKey], schedule: &Schedule) -> Result<(), String> {
        clients.iter().try_for_each(|client| {
            let steps = schedule.client(client).map_or(STEPS, |client| client.steps);
            self.dispatch(usize::from(client.0[0]), now, steps)
        })
    }

    fn average(&mut self, seconds: f64) -> Result<(), String> {
        let mut now = 0.0;
        loop {
            (0..CLIENTS).try_for_each(|client| self.dispatch(client, now, STEPS))?;
            let mut round = Vec::new();
            for _ in 0..CLIENTS {
                let (at, _, update) = self.next();
                now = at;
                round.push(update);
            }
            if now > seconds {
                return Ok(());
            }
            self.merge(now, round.iter().map(|update| (update, 1.0 / CLIENTS as f64)))?;
        }
    }

    /// Aggregates updates in buffers of `size`. Every client continues at once.
    fn buffer(&mut self, size: usize, seconds: f64) -> Result<(), String> {
        let rules = self.race.rules();
        let (mut version, mut based) = (0_u64, [0_u64; CLIENTS]);
        let mut buffer: Vec<(Vec<f32>, u64)> = Vec::new();
        (0..CLIENTS).try_for_each(|client| self.dispatch(client, 0.0, STEPS))?;
        loop {
            let (now, client, update) = self.next();
            if now > seconds {
                return Ok(());
            }
            buffer.push((update, based[client]));
            if buffer.len() == size {
                let rate = |base: u64| rules.alpha * rules.staleness.weight(version - base) / CLIENTS as f64;
                let merged: Vec<(Vec<f32>, f64)> =
                    buffer.drain(..).map(|(update, base)| (update, rate(base))).collect();
                self.merge(now, merged.iter().map(|(update, rate)| (update, *rate)))?;
                version += 1;
            }
            based[client] = version;
            self.dispatch(client, now, STEPS)?;
        }
    }
}
