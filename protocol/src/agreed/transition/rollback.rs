//! Rollbacks, which give a running session the parameters of an earlier state. Its members, its voters and its chain stay.
//!
//! The parameters travel as one blob: their pages, followed by the proof that they are those of a certified state.

use crate::agreed::block::{CertifiedBlock, Height, Rollback};
use crate::agreed::charter::Charter;
use crate::agreed::election::Sitting;
use crate::agreed::limits;
use crate::agreed::membership::{ControlPage, MAX_CONTROL_BYTES};
use crate::agreed::state::{Array, Page, Shape, State, state_digest};
use crate::basics::identity::Hash;
use crate::basics::wire;

/// The earlier state's block, its control page, and the hashes of all its pages.
type Proof = (CertifiedBlock, Vec<u8>, Vec<Hash>);

const MAX_PROOF_BYTES: usize = limits::REPLY + MAX_CONTROL_BYTES;

impl Rollback {
    /// The rollback to the `state` after `block`, and its blob. The owner stores the blob before it asks for the change.
    pub fn to(block: &CertifiedBlock, state: &State, asked_at: Height) -> (Rollback, Vec<u8>) {
        let proof: Proof = (block.clone(), state.control.to_bytes(), state.pages().map(Page::hash).collect());
        let proof = wire::encode(&proof);
        let pages = state.arrays[0].iter().flat_map(Array::pages).map(Page::bytes);
        let blob = pages.chain([&proof[..]]).collect::<Vec<_>>().concat();
        let (height, digest, tokens) = (state.control.height, state.digest(), state.control.counted_tokens);
        (
            Rollback { height, digest, tokens, root: Hash::of(&blob), length: blob.len() as u64, asked_at },
            blob,
        )
    }

    /// The most bytes that the blob may have in this session.
    pub fn max_length(charter: &Charter) -> u64 {
        (parameter_bytes(charter) + MAX_PROOF_BYTES) as u64
    }

    /// Everything that can be checked without the blob.
    pub(super) fn check(&self, charter: &Charter, control: &ControlPage) -> Result<(), &'static str> {
        if !charter.features.recovery {
            return Err(
                "a session of an earlier release cannot be rolled back; `driftless new --from` continues from an earlier state",
            );
        }
        let is_possible = self.height <= self.asked_at
            && self.asked_at <= control.height
            && self.length <= Rollback::max_length(charter);
        if is_possible { Ok(()) } else { Err("that is not an earlier state of this session") }
    }

    /// Voids all work that is under way, and sets the schedule back.
    pub(super) fn rewind(&self, charter: &Charter, control: &mut ControlPage) {
        if charter.rewinds_schedule(control) {
            control.rewind_schedule(self.tokens);
        }
        let coordination = control.coordination.as_mut();
        match coordination.zip(charter.manifest.method.fedcompass()) {
            Some((known, method)) => known.schedule.restart(&method.rules(), known.now()),
            None => control.skip_open_slots(charter.leases(control)),
        }
    }

    /// Replaces the parameters by those in the blob. The outer optimizer and the gradient estimates start afresh.
    pub(super) fn restore(&self, charter: &Charter, state: &mut State, blob: &[u8]) -> Option<()> {
        let (mut parameters, proof) = blob.split_at_checked(parameter_bytes(charter))?;
        let (certified, control, pages): Proof =
            wire::decode_large("rollback", proof, MAX_PROOF_BYTES).ok()?;
        let digest = state_digest(&control, pages.iter().copied());
        let control = ControlPage::from_bytes(&control).ok()?;
        // A state does not list the voters from before the last election.
        let voters = Sitting::of(&state.control);
        let is_authentic = (digest, control.height, control.counted_tokens)
            == (self.digest, self.height, self.tokens)
            && certified.block.digest == digest
            && (voters.since > 0 && self.height <= voters.since || voters.certifies(charter, &certified));
        if !is_authentic || blob.len() as u64 != self.length {
            return None;
        }
        let shape = Shape { arrays: 1, estimates: None, ..charter.shape() };
        let page = |root, values: usize| {
            Page::from_bytes(root, parameters.split_off(..4 * values).unwrap_or_default(), values)
        };
        let earlier = State::assemble(control, &shape, pages.get(..shape.array_sizes().len())?, page).ok()?;
        state.arrays = charter.initial_arrays(&earlier.arrays[0]);
        state.estimates.values_mut().for_each(|estimate| *estimate = Array::new(&vec![0.0; estimate.len()]));
        Some(())
    }
}

fn parameter_bytes(charter: &Charter) -> usize {
    4 * charter.lengths.iter().sum::<usize>()
}
