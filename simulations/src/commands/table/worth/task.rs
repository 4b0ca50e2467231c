//! The model and the text, and the crowd that trains on them.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;

use driftless_presets::crowd::Worth;
use driftless_presets::settings::Settings;
use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::Time;
use driftless_protocol::model::Model;
use driftless_protocol::planner::Line;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use super::super::results::{Results, Run};
use super::Finished;
use crate::commands::CommandError;
use crate::fingerprint;
use crate::random::Random;
use crate::real_costs::step_tokens;
use crate::scenario::{Plan, Scenario};
use crate::setup::Setup;
use crate::table::Progress;
use crate::world::Validator;

const TOKENS_PER_PARAMETER: u64 = 20;
/// The bits up and down for each token that a peer trains: 20 and 100 Mbit/s at 4,096 tokens a second.
const BITS_PER_TOKEN: [f64; 2] = [4_900.0, 24_400.0];
/// The kilobits per second up and down at a real speed.
const HOME_KILOBITS: [f64; 2] = [20_000.0, 100_000.0];
/// A peer's tokens per second, per parameter. A round then takes tens of seconds, against which latency is as negligible as it
/// is for a large model.
const SPEED: f64 = 4e-5;
/// The text is sampled in blocks of this many bytes.
const BLOCK: u64 = 4096;
/// The bandwidth of a fast line in each direction, as a multiple of a home's uplink: 1 Gbit/s beside 20 Mbit/s.
const FAST_LINE: f64 = 50.0;
/// In a rough run, a peer fails once in this many rounds, and is back after two.
const ROUNDS_TO_FAILURE: f64 = 50.0;

pub(super) struct Task {
    model: String,
    /// The blocks of the text that are used, in random order, so that the validation set is like the rest.
    text: NamedTempFile,
    pub tokens: u64,
    /// The tokens per second of one machine.
    speed: f64,
    pub real: Option<RealSpeed>,
    links: Links,
}

/// How the crowd's links differ from those of homes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Links {
    /// Every link has this share of its usual bandwidth.
    pub share: f64,
    /// This many peers have a fast line, of which the planner is not told.
    pub fast: usize,
}

/// The machines of a measurement that is no scale model.
#[derive(Debug, Clone, Copy)]
pub(super) struct RealSpeed {
    /// Their mean tokens per second, at the model's usual batch size.
    pub speed: f64,
    /// A quarter of them is this many times as fast as the others.
    pub spread: f64,
}

/// The result of one run of a crowd.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Crowd {
    pub loss: f64,
    /// The tokens that one machine trains in the crowd's time.
    pub tokens_of_one: f64,
    /// The machines that had joined, on average. Those that are down after a failure count too.
    pub present: f64,
    pub counted_share: f64,
    pub rounds: f64,
    /// The planner's estimate, which is not stored because it needs no run.
    #[serde(skip)]
    pub estimate: Option<f64>,
    pub settings: String,
}

impl fmt::Display for Links {
    /// Writes a comma and each difference from home links.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.share != 1.0 {
            write!(f, ", {} of the bandwidth", self.share)?;
        }
        if self.fast > 0 { write!(f, ", {} fast lines", self.fast) } else { Ok(()) }
    }
}

impl Task {
    pub(super) fn new(
        name: &str,
        data: &Path,
        real: Option<RealSpeed>,
        links: Links,
    ) -> Result<Task, CommandError> {
        let model = Model::named(name).map_err(|error| CommandError::Usage(error.to_string()))?;
        if model.vocabulary() != Some(256) {
            return Err(CommandError::Usage(
                "--model must be a language model of bytes, such as gpt:tiny".into(),
            ));
        }
        let tokens = TOKENS_PER_PARAMETER * model.parameters();
        // A tenth is held out, and a rough crowd trains on more than is counted.
        let text = sample(data, tokens * 7 / 5).map_err(|error| super::failed(data, &error))?;
        // A scenario's peers and links have lower limits.
        let speed = real.map_or((SPEED * model.parameters() as f64).max(1.0), |real| real.speed);
        Ok(Task { model: name.into(), text, tokens, speed, real, links })
    }

    fn scenario(&self, tokens: u64, seed: u64, peers: &str, values: &[String]) -> Result<Scenario, String> {
        let (model, data) = (&self.model, toml::Value::from(self.text.path().to_string_lossy().as_ref()));
        let session = match self.real {
            Some(_) => {
                "committee = 'elected'\nforecast = false\nreal-costs = true\n[network]\nlatency = '50ms'\noverhead = true"
            }
            None => "committee = 'elected'\n[network]\nlatency = '25ms'",
        };
        let text = format!(
            "name = 'worth'\nmodel = '{model}'\ndata = {data}\nmethod = 'auto'\ntokens = {tokens}\nseed = {seed}\n\
             limit = '8760h'\n{session}\n{peers}"
        );
        let set = |text: String, value: &String| {
            let (field, value) = value.split_once('=').ok_or("--set takes FIELD=VALUE")?;
            Scenario::vary(&text, field, value).map_err(|error| error.to_string())
        };
        Scenario::parse(&values.iter().try_fold(text, set)?).map_err(|error| error.to_string())
    }

    /// The kilobits per second up and down of a home's link, or of a fast line.
    fn kilobits(&self, is_fast: bool) -> [f64; 2] {
        let home = self.real.map_or(BITS_PER_TOKEN.map(|bits| bits * self.speed / 1e3), |_| HOME_KILOBITS);
        (if is_fast { [FAST_LINE * home[0]; 2] } else { home }).map(|rate| rate * self.links.share)
    }

    /// A group of peers with this multiple of the usual speed, and the links that go with the usual one.
    fn group(&self, count: usize, role: &str, factor: f64, is_fast: bool, more: &str) -> String {
        let ([up, down], speed) = (self.kilobits(is_fast), factor * self.speed);
        format!(
            "[[peers]]\ncount = {count}\nrole = '{role}'\ntokens-per-second = {speed:?}\nup = '{up:.3}kbit'\n\
             down = '{down:.3}kbit'\nkeep-history = false\n{more}"
        )
    }

    /// One machine that trains on this many tokens.
    pub(super) fn alone(&self, tokens: u64, seed: u64) -> Result<Setup, String> {
        let scenario = self.scenario(tokens, seed, &self.group(1, "voter", 1.0, false, ""), &[])?;
        Ok(scenario.plan().map_err(|error| error.to_string())?.setup)
    }

    /// The tokens that one machine trains under this manifest, in the time that `tokens` take at its nominal speed.
    pub(super) fn tokens_in_time(&self, manifest: &Manifest, tokens: u64) -> Result<u64, String> {
        let usual = Manifest::preset(&self.model).map_err(|error| error.to_string())?.training.batch;
        let batch = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
        Ok(self.real.map_or(tokens, |_| (tokens as f64 * batch / step_tokens(manifest, usual)) as u64))
    }

    /// Peers that all stay from the start to the end.
    fn even(&self, peers: usize) -> String {
        if let Some(RealSpeed { spread, .. }) = self.real {
            let fast = peers / 4;
            let slow = peers as f64 / ((peers - fast) as f64 + spread * fast as f64);
            let groups = [
                (1, "voter", slow),
                (peers - fast - 1, "contributor", slow),
                (fast, "contributor", spread * slow),
            ];
            return groups.map(|(count, role, factor)| self.group(count, role, factor, false, "")).concat();
        }
        let fast = self.links.fast;
        let groups = [(1, "voter", false), (peers - fast - 1, "candidate", false), (fast, "candidate", true)];
        groups.map(|(count, role, is_fast)| self.group(count, role, 1.0, is_fast, "")).concat()
    }

    /// Speeds from 0.4 to 1.6, failures, and a late half. `rounds` are those of an even crowd.
    fn rough(&self, peers: usize, rounds: f64) -> String {
        // The late half makes the run a seventh longer.
        let seconds = self.tokens as f64 / self.speed / peers as f64 * 8.0 / 7.0;
        let (late, round) = (peers / 2, seconds / rounds);
        let failures =
            format!("fails-every = '{:.0}s'\nrepair = '{:.0}s'\n", ROUNDS_TO_FAILURE * round, 2.0 * round);
        let (early, fast) = (peers - late, self.links.fast);
        let mut groups = self.group(1, "voter", 0.4, false, &failures);
        // The creator is one of the slow half.
        for (counts, is_fast, start) in [
            ([(early - fast) / 2 - 1, (early - fast).div_ceil(2)], false, 0.0),
            ([fast / 2, fast.div_ceil(2)], true, 0.0),
            ([late / 2, late.div_ceil(2)], false, 0.25),
        ] {
            let more = format!("{failures}start = '{:.0}s'\n", start * seconds);
            groups.extend(
                [0, 1].map(|half| self.group(counts[half], "candidate", [0.4, 1.6][half], is_fast, &more)),
            );
        }
        groups
    }

    /// Trains with a crowd, unless the `results` have that run.
    pub(super) fn crowd(
        &self,
        peers: usize,
        is_rough: bool,
        values: &[String],
        seed: u64,
        results: Option<&Results<Finished>>,
        progress: &Progress,
    ) -> Result<Crowd, String> {
        let plan_of = |groups: String| {
            self.scenario(self.tokens, seed, &groups, values)?
                .plan_with_choices()
                .map_err(|error| error.to_string())
        };
        let (mut plan, mut chosen) = plan_of(self.even(peers))?;
        if is_rough {
            let worth = chosen.settings.and_then(|settings| settings.worth);
            (plan, chosen) = plan_of(self.rough(peers, worth.map_or(200.0, |worth| worth.rounds)))?;
        }
        // A plain `new` estimates other peers than these.
        let settings = chosen.settings.filter(|_| self.real.is_none());
        let estimate = settings.and_then(|settings| self.estimate(&settings)).map(|worth| worth.machines);
        let Some(results) = results else { return Ok(Crowd { estimate, ..self.train(&plan, progress)? }) };
        let speed = self
            .real
            .map_or(String::new(), |real| format!(" at {} tokens/s, spread {}", real.speed, real.spread));
        let row = format!("{peers} peers{speed}{}{}", self.links, if is_rough { ", rough" } else { "" });
        let session = Hash::of(format!("{:?}", (plan.setup.manifest.id(), &row, values)).as_bytes());
        let fingerprint = fingerprint::of_crowd(&plan)?;
        if let Some(Finished::Crowd(crowd)) = results.find(session, fingerprint) {
            progress.add(self.tokens);
            return Ok(Crowd { estimate, ..crowd });
        }
        let crowd = self.train(&plan, progress)?;
        let run = Run {
            row,
            model: self.model.clone(),
            seed,
            outcome: Finished::Crowd(crowd.clone()),
            session,
            fingerprint: Some(fingerprint),
        };
        results.add(&run).map_err(|error| error.to_string())?;
        Ok(Crowd { estimate, ..crowd })
    }

    /// The planner's estimate for its session, on the links that the voters turn out to have.
    fn estimate(&self, settings: &Settings) -> Option<Worth> {
        let is_fast = self.links.fast >= settings.around.peers.voters as usize;
        let [up, down] =
            self.kilobits(is_fast).map(|kilobits| Rate::bytes_per_second((125.0 * kilobits) as u64));
        settings.worth_with_voters_on(Line { up, down })
    }

    fn train(&self, plan: &Plan, progress: &Progress) -> Result<Crowd, String> {
        let (mut world, mut booked) = (plan.world().map_err(|error| error.to_string())?, 0);
        let ended = world.run_until(Time(8760 * 3_600_000_000), |world| {
            let counted = world.certified().control.counted_tokens;
            progress.add(counted - std::mem::replace(&mut booked, counted));
            counted >= self.tokens
        });
        if !ended.map_err(|violation| violation.to_string())? {
            return Err("the session did not finish".into());
        }
        let validation = Validator::new(None).validate(&world).map_err(|error| error.to_string())?;
        let manifest = &world.charter().manifest;
        let (method, batch) = (&manifest.method, manifest.training.batch);
        let steps =
            world.peers().iter().map(|peer| peer.setup.possible_steps(world.now().since(peer.setup.start)));
        let possible = steps.sum::<f64>() * f64::from(batch) * f64::from(manifest.model.context());
        let tokens_of_one = validation.seconds * self.speed;
        Ok(Crowd {
            loss: validation.loss.ok_or("training diverged")?,
            tokens_of_one,
            present: self.real.map_or(possible / tokens_of_one, |_| world.peers().len() as f64),
            counted_share: booked as f64 / possible,
            rounds: f64::from(world.certified().control.closed[0]),
            estimate: None,
            settings: format!(
                "batch {batch}, period {}, {} fragments, {}, {}, {} voters",
                method.period(),
                method.fragments(),
                method.encoding(),
                manifest.combine,
                world.certified().control.seats.len()
            ),
        })
    }
}

/// Copies random blocks of a file, about this many bytes in all.
fn sample(path: &Path, bytes: u64) -> io::Result<NamedTempFile> {
    let mut file = File::open(path)?;
    let (blocks, wanted) = (file.metadata()?.len() / BLOCK, bytes.div_ceil(BLOCK));
    if blocks < wanted {
        return Err(io::Error::other(format!(
            "this model needs a text of at least {} bytes",
            wanted * BLOCK
        )));
    }
    let (mut sample, mut block) = (tempfile::Builder::new().suffix(".txt").tempfile()?, [0; BLOCK as usize]);
    for place in Random::new(0, "blocks of the text").order(wanted as usize) {
        file.seek(SeekFrom::Start(place as u64 * blocks / wanted * BLOCK))?;
        file.read_exact(&mut block)?;
        // A block may begin inside a character.
        sample.write_all(String::from_utf8_lossy(&block).replace('\u{fffd}', " ").as_bytes())?;
    }
    Ok(sample)
}
