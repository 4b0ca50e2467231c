//! Lets a researcher's function take the outer step. It is called once for each set of updates that a voter proposes. All peers get
//! that result, also when they catch up or restart, and the function's state advances only with the certified ones.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::Block;
use driftless_protocol::agreed::own_step::OwnOuterStep;
use driftless_protocol::agreed::transition::{Aggregation, Part};
use driftless_protocol::basics::wire;
use driftless_protocol::method::Contribution;
use driftless_protocol::method::codec::Codec;
use serde_json::json;

use super::function::{Function, Served};

/// A running outer step.
#[derive(Debug)]
pub(super) struct OuterStep(Mutex<Rounds>);

#[derive(Debug)]
struct Rounds {
    function: Arc<Function>,
    /// Its folder has the result of each call, since a restarted peer may apply any block again.
    served: Served,
    /// By fragment, the call whose result was certified last. The next one continues from its state.
    certified: BTreeMap<u16, Hash>,
    failure: Option<String>,
}

/// Names the call for these updates.
fn name_of(aggregation: &Aggregation) -> Hash {
    let part = |part: &Part| wire::encode(&(part.member, &part.payload, part.weight, part.missed));
    let parts: Vec<Vec<u8>> = aggregation.parts.iter().map(part).collect();
    Hash::of(&wire::encode(&(aggregation.slot, parts)))
}

impl OuterStep {
    pub(super) fn start(function: &Arc<Function>) -> Result<OuterStep, String> {
        let (function, served) = (function.clone(), function.start("outer step")?);
        Ok(OuterStep(Mutex::new(Rounds { function, served, certified: BTreeMap::new(), failure: None })))
    }

    fn rounds(&self) -> MutexGuard<'_, Rounds> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a new block of the chain. After a rollback the function starts afresh, as the built-in optimizers do.
    pub(super) fn certified(&self, block: &Block, aggregations: &[Aggregation]) {
        let certified = &mut self.rounds().certified;
        let stepped = aggregations.iter().filter(|aggregation| !aggregation.parts.is_empty());
        certified.extend(stepped.map(|aggregation| (aggregation.slot.stream, name_of(aggregation))));
        if block.rollback().is_some() {
            certified.clear();
        }
    }

    /// Why a call has failed.
    pub(super) fn failure(&self) -> Option<String> {
        self.rounds().failure.clone()
    }
}

impl OwnOuterStep for OuterStep {
    fn step(&self, aggregation: &Aggregation, codec: Codec, updates: &[Contribution], outer: &mut [f32]) {
        let mut rounds = self.rounds();
        if let Err(failure) = rounds.step(aggregation, codec, updates, outer) {
            rounds.failure.get_or_insert(format!("in round {}, {failure}", aggregation.slot.ordinal));
        }
    }
}

impl Rounds {
    fn step(
        &self,
        aggregation: &Aggregation,
        codec: Codec,
        updates: &[Contribution],
        outer: &mut [f32],
    ) -> Result<(), String> {
        let file = self.served.folder().join(name_of(aggregation).to_string());
        let failed =
            |error| format!("cannot keep the result of the outer step in {}: {error}", file.display());
        if file.exists() {
            bytemuck::cast_slice_mut(outer).copy_from_slice(&std::fs::read(&file).map_err(failed)?);
            return Ok(());
        }
        self.call(aggregation, codec, updates, outer)?;
        std::fs::write(&file, bytemuck::cast_slice(outer)).map_err(failed)
    }

    fn call(
        &self,
        aggregation: &Aggregation,
        codec: Codec,
        updates: &[Contribution],
        outer: &mut [f32],
    ) -> Result<(), String> {
        let (stream, mut decoded) = (aggregation.slot.stream, vec![vec![0.0; outer.len()]; updates.len()]);
        for (update, values) in updates.iter().zip(&mut decoded) {
            codec.decode_into(&update.bytes, values).map_err(|error| error.to_string())?;
        }
        let total: f32 = updates.iter().map(|update| update.tokens as f32).sum();
        let weights: Vec<f32> = updates.iter().map(|update| update.tokens as f32 / total).collect();
        let (trained, statistics) = outer.split_at_mut(self.function.values(stream.into()));
        for (values, weight) in decoded.iter().zip(&weights) {
            statistics.iter_mut().zip(&values[trained.len()..]).for_each(|(mean, one)| *mean -= weight * one);
        }
        let request = json!({
            "call": name_of(aggregation).to_string(), "after": self.certified.get(&stream).map(Hash::to_string),
            "fragment": stream, "shapes": self.function.shapes[usize::from(stream)], "weights": weights,
            "staleness": updates.iter().map(|update| update.missed).collect::<Vec<_>>(),
        });
        let before = trained.to_vec();
        let inputs: Vec<_> =
            [&before].into_iter().chain(&decoded).map(|values| &values[..before.len()]).collect();
        self.served.call(&request, &inputs, &mut [], trained)
    }
}
