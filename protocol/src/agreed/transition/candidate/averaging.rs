//! The outer step of the methods that average parameter differences, from the contributions or from their encoded mean.

use super::{CandidateError, CandidateJob, Computed, Read, UpdateSizes};
use crate::agreed::block::{Block, Slot};
use crate::agreed::plan::Aggregation;
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::mutant::Mutant;
use crate::method::aggregate::Rules;
use crate::method::buffers::Buffers;
use crate::method::codec::Codec;
use crate::method::threads::Threads;
use crate::method::{
    Combine, Contribution, EncodedMean, MethodError, aggregate, chunk_clip, drift, full_weights, outer_gain,
};

impl CandidateJob {
    /// Makes the job apply the block's result, if it has one, instead of reading its contributions.
    #[must_use]
    pub fn applying_result(self, block: &Block) -> CandidateJob {
        CandidateJob { result: block.result().to_vec(), ..self }
    }

    /// The stream whose mean the job encodes or applies.
    pub fn stream(&self) -> Option<u16> {
        self.plan.aggregations.first().map(|aggregation| aggregation.slot.stream)
    }

    /// Lets the job decode and encode on these threads.
    #[must_use]
    pub fn on(self, threads: Threads) -> CandidateJob {
        let values = self.charter.lengths.iter().copied().max().unwrap_or(0);
        CandidateJob { threads: threads.useful_for(values), ..self }
    }

    /// Lets the job take its temporary arrays from these, and leave them there for the next.
    #[must_use]
    pub fn reusing(self, buffers: Buffers) -> CandidateJob {
        CandidateJob { buffers, ..self }
    }

    /// The stream of each slot that the job closes, and the number of updates that it reads for it.
    pub fn updates(&self) -> impl Iterator<Item = (u16, usize)> {
        let read =
            |aggregation: &Aggregation| if self.result.is_empty() { aggregation.parts.len() } else { 0 };
        self.plan.aggregations.iter().map(move |aggregation| (aggregation.slot.stream, read(aggregation)))
    }

    /// Makes the job also return this blob, for a spot check.
    pub(crate) fn with_sample(self, sample: Option<Hash>) -> CandidateJob {
        CandidateJob { sample, ..self }
    }

    /// Reads the blob that the job returns for a spot check. A check is skipped if its blob is gone.
    pub fn read_sample(&self, read: Read<'_>) -> Option<Vec<u8>> {
        read(&self.sample?).ok()
    }

    /// Moves the arrays by the result that the block names.
    pub(super) fn apply_result(
        &self,
        encoding: EncodedMean,
        slot: Slot,
        arrays: &mut [Vec<f32>],
        read: Read<'_>,
    ) -> Result<(), CandidateError> {
        // A result has no author.
        let member = PeerKey::default();
        let piece = |root: &Hash| {
            read(root).map_err(|reason| CandidateError::Missing { member, root: *root, reason })
        };
        let pieces = self.result.iter().map(piece).collect::<Result<Vec<_>, _>>()?;
        let mean = encoding.decode(self.threads, &pieces, arrays[0].len());
        let mean =
            mean.map_err(|error| CandidateError::Contribution { member, slot, reason: error.into() })?;
        self.charter.manifest.method.step(arrays, Some(&mean));
        Ok(())
    }

    /// Moves the arrays by the contributions. Returns the pieces of the result, if the session encodes the mean.
    pub(super) fn average(
        &mut self,
        codec: Codec,
        aggregation: &Aggregation,
        contributions: &[Contribution],
        arrays: &mut [Vec<f32>],
    ) -> Result<Vec<Vec<u8>>, (usize, MethodError)> {
        let (manifest, values) = (&self.charter.manifest, arrays[0].len());
        let (method, rules) = (&manifest.method, manifest.aggregation(codec));
        let threads = self.threads;
        if let Some(codec) = manifest.exact_codec(aggregation.slot.stream.into()) {
            let mut mean = vec![0.0; values];
            aggregate::aggregate(
                Threads::ONE,
                Rules { codec, clip: None, ..rules },
                contributions,
                &mut mean,
            )?;
            arrays[0].iter_mut().zip(mean).for_each(|(value, mean)| *value -= mean);
            return Ok(Vec::new());
        }
        if let Some(own) = self.charter.own_outer_step.as_ref().filter(|_| !contributions.is_empty()) {
            // An unusable update is left out as in any other session.
            aggregate::norms(threads, codec, contributions, values)?;
            own.step(aggregation, codec, contributions, &mut arrays[0]);
            return Ok(Vec::new());
        }
        let chunks = manifest.clip.filter(|_| self.charter.features.chunk_clipping);
        let encoding = self.charter.encoding_of(aggregation.slot.stream, aggregation.any_update());
        let (has_gain, has_full_weights) =
            (self.charter.manifest.outer_gain, self.charter.features.full_weights);
        let gradients = manifest.gradients();
        if contributions.is_empty()
            || chunks.is_none() && gradients.is_none() && encoding.is_none() && !has_gain && !has_full_weights
        {
            let found = method.outer_step(threads, arrays, contributions, rules)?;
            if matches!(rules.combine, Combine::Mean | Combine::FedHyper(_)) && self.charter.features.recovery
            {
                self.sizes.extend(UpdateSizes::of(aggregation, contributions, &found));
            }
            return Ok(Vec::new());
        }
        let mut long_gradients = Vec::new();
        let (mut mean, found) = match chunks {
            Some(clip) => chunk_clip::mean(threads, codec, clip.factor, contributions, values)?,
            None => {
                let mut mean = self.buffers.take(values);
                let found = match gradients {
                    Some(gradients) => {
                        let gradients = (gradients, manifest.bounded_gradients);
                        let (found, are_long) =
                            drift::mean(threads, rules, gradients, contributions, &arrays[0], &mut mean)?;
                        let members = aggregation.parts.iter().zip(are_long);
                        long_gradients
                            .extend(members.filter(|(_, is_long)| *is_long).map(|(part, _)| part.member));
                        found
                    }
                    None if has_full_weights => {
                        full_weights::mean(threads, rules, contributions, &arrays[0], &mut mean)?
                    }
                    None => aggregate::aggregate(threads, rules, contributions, &mut mean)?,
                };
                (mean, found)
            }
        };
        self.sizes.extend(
            UpdateSizes::of(aggregation, contributions, &found)
                .map(|sizes| UpdateSizes { long_gradients, ..sizes }),
        );
        if has_gain {
            outer_gain::lengthen(
                &mut mean,
                found.mean_norm(),
                manifest.warming_up(self.state.control.counted_tokens),
            );
        }
        let Some(encoding) = encoding else {
            method.step(arrays, Some(&mean));
            self.buffers.give_back(mean);
            return Ok(Vec::new());
        };
        let exact = Mutant::StepsWithExactMean.lives().then(|| mean.clone());
        let seed = u64::from(aggregation.slot.ordinal) << 16 | u64::from(aggregation.slot.stream);
        // The mean of finite updates is finite, so neither step fails.
        let pieces = encoding.encode(threads, mean, seed).map_err(|error| (0, error.into()))?;
        let decoded = encoding.decode(threads, &pieces, values).map_err(|error| (0, error.into()))?;
        method.step(arrays, Some(&exact.unwrap_or(decoded)));
        Ok(pieces)
    }
}

impl Computed {
    /// The names of the result's pieces.
    pub fn roots(&self) -> Vec<Hash> {
        self.pieces.iter().map(|(root, _)| *root).collect()
    }
}
