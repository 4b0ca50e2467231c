//! How many voters a new session has, and which members they are.

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::election::CANDIDATE_SLOTS;
use driftless_protocol::agreed::manifest::{Admission, Manifest};

/// The fewest seats that tolerate one, two, three and five faulty voters.
const CHOICES: [u32; 4] = [4, 7, 10, 16];

/// The voters of an elected committee with so many `seats` during a session of these `rounds`. Only the first four seats are
/// filled at once.
pub(crate) fn filled(seats: u32, rounds: f64) -> u32 {
    if rounds < f64::from(CANDIDATE_SLOTS) { seats.min(CHOICES[0]) } else { seats }
}

/// The numbers of seats that the planner may choose for a manifest, ascending. Keys are free in an open session, so it keeps all 16.
pub(crate) fn choices(manifest: &Manifest) -> Vec<u32> {
    let is_elected =
        matches!(manifest.committee, Committee::Elected { .. }) && manifest.admission != Admission::Open;
    let is_open = is_elected && manifest.features().full_work && manifest.seats.is_none();
    if is_open { CHOICES.to_vec() } else { Vec::new() }
}

/// Limits the committee to these `seats`, and gives the work of an encoded mean to the fastest links.
pub(crate) fn arrange(manifest: &mut Manifest, seats: Option<u32>) {
    manifest.seats = seats.map(|seats| seats as u8).or(manifest.seats);
    manifest.fast_voters = manifest.full_work && manifest.may_have_fast_voters();
}
