//! The blocks of one round of secure aggregation.
//!
//! | item | fixes | needed |
//! |---|---|---|
//! | `Roster` | the sites of the round and their round keys | from rules 6 on |
//! | `Gather` | whose contributions are summed | without `whole_rosters` |
//! | `Unmask` | the shares that unmask the sum, in the block of its `Close` | without `whole_rosters` |
//! | `Close` | the sum | always |
//!
//! A `Close` that counts nothing abandons the round at any stage.

use super::Invalid;
use super::contributions::Ground;
use crate::agreed::block::{Closing, Item, Payload, Roster, RoundKey, Slot, Unmasking, Work};
use crate::agreed::charter::Charter;
use crate::agreed::manifest::Weight;
use crate::agreed::membership::ControlPage;
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::method::masking::{self, FEWEST, MAX_SITE_WEIGHT, MOST_WITH_SHARES, Mask, Masked, Sealed};

/// The factor by which a site multiplies its contribution before masking it. A weight cannot be applied
/// afterwards.
pub(crate) fn weight(charter: &Charter, work: &Work) -> u64 {
    wanted_weight(charter, work).clamp(1, MAX_SITE_WEIGHT)
}

/// The weight of a contribution if sums had no limit.
pub(crate) fn wanted_weight(charter: &Charter, work: &Work) -> u64 {
    match charter.features.site_weight {
        Some(Weight::Rows { at_most }) => work.samples.len().min(u64::from(at_most)),
        _ => 1,
    }
}

/// The masked contributions of a closing.
pub(crate) fn summed<'a>(control: &'a ControlPage, closing: &'a Closing) -> Vec<Masked<'a>> {
    let masked = closing.counted.iter().filter_map(|counted| {
        let site = control.members.get(usize::from(counted.member))?.key;
        let Payload::Masked { root, sealed, .. } = &counted.payload else { return None };
        Some(Masked { site, root: *root, sealed })
    });
    masked.collect()
}

/// The fewest contributions that the sum of the open round may have.
pub(crate) fn fewest(charter: &Charter, control: &ControlPage) -> usize {
    let all = |roster: &Roster| if charter.features.whole_rosters { roster.keys.len() } else { 0 };
    let needed = control.roster().map_or(FEWEST, |roster| all(roster).max(roster.threshold.into()));
    needed.max(charter.min_updates(control))
}

/// Nothing comes between a `Gather` and its `Close`, so the members keep their indices.
///
/// Rules 5 also accept an `Unmask` without a `Close`, which lets a block remove a member from the gathered sum.
pub(super) fn check_turn(charter: &Charter, before: &ControlPage, items: &[Item]) -> Result<(), Invalid> {
    let continues = match items {
        [Item::Reset(_) | Item::Close(_), ..] | [Item::Unmask(_), Item::Close(_), ..] => true,
        [Item::Unmask(_), ..] => !charter.features.round_keys,
        _ => false,
    };
    match before.gathered() {
        Some(_) if !continues => Err(Invalid::Masked("the gathered sum must be closed first")),
        _ => Ok(()),
    }
}

/// Whether a site signed this key for this slot, and it is a point on the curve.
pub(crate) fn is_round_key(charter: &Charter, slot: Slot, key: &Signed<RoundKey>) -> bool {
    let scope = RoundKey::scope(charter.session);
    key.content.slot == slot
        && charter.cache.signatures.holds(&key.by, Domain::RoundKey, scope, &key.content, &key.signature)
        && key.content.key.is_valid()
}

/// Checks everything about a roster that does not depend on the state.
pub(crate) fn check_roster(charter: &Charter, slot: Slot, roster: &Roster) -> Result<(), &'static str> {
    let keys = &roster.keys;
    if !(FEWEST..=charter.manifest.max_masked_sites()).contains(&keys.len())
        || keys.windows(2).any(|pair| pair[0].by >= pair[1].by)
    {
        return Err("a roster has too few or too many sites, or they are not in ascending order");
    }
    if usize::from(roster.threshold) < masking::threshold(keys.len()) {
        return Err("the roster's threshold is too low for its sites");
    }
    match keys.iter().all(|key| is_round_key(charter, slot, key)) {
        true => Ok(()),
        false => Err("a key in the roster is invalid, or its site did not sign it for this slot"),
    }
}

/// Applies a `Roster`.
pub(super) fn enroll(ground: Ground<'_>, control: &mut ControlPage, roster: &Roster) -> Result<(), Invalid> {
    if !ground.charter.features.round_keys {
        return Err(Invalid::Masked("this session does not use round keys"));
    }
    if ground.control.roster().is_some() {
        return Err(Invalid::Masked("this round already has a roster"));
    }
    let slot = ground.control.next_slot();
    let selected = ground.drawn(slot)?;
    check_roster(ground.charter, slot, roster).map_err(Invalid::Masked)?;
    if !roster.keys.iter().all(|key| selected.contains(&key.by)) {
        return Err(Invalid::Masked("the roster lists a site that was not sampled"));
    }
    if usize::from(roster.threshold) != masking::threshold(selected.len()) {
        return Err(Invalid::Masked("the roster's threshold does not match the number of sampled sites"));
    }
    control.use_long_layout();
    control.roster = Some(roster.clone());
    Ok(())
}

/// Checks that a contribution shares masks with the right sites.
pub(super) fn check_sealed(
    charter: &Charter,
    control: &ControlPage,
    site: &PeerKey,
    selected: &[PeerKey],
    sealed: &Sealed,
) -> Result<(), &'static str> {
    if !charter.features.round_keys {
        return sealed.check(site, selected);
    }
    if charter.features.whole_rosters {
        let is_listed = control.roster().is_none_or(|roster| roster.key_of(site).is_some());
        return if is_listed && *sealed == Sealed::default() {
            Ok(())
        } else {
            Err("it has shares, or its site is not in the roster")
        };
    }
    // A voter may receive an announcement before the block with the roster. It checks again after that block.
    if control.roster().is_some_and(|roster| roster.sites() != sealed.sites) {
        return Err("its masks are not for the sites of the roster");
    }
    sealed.check(site, &[])
}

/// Applies a `Gather`.
pub(super) fn gather(charter: &Charter, control: &mut ControlPage, closing: &Closing) -> Result<(), Invalid> {
    if !charter.is_masked() || charter.features.whole_rosters {
        return Err(Invalid::Masked("this session does not use it"));
    }
    if charter.features.round_keys && control.roster().is_none() {
        return Err(Invalid::Masked("this round has no roster yet"));
    }
    if closing.counted.len() < fewest(charter, control) {
        return Err(Invalid::Masked("the sum has too few contributions to hide each of them"));
    }
    control.use_long_layout();
    control.gathered = Some(closing.clone());
    Ok(())
}

/// Checks an `Unmask`, and returns the masks that remain in the sum.
pub(super) fn unmask(
    charter: &Charter,
    scope: Scope,
    before: &ControlPage,
    revealed: &[Signed<Unmasking>],
) -> Result<Vec<Mask>, Invalid> {
    let closing = before.gathered().ok_or(Invalid::Masked("there is no sum to unmask"))?;
    let ascending = revealed.windows(2).all(|pair| pair[0].by < pair[1].by);
    let signed = revealed.iter().all(|shares| is_unmasking(charter, scope, before, shares));
    if !ascending || !signed || revealed.len() > MOST_WITH_SHARES {
        return Err(Invalid::Masked("the shares are not signed by distinct members for this sum"));
    }
    recover(before, closing, revealed).ok_or(Invalid::Masked("there are too few correct shares"))
}

/// The masks that remain in a gathered sum, if the shares are enough to recover them.
pub(crate) fn recover(
    control: &ControlPage,
    closing: &Closing,
    revealed: &[Signed<Unmasking>],
) -> Option<Vec<Mask>> {
    let shares: Vec<_> = revealed.iter().map(|shares| (shares.by, shares.content.parts.clone())).collect();
    let threshold = control.roster().map(|roster| roster.threshold.into());
    masking::recover(threshold, &summed(control, closing), &shares)
}

/// Whether a member signed these shares for the sum in this state.
pub(crate) fn is_unmasking(
    charter: &Charter,
    scope: Scope,
    control: &ControlPage,
    shares: &Signed<Unmasking>,
) -> bool {
    let Signed { by, content, signature } = shares;
    content.height == control.height
        && control.index_of(by).is_some()
        && charter.cache.signatures.holds(by, Domain::Unmasking, scope, content, signature)
}

/// A slot closes with its whole sum or with nothing. Returns the members that were expected to contribute.
pub(super) fn check_close(
    ground: Ground<'_>,
    closing: &Closing,
    is_unmasked: bool,
) -> Result<Vec<PeerKey>, Invalid> {
    let (control, mut selected) = (ground.control, ground.drawn(closing.slot)?);
    if closing.counted.is_empty() && !is_unmasked {
        // Only the sites that a roster shows to be absent have missed the slot. That lets the others
        // continue without them in the end.
        selected.retain(|site| control.roster().is_some_and(|roster| roster.key_of(site).is_none()));
        return Ok(selected);
    }
    if ground.charter.features.whole_rosters {
        let is_whole = control.roster().is_some() && closing.counted.len() >= fewest(ground.charter, control);
        return if is_whole {
            ground.check(closing)
        } else {
            Err(Invalid::Masked("the sum lacks a site of its roster"))
        };
    }
    if control.gathered() != Some(closing) || !is_unmasked {
        return Err(Invalid::Masked("the slot does not close with the gathered sum"));
    }
    if summed(control, closing).len() != closing.counted.len() {
        return Err(Invalid::Masked("a member was removed after the sum was gathered"));
    }
    Ok(selected)
}
