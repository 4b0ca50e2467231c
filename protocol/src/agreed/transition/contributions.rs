//! Validates the contributions that a closing counts, weights them, and records them in the control
//! page.

use super::{Aggregation, Invalid, Part, leasing, masked};
use crate::agreed::block::{Closing, Counted, Payload, Slot, Work};
use crate::agreed::charter::Charter;
use crate::agreed::manifest::{Held, Pacing, Weight};
use crate::agreed::membership::{ControlPage, Member, NEWCOMER_SLOTS, consume};
use crate::basics::identity::{Domain, Hash, PeerKey, Scope};
use crate::basics::mutant::Mutant;
use crate::basics::positions::Piece;
use crate::method::masking::Mask;

/// With `full_work`, an open session's schedule counts a claim up to this many times the cap on its weight.
const COUNTED_CAPS: u64 = 4;

/// The context in which a slot's contributions are validated.
#[derive(Clone, Copy)]
pub(super) struct Ground<'a> {
    pub charter: &'a Charter,
    /// Before the block.
    pub control: &'a ControlPage,
    pub parent: Hash,
    /// The digest of the outer pages that a slot is taken against, if they are at hand.
    pub base: &'a dyn Fn(Slot) -> Option<Hash>,
    pub scope: Scope,
}

impl Ground<'_> {
    /// The members selected for a slot that may close next.
    pub(super) fn drawn(&self, slot: Slot) -> Result<Vec<PeerKey>, Invalid> {
        let Ground { charter, control, .. } = self;
        let next = control.closed.get(usize::from(slot.stream)) == Some(&slot.ordinal);
        if charter.manifest.method.is_asynchronous()
            || !next
            || !control.has_draw(slot.ordinal)
            || !charter.has_open_slots(control)
        {
            return Err(Invalid::SlotNotOpen(slot));
        }
        // Use the parent's state: a member that another stream's closing removes was still selected for
        // this slot.
        Ok(control.drawn(slot.ordinal, self.parent, usize::from(charter.manifest.max_contributors)))
    }

    /// Checks that all the contributions may be counted. Returns the selected members.
    pub(super) fn check(&self, closing: &Closing) -> Result<Vec<PeerKey>, Invalid> {
        let slot = closing.slot;
        let (selected, base) = (self.drawn(slot)?, (self.base)(slot));
        let mut previous = None;
        for counted in &closing.counted {
            let member = self.control.members.get(usize::from(counted.member)).map(|member| member.key);
            let ascending = previous.is_none_or(|last| last < counted.member);
            previous = Some(counted.member);
            check_counted(self.charter, self.control, self.scope, slot, base, &selected, counted)
                .and(ascending.then_some(()).ok_or("the members are not in ascending order"))
                .map_err(|reason| Invalid::Contribution { slot, member, reason })?;
        }
        Ok(selected)
    }
}

/// Closes a slot. `masks` are the masks that remain in its sum.
pub(super) fn close(
    ground: Ground<'_>,
    control: &mut ControlPage,
    closing: &Closing,
    masks: Option<Vec<Mask>>,
) -> Result<Option<Aggregation>, Invalid> {
    let (charter, slot) = (ground.charter, closing.slot);
    let selected = match charter.is_masked() {
        true => masked::check_close(ground, closing, masks.is_some())?,
        false => ground.check(closing)?,
    };
    let needed = charter.min_updates(ground.control);
    let selected = match closing.counted.len() {
        // The slot has been given up, which is not the fault of the sites that delivered.
        0 if needed > 1 && !charter.is_masked() => Vec::new(),
        updates @ 1.. if updates < needed => {
            return Err(Invalid::Contribution { slot, member: None, reason: "the round has too few sites" });
        }
        _ => selected,
    };
    let parts = weigh(charter, ground.control, slot, selected.len(), &closing.counted);
    book(charter, control, slot, &selected, &parts, &closing.counted);
    if slot.stream == 0 && charter.manifest.method.trains_on() {
        let counted: Vec<PeerKey> = parts.iter().map(|part| part.member).collect();
        let select =
            if charter.features.reserves { ControlPage::fill_places } else { ControlPage::extend_turns };
        select(control, &counted, ground.parent, charter.manifest.max_contributors.into());
    }
    let moves = !parts.is_empty() || charter.manifest.method.moves_when_empty();
    let masks = masks.unwrap_or_default();
    Ok(moves.then_some(Aggregation { slot, drawn: selected.len(), parts, masks }))
}

/// Everything about one contribution that does not need its blob; its signature only where `base`, the
/// digest of the parameters it was taken against, is known.
pub(crate) fn check_counted(
    charter: &Charter,
    control: &ControlPage,
    scope: Scope,
    slot: Slot,
    base: Option<Hash>,
    selected: &[PeerKey],
    counted: &Counted,
) -> Result<(), &'static str> {
    let member = control.members.get(usize::from(counted.member)).ok_or("the contributor is not a member")?;
    if selected.binary_search(&member.key).is_err() {
        return Err("the member was not selected for this slot");
    }
    check_work(charter, control, slot, &counted.work, member)?;
    let (_, length) =
        counted.payload.blob().ok_or("the payload is inline, but this method requires a blob")?;
    match &counted.payload {
        Payload::Masked { sealed, .. } if charter.is_masked() => {
            masked::check_sealed(charter, control, &member.key, selected, sealed)?;
        }
        _ if charter.is_masked() => return Err("secure aggregation requires a masked update"),
        Payload::Masked { .. } => return Err("the update is masked, but secure aggregation is off"),
        Payload::Blob { .. } | Payload::Inline(_) => {}
    }
    let values = charter.lengths[usize::from(slot.stream)];
    let method = &charter.manifest.method;
    let fast = charter.fast_slot(control, slot.stream).map(|fast| fast.update);
    let codec =
        charter.manifest.exact_codec(slot.stream.into()).or(fast).or(method.codec_after(member.counted));
    let expected = codec.map(|codec| codec.encoded_len(values) + charter.manifest.wide_bytes());
    if expected.is_some_and(|expected| length != expected) {
        return Err("the blob's length does not match the codec");
    }
    if method.one_byte().is_some_and(|method| method.steps_of(length) != Some(counted.work.steps)) {
        return Err("the blob's length does not match the number of steps");
    }
    let Some(base) = base.filter(|_| !Mutant::TakesStaleBase.lives()) else { return Ok(()) };
    let announcement = counted.announcement(slot, base);
    if !charter.cache.signatures.holds(
        &member.key,
        Domain::Announcement,
        scope,
        &announcement,
        &counted.signature,
    ) {
        return Err("the signature is invalid for this slot and base parameters");
    }
    Ok(())
}

pub(super) fn check_work(
    charter: &Charter,
    control: &ControlPage,
    slot: Slot,
    work: &Work,
    member: &Member,
) -> Result<(), &'static str> {
    if work.steps == 0 || work.tokens == 0 {
        return Err("the contribution claims no work");
    }
    if u64::from(work.steps) > charter.largest_claim(control) {
        return Err("the contribution claims more steps than its leases allow");
    }
    if ranks(charter, work) > u64::from(control.group_size(&member.key)) {
        return Err("the contribution claims more tokens than its steps can contain");
    }
    if let Some(Weight::Rows { .. }) = charter.features.site_weight {
        let declared = work.samples.pieces();
        return match declared {
            [Piece { start: 0, samples: 1.. }] => Ok(()),
            _ => Err("the contribution does not report the site's number of rows"),
        };
    }
    match charter.manifest.data.held() {
        Held::ByEach { max_tokens_per_slot } if work.tokens > max_tokens_per_slot => {
            Err("the contribution claims more tokens than the manifest allows")
        }
        Held::ByAll { .. } if slot.stream == 0 => check_lease(charter, work, member),
        _ if work.samples.is_empty() => Ok(()),
        _ => Err("the contribution claims samples, but this session leases none"),
    }
}

/// The number of batches that each step of this work took: 1, unless a group did it.
fn ranks(charter: &Charter, work: &Work) -> u64 {
    let per_step = u64::from(charter.manifest.training.batch) * charter.tokens_per_sample();
    work.tokens.div_ceil(u64::from(work.steps).saturating_mul(per_step).max(1)).max(1)
}

fn check_lease(charter: &Charter, work: &Work, member: &Member) -> Result<(), &'static str> {
    if work.samples.is_empty() {
        return Err("the contribution used no samples");
    }
    if !work.samples.are_distinct() {
        return Err("the contribution used a sample twice");
    }
    if !work.samples.are_in(&member.positions()) {
        return Err("the contribution used samples that are not leased to the member");
    }
    // A member that used every other sample would fragment everyone's leases. A claim in flight splits a
    // lease in two.
    let most = member.leases.len() + charter.manifest.method.window() as usize;
    let left = consume(&member.leases, &work.samples).len();
    if charter.manifest.method.is_lockstep() {
        // An auditor must know which samples a step used, so they have to be used in order.
        let batch = u64::from(charter.manifest.training.batch);
        if work.samples.len() < u64::from(work.steps) * batch {
            return Err("the contribution claims fewer samples than its steps require");
        }
        if member.positions().first(work.samples.len()).joined() != work.samples {
            return Err("the contribution used samples out of order");
        }
    }
    if left > most { Err("the contribution splits its leases into too many ranges") } else { Ok(()) }
}

/// Weight = min(claimed tokens, leased tokens, 2 x the slot's median of those two), where the median is per rank.
/// With full weights there is no cap. With flexible steps, the cap is what a step's quorum of the `selected` members has done.
/// Stream 0 names the leased samples it used; the other streams train on the same ones, at different times.
fn weigh(
    charter: &Charter,
    control: &ControlPage,
    slot: Slot,
    selected: usize,
    counted: &[Counted],
) -> Vec<Part> {
    let admitted = |counted: &Counted| {
        let samples = match charter.manifest.data.held() {
            Held::ByEach { .. } => return counted.work.tokens,
            Held::ByAll { .. } if slot.stream == 0 => counted.work.samples.len(),
            Held::ByAll { .. } => control.members[usize::from(counted.member)].leased(),
        };
        counted.work.tokens.min(samples.saturating_mul(charter.tokens_per_sample()))
    };
    let per_rank = |counted: &Counted| admitted(counted) / ranks(charter, &counted.work);
    let cap = match Mutant::WeighsClaims.lives() || charter.features.full_weights {
        true => u64::MAX,
        false if charter.features.flexible_steps => {
            let mut claims: Vec<u64> = counted.iter().map(per_rank).collect();
            claims.sort_unstable();
            claims.into_iter().nth_back(charter.step_rule().quorum(selected) - 1).unwrap_or(0)
        }
        false => twice_the_median(counted.iter().map(per_rank).collect()),
    };
    let by_rows = charter.features.site_weight;
    let part = |counted: &Counted| {
        let member = &control.members[usize::from(counted.member)];
        let cap = cap.saturating_mul(ranks(charter, &counted.work));
        let tokens = admitted(counted).min(cap);
        let missed = member.missed.get(usize::from(slot.stream)).copied().unwrap_or(0);
        let weight = match (by_rows, charter.manifest.pacing) {
            _ if charter.is_masked() => masked::weight(charter, &counted.work),
            (Some(Weight::Rows { at_most }), _) => counted.work.samples.len().min(u64::from(at_most)),
            (_, Pacing::Uniform | Pacing::Proportional { .. }) => tokens,
            // Decoupled DiLoCo: tokens, times tokens a step.
            (_, Pacing::Decoupled { .. }) => {
                tokens.saturating_mul(per_rank(counted)) / u64::from(counted.work.steps)
            }
        };
        let caps = if charter.features.full_work { COUNTED_CAPS } else { 1 };
        let tokens = admitted(counted).min(cap.saturating_mul(caps));
        Part { member: member.key, payload: counted.payload.clone(), tokens, weight, missed }
    };
    counted.iter().map(part).collect()
}

/// Exact also for an even number of values: the sum of the two middle ones.
fn twice_the_median(mut values: Vec<u64>) -> u64 {
    values.sort_unstable();
    let middle = values.len() / 2;
    match values.get(middle) {
        None => 0,
        Some(high) => high.saturating_add(values[(values.len() - 1) / 2]),
    }
}

fn book(
    charter: &Charter,
    control: &mut ControlPage,
    slot: Slot,
    selected: &[PeerKey],
    parts: &[Part],
    counted: &[Counted],
) {
    control.closed[usize::from(slot.stream)] += 1;
    if charter.manifest.fast_rounds.is_some() {
        control.note_fast_slot(slot.stream);
    }
    (control.gathered, control.roster) = (None, None);
    let keys: Vec<PeerKey> = parts.iter().map(|part| part.member).collect();
    control.note_counted(usize::from(slot.stream), selected, &keys);
    if slot.stream != 0 {
        return;
    }
    for (part, counted) in parts.iter().zip(counted) {
        charter.pool_rows(control, part.member, &counted.work);
    }
    let sites = if charter.counts_rounds() { parts.len() as u64 } else { 1 };
    for (part, counted) in parts.iter().zip(counted) {
        let index = control.index_of(&part.member).expect("checked against the parent's members");
        let mut tokens = part.tokens / sites;
        if charter.manifest.method.is_exact() {
            // It counts rounds.
            tokens = u64::from(part.member == parts[0].member);
            control.add_site(part.member, 0);
        }
        control.book(index, &counted.work.samples, tokens, counted.work.speed);
        // Everybody may have joined such a session with the same invitation, so revoking that must not lock them out.
        let shares_invitations = charter.features.revocations && !charter.is_closed();
        if shares_invitations
            && charter.token_issuer().is_some()
            && control.members[index].counted == NEWCOMER_SLOTS
        {
            control.establish(part.member);
        }
    }
    leasing::end_round(charter, control, slot.ordinal, parts);
}

/// The blob of a payload, if it is one.
pub fn blob_root(payload: &Payload) -> Option<Hash> {
    payload.blob().map(|(root, _)| root)
}
