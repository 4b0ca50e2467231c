//! An engine whose parameters and optimizer are in a script's process.

use std::io::{self, BufReader, Read, Write};
use std::ops::Range;
use std::sync::{Arc, Weak};

use driftless_compute::{Corpus, shuffled_index};
use driftless_engine_config::LearningRates;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::state::PAGE_VALUES;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::model::layout::LayoutError;
use driftless_protocol::session::contribute::worker::{
    Engine, EngineFailure, Evaluation, Samples, corrected, encoded_difference, merged,
};
use serde_json::{Value, json};

use super::description::shared_length;
use super::drift::{Drift, pieces};
use super::port::{Ready, Script, ScriptPort};
use super::validation;

/// What a script gets for each sample.
pub enum Batches {
    /// Its index in the script's own dataset.
    Indices,
    /// Its tokens, from the dataset of a built-in language model. The number limits the samples of the final validation.
    Tokens(Box<Corpus>, u64),
}

/// Forwards an engine's calls to whichever script is attached.
pub struct ScriptEngine {
    port: Arc<ScriptPort>,
    tensors: Vec<(String, usize, usize)>,
    /// Where each fragment lies in the flat parameters.
    fragments: Vec<Vec<Range<usize>>>,
    /// Where the sites' mean gradient lies in the first fragment, if the session corrects drift.
    gradients: Option<Range<usize>>,
    drift: Drift,
    batches: Batches,
    schedule: LearningRates,
    /// The factor on the learning rates of a script that has its own schedule.
    rate_factor: f32,
    /// Whether the next steps need a fresh optimizer, even if another script takes them.
    starts_afresh: bool,
    /// Whether parameters are read for a merge. The script takes any other read for an update that is sent.
    is_merging: bool,
    seed: [u8; 32],
    /// The length of the shared dataset.
    shared: Option<u64>,
    /// The next position in a site's own data.
    own: u64,
    /// The samples of the latest steps.
    drawn: Vec<u64>,
    /// The script that the last call went to, and how many parameters it has yet to receive.
    latest: (Weak<Script>, usize),
}

impl ScriptEngine {
    /// An engine that starts at position `own` if the site has its own data.
    pub fn new(
        port: Arc<ScriptPort>,
        charter: &Charter,
        batches: Batches,
        own: u64,
    ) -> Result<ScriptEngine, LayoutError> {
        let (manifest, mut end) = (&charter.manifest, 0);
        let tensors = manifest.model.tensors().into_iter().map(|tensor| {
            let length = tensor.len() as usize;
            end += length;
            (tensor.name, end - length, length)
        });
        let (schedule, seed) = (LearningRates::of(manifest), manifest.seed);
        let tensors: Vec<_> = tensors.collect();
        let places: Vec<_> =
            tensors.iter().map(|(name, offset, length)| (name.as_str(), *offset, *length)).collect();
        Ok(ScriptEngine {
            port,
            fragments: charter.layout.locate(&places)?,
            tensors,
            gradients: manifest.gradients(),
            drift: Drift::default(),
            batches,
            schedule,
            rate_factor: 1.0,
            starts_afresh: false,
            is_merging: false,
            seed,
            shared: shared_length(manifest),
            own,
            drawn: Vec::new(),
            latest: (Weak::new(), 0),
        })
    }

    /// The attached script. A command may have been meant for its predecessor, so a new script can only be written to
    /// until it has all parameters.
    fn script(&mut self, written: usize) -> Result<Arc<Script>, EngineFailure> {
        let script = self.port.script().ok_or_else(gone)?;
        if self.latest.0.as_ptr() != Arc::as_ptr(&script) {
            self.latest = (Arc::downgrade(&script), self.tensors.iter().map(|(_, _, length)| length).sum());
        }
        self.latest.1 = self.latest.1.saturating_sub(written);
        if written == 0 && self.latest.1 > 0 { Err(gone()) } else { Ok(script) }
    }

    /// The attached script, unless it is too old to add values itself.
    fn script_that_adds(&mut self) -> Result<Option<Arc<Script>>, EngineFailure> {
        Ok(Some(self.script(0)?).filter(|script| script.ready.get().is_some_and(Ready::has_second_revision)))
    }

    /// Sends the values to add at `ranges`. Each of their `parts` is asked for only when the one before it has been sent.
    fn add<'a>(
        &self,
        script: &Arc<Script>,
        ranges: &[Range<usize>],
        mut parts: impl Iterator<Item = &'a [f32]>,
    ) -> Result<(), EngineFailure> {
        let mut part: &[f32] = &[];
        let mut send = |range: &Range<usize>| {
            script.send(&json!({ "command": "add", "start": range.start, "end": range.end }))?;
            let mut missing = range.len();
            while missing > 0 {
                if part.is_empty() {
                    part = parts.next().ok_or(io::ErrorKind::UnexpectedEof)?;
                }
                let values = part.split_off(..missing.min(part.len())).unwrap_or_default();
                (&script.stream).write_all(bytemuck::cast_slice(values))?;
                missing -= values.len();
            }
            Ok(())
        };
        self.port.exchange(script, || ranges.iter().try_for_each(&mut send)).map_err(|_| gone())
    }

    /// Sends a command with its payload, and fills `reply`.
    fn call(
        &self,
        script: &Arc<Script>,
        command: &Value,
        payload: &[u8],
        reply: &mut [u8],
    ) -> Result<(), EngineFailure> {
        let exchange = || -> io::Result<()> {
            script.send(command)?;
            (&script.stream).write_all(payload)?;
            if command["command"] != "train" || !script.ready.get().is_some_and(Ready::has_second_revision) {
                return (&script.stream).read_exact(reply);
            }
            // The script sends nothing after the losses, so the buffer may be dropped.
            let mut requests = BufReader::new(&script.stream);
            // A site's gate may add steps to an order.
            let state = match self.shared {
                Some(_) => self.port.outlook().state.take(),
                None => self.port.outlook().state.clone(),
            };
            validation::serve(&self.port, script, &mut requests, state.as_ref(), &self.fragments)?;
            requests.read_exact(reply)
        };
        self.port.exchange(script, exchange).map_err(|_| gone())
    }

    /// The places of the gradients, if `range` has them.
    fn gradients_in(&self, range: &Range<usize>) -> Option<Range<usize>> {
        self.gradients.clone().filter(|_| range.start == 0 && range.end >= self.port.description.added.end)
    }

    /// The positions of `steps` steps, and those that probably follow.
    fn positions(&mut self, samples: &Samples, steps: usize) -> (Vec<u64>, Vec<u64>) {
        let mut outlook = self.port.outlook();
        match samples {
            Samples::Leased(positions) => (positions.clone(), std::mem::take(&mut outlook.upcoming)),
            Samples::Own => {
                let first = self.own;
                self.own += steps as u64 * outlook.samples_per_step;
                ((first..self.own).collect(), (self.own..self.own + outlook.wanted).collect())
            }
        }
    }
}

/// An older script takes part without a correction.
fn corrects_drift(script: &Script) -> bool {
    script.ready.get().is_some_and(Ready::has_third_revision)
}

fn gone() -> EngineFailure {
    EngineFailure::Lost("the training script has disconnected".into())
}

fn unsupported<T>(what: &str) -> Result<T, EngineFailure> {
    Err(EngineFailure::Other(format!("a training script cannot {what}")))
}

impl Engine for ScriptEngine {
    fn tensors(&self) -> Vec<(String, usize, usize)> {
        self.tensors.clone()
    }

    fn named_tensors(&self) -> Vec<(String, usize, usize)> {
        let mut end = 0;
        let tensors = self.port.description.table.all().map(|tensor| {
            end += tensor.values();
            (tensor.name.clone(), end - tensor.values(), tensor.values())
        });
        tensors.collect()
    }

    fn update_refused(&mut self, failure: &EngineFailure) {
        if let Some(script) = self.port.script() {
            // If the script has gone, the node's warning remains.
            let _ =
                script.send(&json!({ "command": "end", "complete": false, "error": failure.to_string() }));
        }
    }

    fn train(&mut self, samples: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        let script = self.script(0)?;
        let (positions, upcoming) = self.positions(samples, progress.len());
        let mut command = json!({ "command": "train", "progress": progress });
        command["afresh"] = self.starts_afresh.into();
        command["rolled_back_at"] = self.port.outlook().rolled_back_at().into();
        let mut tokens: Vec<u32> = Vec::new();
        match &self.batches {
            Batches::Indices => {
                let length = self.shared.or(script.ready.get().map(|ready| ready.rows)).unwrap_or(1);
                let index = |position: &u64| shuffled_index(self.seed, length, *position);
                self.drawn = positions.iter().map(index).collect();
                command["indices"] = self.drawn.clone().into();
                command["rate_factor"] = self.rate_factor.into();
                let has_third_revision = script.ready.get().is_some_and(Ready::has_third_revision);
                self.port.outlook().length.add_to(&mut command, has_third_revision);
                command["metrics"] = self.port.validated().pooled.clone();
                command["upcoming"] = upcoming.iter().map(index).collect();
            }
            Batches::Tokens(corpus, _) => {
                corpus.load(&positions).map_err(|error| EngineFailure::Other(error.to_string()))?;
                self.drawn = positions.iter().map(|position| corpus.sample_at(*position)).collect();
                tokens.resize(positions.len() * (corpus.context() + 1), 0);
                let rows = positions.iter().zip(tokens.chunks_exact_mut(corpus.context() + 1));
                rows.for_each(|(position, row)| corpus.fill(*position, row));
                command["tokens"] = tokens.len().into();
                command["learning_rates"] =
                    progress.iter().map(|progress| self.learning_rate(*progress)).collect();
            }
        }
        let mut losses = vec![0.0_f32; progress.len()];
        self.call(&script, &command, bytemuck::cast_slice(&tokens), bytemuck::cast_slice_mut(&mut losses))?;
        self.starts_afresh = false;
        match losses.iter().all(|loss| loss.is_finite()) {
            true => Ok(losses),
            false => Err(EngineFailure::NotFinite("the loss".into())),
        }
    }

    fn scale_learning_rates(&mut self, factor: f32) -> Result<(), EngineFailure> {
        self.schedule.scale(factor);
        self.rate_factor = factor;
        Ok(())
    }

    fn reset_optimizer(&mut self) -> Result<(), EngineFailure> {
        (self.starts_afresh, self.drift) = (true, Drift::default());
        Ok(())
    }

    fn learning_rate(&self, progress: f32) -> Option<f32> {
        matches!(self.batches, Batches::Tokens(..)).then(|| self.schedule.learning_rate(progress.into()))
    }

    /// This never returns a gradient, so none gets into an update that the gate builds.
    fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        let script = self.script(0)?;
        pieces(&range, &self.port.description.added).try_for_each(|(Range { start, end }, part)| {
            let command = json!({ "command": "read", "start": start, "end": end, "merges": self.is_merging });
            self.call(&script, &command, &[], bytemuck::cast_slice_mut(&mut into[part]))
        })
    }

    fn write(&mut self, range: Range<usize>, values: &[f32]) -> Result<(), EngineFailure> {
        let script = self.script(values.len())?;
        for (Range { start, end }, part) in pieces(&range, &self.port.description.added) {
            let command = json!({ "command": "write", "start": start, "end": end });
            self.call(&script, &command, bytemuck::cast_slice(&values[part]), &mut [])?;
        }
        let Some(gradients) = self.gradients_in(&range).filter(|_| corrects_drift(&script)) else {
            return Ok(());
        };
        self.drift.observe(&values[gradients.end..self.port.description.added.end]);
        let correction = self.drift.correction(&values[gradients]);
        self.call(&script, &json!({ "command": "correction" }), bytemuck::cast_slice(&correction), &mut [])
    }

    fn encode(
        &mut self,
        ranges: &[Range<usize>],
        outer: Vec<f32>,
        codec: Codec,
        noise: u64,
    ) -> Result<Vec<u8>, EngineFailure> {
        let Some(gradients) = ranges.first().and_then(|range| self.gradients_in(range)) else {
            return encoded_difference(self, ranges, outer, codec, noise);
        };
        let (script, mut gradient) = (self.script(0)?, vec![0.0_f32; gradients.len()]);
        if corrects_drift(&script) && self.port.outlook().allows_gradient {
            self.call(
                &script,
                &json!({ "command": "gradient" }),
                &[],
                bytemuck::cast_slice_mut(&mut gradient),
            )?;
        }
        // The gradients begin with a block of the codec, and statistics follow them only in f32. So the parts can be joined.
        let end = self.port.description.added.end;
        let mut encode = |part: Range<usize>| {
            encoded_difference(self, std::slice::from_ref(&part), outer[part.clone()].to_vec(), codec, noise)
        };
        let (weights, statistics) = (encode(0..gradients.start)?, encode(end..outer.len())?);
        Ok([weights, self.drift.encode(gradient, &outer[gradients.start..end], codec, !noise)?, statistics]
            .concat())
    }

    fn add_correction(&mut self, ranges: &[Range<usize>], correction: &[f32]) -> Result<(), EngineFailure> {
        self.drift.not_counted();
        let Some(script) = self.script_that_adds()? else { return corrected(self, ranges, correction) };
        let mut rest = correction;
        for range in ranges {
            let values = rest.split_off(..range.len()).unwrap_or_default();
            for (place, part) in pieces(range, &self.port.description.added) {
                self.add(&script, &[place], values.get(part).into_iter())?;
            }
        }
        Ok(())
    }

    fn add_pages(
        &mut self,
        ranges: &[Range<usize>],
        correction: &mut [f32],
        complete: &mut dyn FnMut(usize, &mut [f32]),
    ) -> Result<(), EngineFailure> {
        let pages = correction.chunks_mut(PAGE_VALUES).enumerate().map(|(index, page)| {
            complete(index, page);
            &*page
        });
        let Some(script) = self.script_that_adds()? else {
            pages.for_each(drop);
            return corrected(self, ranges, correction);
        };
        self.add(&script, ranges, pages)
    }

    fn merge(&mut self, ranges: &[Range<usize>], outer: &[f32], alpha: f32) -> Result<(), EngineFailure> {
        self.is_merging = true;
        let result = merged(self, ranges, outer, alpha);
        self.is_merging = false;
        result
    }

    /// The script saves its own state, and loads it before it attaches.
    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        let (script, mut done) = (self.script(0)?, vec![0]);
        self.call(&script, &json!({ "command": "save" }), &[], &mut done)?;
        Ok(done)
    }

    fn loads_checkpoints(&self) -> bool {
        false
    }

    fn load(&mut self, _: &[u8]) -> Result<(), EngineFailure> {
        unsupported("load the node's checkpoint")
    }

    fn loss(&mut self, _: &Samples) -> Result<f32, EngineFailure> {
        unsupported("compute a loss without an optimizer step")
    }

    fn gradient(&mut self, _: &Samples, _: &mut [f32]) -> Result<f32, EngineFailure> {
        unsupported("compute a gradient without an optimizer step")
    }

    fn drawn(&mut self) -> Option<Vec<[u64; 2]>> {
        Some(self.drawn.drain(..).map(|row| [row; 2]).collect())
    }

    fn has_validation_set(&self) -> bool {
        let can_measure = || {
            self.port
                .script()
                .is_some_and(|script| script.ready.get().is_some_and(Ready::has_fourth_revision))
        };
        matches!(&self.batches, Batches::Tokens(corpus, _) if corpus.validation_windows() > 0)
            && can_measure()
    }

    /// Measures the samples that the built-in engine would.
    fn evaluate(&mut self, most: Option<u64>) -> Result<Evaluation, EngineFailure> {
        let script = self.script(0)?;
        let Batches::Tokens(corpus, limit) = &self.batches else { return unsupported("evaluate the model") };
        let all = corpus.validation_windows();
        let count = all.min(most.unwrap_or(*limit)).max(1);
        let (mut row, mut total) = (vec![0; corpus.context() + 1], [0.0; 2]);
        for index in 0..count {
            corpus.fill_validation(index * all / count, &mut row);
            let (command, mut sums) = (json!({ "command": "loss", "tokens": row.len() }), [0.0_f32; 2]);
            self.call(&script, &command, bytemuck::cast_slice(&row), bytemuck::cast_slice_mut(&mut sums))?;
            total = [0, 1].map(|part| total[part] + f64::from(sums[part]));
        }
        let loss = total[0] / total[1];
        loss.is_finite()
            .then_some(Evaluation { loss, accuracy: None })
            .ok_or(EngineFailure::NotFinite("the loss".into()))
    }
}
