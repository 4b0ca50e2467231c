//! Masked contributions are summed in two blocks: the first fixes whose, the second has what is known of their masks.

use super::Invalid;
use super::contributions::Ground;
use crate::agreed::block::{Closing, Item, Payload, Unmasking, Work};
use crate::agreed::charter::Charter;
use crate::agreed::manifest::Weight;
use crate::agreed::membership::ControlPage;
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::method::masking::{self, FEWEST, MOST, Mask, Masked};

/// The largest weight: sums are of 64 bits.
const HEAVIEST: u64 = 1 << 24;

/// What a contribution is multiplied by before it is masked: nobody can do that afterwards.
pub fn weight(charter: &Charter, work: &Work) -> u64 {
    match charter.manifest.data.houses().map(|houses| houses.weight) {
        Some(Weight::Rows { at_most }) => work.samples.len().min(u64::from(at_most)).clamp(1, HEAVIEST),
        _ => 1,
    }
}

/// The contributions of a closing, as their masks are looked at.
pub fn summed<'a>(control: &'a ControlPage, closing: &'a Closing) -> Vec<Masked<'a>> {
    let masked = closing.counted.iter().filter_map(|counted| {
        let house = control.members.get(usize::from(counted.member))?.key;
        let Payload::Masked { root, sealed, .. } = &counted.payload else { return None };
        Some(Masked { house, root: *root, sealed })
    });
    masked.collect()
}

/// Nothing comes between the two blocks: members keep their places, and no other slot opens.
pub(super) fn check_turn(before: &ControlPage, items: &[Item]) -> Result<(), Invalid> {
    let goes_on = matches!(items.first(), Some(Item::Reset(_) | Item::Unmask(_) | Item::Close(_)));
    match before.gathered() {
        Some(_) if !goes_on => Err(Invalid::Masked("the pending sum must first be unmasked or abandoned")),
        _ => Ok(()),
    }
}

/// The first block.
pub(super) fn gather(charter: &Charter, control: &mut ControlPage, closing: &Closing) -> Result<(), Invalid> {
    if !charter.is_masked() {
        return Err(Invalid::Masked("this session does not use secure aggregation"));
    }
    if closing.counted.len() < FEWEST {
        return Err(Invalid::Masked("a sum of so few updates would reveal them to the other contributors"));
    }
    control.more().gathered = Some(closing.clone());
    Ok(())
}

/// What houses tell in the second.
pub(super) fn unmask(
    charter: &Charter,
    scope: Scope,
    before: &ControlPage,
    told: &[Signed<Unmasking>],
) -> Result<Vec<Mask>, Invalid> {
    let closing = before.gathered().ok_or(Invalid::Masked("there is no sum to unmask"))?;
    let ascending = told.windows(2).all(|pair| pair[0].by < pair[1].by);
    let theirs = told.iter().all(|word| is_word(charter, scope, before, word));
    if !ascending || !theirs || told.len() > MOST {
        return Err(Invalid::Masked("the unmasking data is not signed by the sites"));
    }
    let told: Vec<_> = told.iter().map(|word| (word.by, word.content.parts.clone())).collect();
    masking::recover(&summed(before, closing), &told)
        .ok_or(Invalid::Masked("the unmasking data is incomplete or wrong"))
}

/// Whether a house says so of the sum in this state.
pub fn is_word(charter: &Charter, scope: Scope, control: &ControlPage, word: &Signed<Unmasking>) -> bool {
    word.content.height == control.height
        && control.index_of(&word.by).is_some()
        && charter.cache.signatures.holds(&word.by, Domain::Unmasking, scope, &word.content, &word.signature)
}

/// A slot closes with the sum that was gathered, or with nothing.
pub(super) fn check_close(
    ground: Ground<'_>,
    closing: &Closing,
    is_unmasked: bool,
) -> Result<Vec<PeerKey>, Invalid> {
    let drawn = ground.drawn(closing.slot)?;
    match ground.control.gathered() {
        // Nobody is to blame that it came to nothing.
        _ if closing.counted.is_empty() && !is_unmasked => Ok(Vec::new()),
        Some(gathered) if gathered == closing && is_unmasked => Ok(drawn),
        _ => Err(Invalid::Masked("the slot must close with exactly the contributions that were gathered")),
    }
}
