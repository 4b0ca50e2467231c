//! The expensive half of a state transition: decodes the blobs, aggregates them and takes the outer
//! step.

mod adam;
mod averaging;
mod newton;
mod sizes;

pub(crate) use sizes::UpdateSizes;

use std::sync::Arc;

use super::{Aggregation, Federated, Part, Plan, blob_root};
use crate::agreed::block::{Merged, Payload, Rollback, Slot};
use crate::agreed::charter::Charter;
use crate::agreed::state::{Array, State};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::mutant::Mutant;
use crate::basics::wire;
use crate::method::buffers::Buffers;
use crate::method::codec::Codec;
use crate::method::norm::decoded_norm;
use crate::method::one_byte::{Audit, Log, OneByte};
use crate::method::threads::Threads;
use crate::method::{Contribution, Ef21, Method, MethodError, ef21};

/// The expensive half of a transition, which the session's driver runs.
#[derive(Debug, Clone)]
pub struct CandidateJob {
    /// Names the job to the session.
    pub id: u64,
    charter: Arc<Charter>,
    state: State,
    plan: Plan,
    audits: Arc<[Audit]>,
    /// The pieces to apply in place of the contributions.
    result: Vec<Hash>,
    /// A blob to return for a spot check.
    sample: Option<Hash>,
    threads: Threads,
    buffers: Buffers,
    sizes: Vec<UpdateSizes>,
}

/// Returns a blob's bytes by its root.
type Read<'a> = &'a mut dyn FnMut(&Hash) -> Result<Vec<u8>, String>;

/// All that a [`CandidateJob`] produces.
#[derive(Debug, Clone)]
pub struct Computed {
    /// The state after the block.
    pub state: State,
    /// The contribution that the session wants to spot-check.
    pub sample: Option<Vec<u8>>,
    /// The result's pieces with their roots, if the job encoded a mean.
    pub(crate) pieces: Vec<(Hash, Vec<u8>)>,
    /// The sizes of the updates of each slot, if the job read them and took their mean.
    pub(crate) sizes: Vec<UpdateSizes>,
}

/// Why a candidate state could not be computed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CandidateError {
    /// A blob could not be read.
    #[error("cannot read blob {root}: {reason}")]
    Missing {
        /// Whose blob.
        member: PeerKey,
        /// Its name.
        root: Hash,
        /// The store's error.
        reason: String,
    },
    /// A blob does not decode to a finite update.
    #[error("the contribution of {member} to {slot:?} is unusable: {reason}")]
    Contribution {
        /// Whose contribution.
        member: PeerKey,
        /// To which slot.
        slot: Slot,
        /// What is wrong.
        reason: MethodError,
    },
    /// This peer recomputed a step and got a different result. Other peers need not agree.
    #[error(
        "the contribution of {member} to {slot:?} failed an audit: recomputing step {step} gave a \
         different result"
    )]
    Doubted {
        /// Whose contribution.
        member: PeerKey,
        /// To which slot.
        slot: Slot,
        /// The step.
        step: u32,
        /// Whether the member signed the values. If they only appear in a list, the sequencer may have
        /// forged them.
        signed: bool,
    },
    /// A page of the parent state changed in memory since its hash was taken. (Estimates count as arrays
    /// after the others.)
    #[error("a page of the state was corrupted in memory (array {array}, fragment {fragment}, page {page})")]
    Damaged {
        /// Which array.
        array: usize,
        /// Which fragment of it.
        fragment: usize,
        /// Which page of that.
        page: usize,
    },
    /// This thread's rounding or subnormal handling is not the standard one.
    #[error(
        "this thread's floating-point settings are not the IEEE 754 defaults: a library has changed them"
    )]
    FloatEnvironment,
    /// The outer step produced NaN or infinity.
    #[error("the outer step of {0:?} produced NaN or infinity")]
    NotFinite(Slot),
}

impl CandidateJob {
    /// Prepares the job.
    pub fn new(id: u64, charter: Arc<Charter>, state: State, plan: Plan) -> CandidateJob {
        let (audits, threads) = (Arc::default(), Threads::ONE);
        CandidateJob {
            id,
            charter,
            state,
            plan,
            audits,
            result: Vec::new(),
            sample: None,
            threads,
            buffers: Buffers::default(),
            sizes: Vec::new(),
        }
    }

    /// Makes the job fail if a contribution contradicts one of these audits.
    #[must_use]
    pub(crate) fn with_audits(self, audits: Arc<[Audit]>) -> CandidateJob {
        CandidateJob { audits, ..self }
    }

    /// The blobs it reads.
    pub fn blobs(&self) -> Vec<Hash> {
        if !self.result.is_empty() {
            return self.result.clone();
        }
        let parts = self.plan.aggregations.iter().flat_map(|aggregation| &aggregation.parts);
        let parts = parts.map(|part| &part.payload);
        let arrived = self.plan.federated.arrived.iter().map(|(.., payload)| payload);
        let merged = self.plan.federated.merged.iter().map(|merged| &merged.payload);
        let earlier = self.rollback().map(|rollback| rollback.root);
        parts.chain(arrived).chain(merged).filter_map(blob_root).chain(earlier).collect()
    }

    fn rollback(&self) -> Option<Rollback> {
        self.plan.control.rollback_after(self.state.control.height)
    }

    /// A hash of the job's inputs. Barring memory faults, jobs with the same name give the same state.
    pub fn name(&self) -> Hash {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.state.digest().0);
        hasher.update(&self.plan.control.hash().0);
        for aggregation in self.plan.aggregations.iter() {
            hasher.update(&wire::encode(&(aggregation.slot, aggregation.drawn as u64)));
            hasher.update(&wire::encode(&aggregation.masks));
            for part in &aggregation.parts {
                hasher.update(&part.member.0);
                hasher.update(&wire::encode(&(&part.payload, part.weight, part.missed)));
            }
        }
        hasher.update(&wire::encode(&(&self.plan.federated.merged, &self.result)));
        for Audit { member, step, listed, found } in self.audits.iter() {
            let bytes = wire::encode(&(step, listed, &found.bytes, found.noise.to_bits()));
            hasher.update(&member.0).update(&bytes);
        }
        hasher.finalize().into()
    }

    /// Computes the state after the block. `read` returns a blob's bytes by root.
    ///
    /// Contributions are added in member-key order; the arithmetic is plain f32 (no fused
    /// multiply-add, no transcendental), so every machine gets the same bits.
    pub fn run(self, read: Read<'_>) -> Result<State, CandidateError> {
        self.compute(read).map(|computed| computed.state)
    }

    /// Like [`run`](Self::run), with what a voter needs besides the state.
    pub fn compute(mut self, read: Read<'_>) -> Result<Computed, CandidateError> {
        if !crate::method::float_environment_is_standard() {
            return Err(CandidateError::FloatEnvironment);
        }
        let (sample, mut pieces) = (self.read_sample(read), Vec::new());
        for aggregation in self.plan.aggregations.clone().iter() {
            pieces.extend(
                self.outer_step(aggregation, read)?.into_iter().map(|piece| (Hash::of(&piece), piece)),
            );
        }
        self.merge(read)?;
        if let Some(rollback @ Rollback { root, .. }) = self.rollback() {
            let missing = |reason| CandidateError::Missing { member: PeerKey::default(), root, reason };
            let restored = rollback.restore(&self.charter, &mut self.state, &read(&root).map_err(missing)?);
            restored
                .ok_or_else(|| missing("it is not the certified state that the rollback names".into()))?;
        }
        self.state.control = self.plan.control;
        self.state.forget_estimates();
        Ok(Computed { state: self.state, sample, pieces, sizes: self.sizes })
    }

    /// Detects a flipped bit in memory before it is used. A sole voter would otherwise certify the
    /// corrupt result.
    fn check_pages(&self, fragment: usize) -> Result<(), CandidateError> {
        if Mutant::KeepsWrongState.lives() {
            return Ok(());
        }
        for (array, fragments) in self.state.arrays.iter().enumerate() {
            if let Some(page) = fragments[fragment].damaged_page(self.threads) {
                return Err(CandidateError::Damaged { array, fragment, page });
            }
        }
        for (index, estimate) in self.state.estimates.values().enumerate() {
            if let Some(page) = estimate.damaged_page(self.threads) {
                return Err(CandidateError::Damaged {
                    array: self.state.arrays.len() + index,
                    fragment: 0,
                    page,
                });
            }
        }
        Ok(())
    }

    /// Closes one slot. Returns the pieces of its result, if it encodes one.
    fn outer_step(
        &mut self,
        aggregation: &Aggregation,
        read: Read<'_>,
    ) -> Result<Vec<Vec<u8>>, CandidateError> {
        let slot = aggregation.slot;
        let fragment = usize::from(slot.stream);
        self.check_pages(fragment)?;
        let mut arrays: Vec<Vec<f32>> = self
            .state
            .arrays
            .iter()
            .map(|array| array[fragment].to_vec_on(self.threads, &self.buffers))
            .collect();
        let encoding = self.charter.encoding_of(slot.stream, aggregation.any_update());
        let pieces = match encoding.filter(|_| !self.result.is_empty()) {
            Some(encoding) => self.apply_result(encoding, slot, &mut arrays, read).map(|()| Vec::new())?,
            None => self.apply_contributions(aggregation, &mut arrays, read)?,
        };
        let mut replaced = Vec::new();
        for (array, values) in self.state.arrays.iter_mut().zip(arrays) {
            let new =
                Array::finite(self.threads, &values, &self.buffers).ok_or(CandidateError::NotFinite(slot))?;
            replaced.push(std::mem::replace(&mut array[fragment], new));
            self.buffers.give_back(values);
        }
        Array::retire(replaced, &self.buffers);
        Ok(pieces)
    }

    fn apply_contributions(
        &mut self,
        aggregation: &Aggregation,
        arrays: &mut [Vec<f32>],
        read: Read<'_>,
    ) -> Result<Vec<Vec<u8>>, CandidateError> {
        let slot = aggregation.slot;
        let contribution = |part: &Part| {
            let bytes = payload_bytes(part.member, &part.payload, read)?;
            Ok(Contribution { bytes, tokens: part.weight.max(1), missed: u32::from(part.missed) })
        };
        let contributions = aggregation.parts.iter().map(contribution).collect::<Result<Vec<_>, _>>()?;
        let (charter, mut pieces) = (self.charter.clone(), Vec::new());
        let stepped = match &charter.manifest.method {
            Method::OneByte(method) => {
                let logs = self.logs(method, aggregation, &contributions)?;
                let opening = self.charter.opening(&self.state, slot, aggregation.drawn);
                method.replay(charter.step_rule(), &mut arrays[0], &opening, &logs);
                Ok(())
            }
            Method::Ef21(method) => self.descend(method, aggregation, &contributions, arrays),
            Method::FedAdam(method) => self.adam_step(method, aggregation, &contributions, arrays),
            Method::Newton(_) => self.newton_step(aggregation, &contributions, arrays),
            method if charter.is_masked() => masked_mean(aggregation, &contributions, &charter)
                .map(|mean| method.step(arrays, Some(&mean))),
            method => {
                let codec =
                    method.averaged_codec().expect("every other method with slots averages differences");
                let fast =
                    aggregation.any_update().and_then(|update| charter.fast_slot_of(slot.stream, update));
                let codec = fast.map_or(codec, |fast| fast.update);
                self.average(codec, aggregation, &contributions, arrays).map(|encoded| pieces = encoded)
            }
        };
        stepped.map(|()| pieces).map_err(|(index, reason)| {
            let member = aggregation.parts[index].member;
            CandidateError::Contribution { member, slot, reason }
        })
    }

    /// Applies the updates of a FedCompass session one after another. An unusable update is rejected
    /// when it arrives.
    fn merge(&mut self, read: Read<'_>) -> Result<(), CandidateError> {
        let Federated { arrived, merged, .. } = &*self.plan.federated;
        let Some(codec) =
            self.charter.manifest.method.codec().filter(|_| !arrived.is_empty() || !merged.is_empty())
        else {
            return Ok(());
        };
        let length = self.charter.lengths[0];
        let refused = |member, slot, reason| CandidateError::Contribution { member, slot, reason };
        for (member, slot, payload) in arrived {
            let bytes = payload_bytes(*member, payload, read)?;
            let norm =
                decoded_norm(codec, &bytes, length).map_err(|error| refused(*member, *slot, error.into()))?;
            if !norm.is_finite() {
                return Err(refused(*member, *slot, MethodError::Norm));
            }
        }
        if merged.is_empty() {
            return Ok(());
        }
        self.check_pages(0)?;
        let mut outer = self.state.outer(0).to_vec();
        let follows = self.charter.manifest.combine.follows().map(|follows| (follows, outer.clone()));
        for Merged { member, number, rate, payload, .. } in merged {
            let slot = Slot { stream: 0, ordinal: *number };
            let bytes = payload_bytes(*member, payload, read)?;
            let added = codec.decode_add(&bytes, -f32::from_bits(*rate), &mut outer);
            added.map_err(|error| refused(*member, slot, error.into()))?;
            if outer.iter().any(|value| !value.is_finite()) {
                return Err(CandidateError::NotFinite(slot));
            }
        }
        if let Some((follows, before)) = follows {
            // All that a block merges is a round.
            let update: Vec<f32> = before.iter().zip(&outer).map(|(before, after)| before - after).collect();
            let mut arrays = [before, self.state.arrays[1][0].to_vec()];
            follows.step(&mut arrays, 1.0, &update);
            if arrays.iter().flatten().any(|value| !value.is_finite()) {
                let ordinal = merged.last().map_or(0, |merged| merged.number);
                return Err(CandidateError::NotFinite(Slot { stream: 0, ordinal }));
            }
            let [moved, rounds] = arrays;
            (outer, self.state.arrays[1][0]) = (moved, Array::new(&rounds));
        }
        self.state.arrays[0][0] = Array::new(&outer);
        Ok(())
    }

    /// The logs of a batch's contributors, if all pass this peer's audits.
    fn logs(
        &self,
        method: &OneByte,
        aggregation: &Aggregation,
        contributions: &[Contribution],
    ) -> Result<Vec<(PeerKey, Log)>, CandidateError> {
        let slot = aggregation.slot;
        let log = |(part, contribution): (&Part, &Contribution)| {
            let member = part.member;
            let log = Log::decode(&contribution.bytes, method.batch_steps, method.samples)
                .map_err(|error| CandidateError::Contribution { member, slot, reason: error.into() })?;
            let mut audits = self.audits.iter().filter(|audit| audit.member == member);
            match audits.find(|audit| audit.contradicts(&log)) {
                Some(audit) => {
                    let (step, signed) = (audit.step, log.at(audit.step).is_some());
                    Err(CandidateError::Doubted { member, slot, step, signed })
                }
                None => Ok((member, log)),
            }
        };
        aggregation.parts.iter().zip(contributions).map(log).collect()
    }

    /// The EF21 step: adds the counted contributions to their members' gradient estimates, then descends
    /// along the mean of all estimates.
    fn descend(
        &mut self,
        method: &Ef21,
        aggregation: &Aggregation,
        contributions: &[Contribution],
        arrays: &mut [Vec<f32>],
    ) -> Result<(), (usize, MethodError)> {
        let estimates = &mut self.state.estimates;
        for (index, (part, contribution)) in aggregation.parts.iter().zip(contributions).enumerate() {
            let known = estimates.get(&part.member).map(Array::to_vec);
            let learned = ef21::learn(method.codec, known, &contribution.bytes, arrays[0].len());
            estimates.insert(part.member, Array::new(&learned.map_err(|reason| (index, reason))?));
        }
        let estimates: Vec<Vec<f32>> = estimates.values().map(Array::to_vec).collect();
        let mut mean = vec![0.0; arrays[0].len()];
        ef21::mean(&estimates, self.charter.manifest.clip, &mut mean);
        self.charter.manifest.method.step(arrays, (!estimates.is_empty()).then_some(&mean[..]));
        Ok(())
    }
}

/// The mean of masked contributions, which are meaningless individually.
fn masked_mean(
    aggregation: &Aggregation,
    contributions: &[Contribution],
    charter: &Charter,
) -> Result<Vec<f32>, (usize, MethodError)> {
    masked_sum(aggregation, contributions, charter, contributions.iter().map(|one| one.tokens).sum())
}

/// The sum of masked contributions, divided by `weight`.
fn masked_sum(
    aggregation: &Aggregation,
    contributions: &[Contribution],
    charter: &Charter,
    weight: u64,
) -> Result<Vec<f32>, (usize, MethodError)> {
    let format = charter.manifest.fixed_point();
    for (index, contribution) in contributions.iter().enumerate() {
        Codec::Masked.check(&contribution.bytes, format.words()).map_err(|error| (index, error.into()))?;
    }
    let blobs = contributions.iter().map(|contribution| &contribution.bytes[..]);
    Ok(format.mean(blobs, &aggregation.masks, weight))
}

fn payload_bytes(member: PeerKey, payload: &Payload, read: Read<'_>) -> Result<Vec<u8>, CandidateError> {
    match payload {
        Payload::Inline(bytes) => Ok(bytes.clone()),
        Payload::Blob { root, .. } | Payload::Masked { root, .. } => {
            read(root).map_err(|reason| CandidateError::Missing { member, root: *root, reason })
        }
    }
}
