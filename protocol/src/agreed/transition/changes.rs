//! Validates and applies the changes of a session's owner.

use super::invitations::check_revocation;
use super::statements::{LEAVE_AGE, MAX_CONVICTED, ban, is_recent};
use crate::agreed::block::{Change, ChangeRequest, Height};
use crate::agreed::charter::Charter;
use crate::agreed::limits;
use crate::agreed::manifest::{Held, Manifest, Pacing};
use crate::agreed::membership::ControlPage;
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::method::masking::FEWEST;

/// The list of changes is part of every state. Bans may fill all but the last places.
const MAX_CHANGES: usize = MAX_CONVICTED + 1024;
/// The period and the learning rate may grow to this multiple of the manifest's.
const MOST_TIMES: u32 = 64;

/// A reset's block must have room for all handovers.
const MAX_HANDOVERS: usize = 32;

/// A change belongs to no generation, so that a reset does not void it.
pub(crate) fn change_scope(charter: &Charter) -> Scope {
    Scope { session: charter.session, generation: 0 }
}

impl Change {
    /// Whether both are values of one setting, so that the later one replaces the earlier one.
    pub fn has_setting_of(self, other: Change) -> bool {
        match (self, other) {
            (Change::Ban(key) | Change::Unban(key), Change::Ban(other) | Change::Unban(other)) => {
                key == other
            }
            (Change::Pause | Change::Resume, Change::Pause | Change::Resume) => true,
            _ => std::mem::discriminant(&self) == std::mem::discriminant(&other),
        }
    }

    /// Whether the session has what this change asks for.
    pub fn is_in_effect(self, charter: &Charter, control: &ControlPage) -> bool {
        let Change::Rollback(wanted) = self else { return redundancy(charter, control, self).is_some() };
        let later = control.changes().iter().filter(|(at, _)| *at > wanted.asked_at);
        later.filter_map(|(_, change)| change.rollback()).any(|made| made.digest == wanted.digest)
    }
}

/// Says so if this change is in effect already, or is a rollback that another one has made void.
fn redundancy(charter: &Charter, control: &ControlPage, change: Change) -> Option<&'static str> {
    let is_banned = |key| control.convicted.binary_search(&key).is_ok();
    let (is_redundant, reason) = match change {
        Change::End(tokens) => {
            (charter.stop_at(control) == Some(tokens), "that is the session's end already")
        }
        Change::LearningRate(rate) => {
            (rate == control.rate_in_millionths(), "that is the learning rate already")
        }
        Change::Period(steps) => (
            steps == charter.period(control) && charter.timed_rounds(control).is_none(),
            "that is the period already",
        ),
        Change::Pause => (control.is_paused(), "the session is paused already"),
        Change::Resume => (!control.is_paused(), "the session is not paused"),
        Change::Ban(key) => (is_banned(key), "the key is already banned"),
        Change::Unban(key) => (!is_banned(key), "the key is not banned"),
        Change::Owner(key) => (charter.owner(control) == Some(key), "that key is the owner already"),
        Change::Rollback(rollback) => {
            (control.rollback_after(rollback.asked_at).is_some(), "the session has just been rolled back")
        }
        Change::MinSites(sites) => {
            (usize::from(sites) == charter.min_sites(control), "that is the minimum already")
        }
        Change::Uplink(_) => return None,
    };
    is_redundant.then_some(reason)
}

/// Whether `by` may make this change now.
pub fn check_change(
    charter: &Charter,
    control: &ControlPage,
    by: PeerKey,
    change: Change,
) -> Result<(), &'static str> {
    let owner = charter.owner(control).ok_or("this session has no owner, so it cannot be changed")?;
    let need = |holds: bool, reason| if holds { Ok(()) } else { Err(reason) };
    need(by == owner, "only the session's owner can change it")?;
    need(control.changes().len() < MAX_CHANGES, "the limit on changes has been reached")?;
    redundancy(charter, control, change).map_or(Ok(()), Err)?;
    match change {
        Change::End(_) | Change::LearningRate(_) | Change::Rollback(_) | Change::MinSites(_)
            if charter.manifest.method.is_exact() =>
        {
            Err("an exact fit has fixed sites and rounds; create a new session")
        }
        Change::LearningRate(rate) => {
            need(takes_inner_steps(&charter.manifest), "this method has no inner learning rate")?;
            let is_possible = (1..=MOST_TIMES * Change::WHOLE_RATE).contains(&rate);
            need(is_possible, "the learning rate must be above zero, and at most 64 times the original one")
        }
        Change::Period(steps) => check_period(&charter.manifest, steps),
        Change::Ban(key) => check_revocation(charter, control, by, key).map(drop),
        Change::Owner(key) => {
            need(control.handovers.len() < MAX_HANDOVERS, "the limit on handovers has been reached")?;
            need(
                control.has_part(&key) && !control.convicted.contains(&key),
                "the new owner must be a member",
            )
        }
        Change::Rollback(rollback) => rollback.check(charter, control),
        Change::MinSites(sites) => {
            let manifest = &charter.manifest;
            need(manifest.keeps_minimum, "this session's minimum applied only to its start")?;
            need(
                (1..=manifest.required_members()).contains(&sites),
                "the minimum must be at least 1, and at most the original one",
            )?;
            need(!charter.is_masked() || usize::from(sites) >= FEWEST, "secure aggregation needs three sites")
        }
        Change::Uplink(_) => Err("a bandwidth is measured, and cannot be set"),
        Change::End(_) | Change::Pause | Change::Resume | Change::Unban(_) => Ok(()),
    }
}

fn takes_inner_steps(manifest: &Manifest) -> bool {
    !manifest.method.is_lockstep() && !manifest.method.sends_gradients()
}

fn check_period(manifest: &Manifest, steps: u32) -> Result<(), &'static str> {
    let method = &manifest.method;
    if !takes_inner_steps(manifest) || method.is_asynchronous() || method.sums_gradients() {
        return Err("the period of this method cannot be changed");
    }
    if matches!(manifest.pacing, Pacing::Proportional { .. }) {
        return Err("with proportional pacing, each member has a period of its own");
    }
    if steps < u32::from(method.fragments()) || steps <= method.tau() {
        return Err("the period must have a step for each fragment, and be longer than the method's delay");
    }
    let samples = u64::from(steps) * u64::from(manifest.training.batch);
    let is_leasable = samples * u64::from(method.leased_slots()) <= u64::from(u32::MAX);
    if u64::from(steps) > u64::from(MOST_TIMES) * u64::from(method.period()) || !is_leasable {
        return Err("the period may be at most 64 times the original one, and its samples must fit a lease");
    }
    match manifest.data.held() {
        Held::ByEach { .. } if steps < method.period() => Err(
            "with private data the period cannot be shorter than the original one, since an update from fewer rows reveals more",
        ),
        Held::ByEach { max_tokens_per_slot }
            if samples.saturating_mul(manifest.model.context().into()) > max_tokens_per_slot =>
        {
            Err("an update would have more tokens than the manifest allows")
        }
        _ => Ok(()),
    }
}

/// Whether these `requests` may enter the block after `control` together.
pub(crate) fn check_requests(
    charter: &Charter,
    control: &ControlPage,
    requests: &[Signed<ChangeRequest>],
) -> Result<(), &'static str> {
    let most = if charter.features.recovery { limits::CHANGES } else { 1 };
    let first =
        requests.first().filter(|_| requests.len() <= most).ok_or("there are no changes, or too many")?;
    // A forged request must not cost a copy of the page.
    check_request(charter, control, control.height + 1, first)?;
    let mut next = ControlPage { height: control.height + 1, ..control.clone() };
    requests.iter().try_for_each(|request| change(charter, &mut next, request))
}

/// Whether `request` may enter the block of height `at` on `control`.
fn check_request(
    charter: &Charter,
    control: &ControlPage,
    at: Height,
    request: &Signed<ChangeRequest>,
) -> Result<(), &'static str> {
    let ChangeRequest { number, height, change } = request.content;
    check_change(charter, control, request.by, change)?;
    if number as usize != control.changes().len() || !is_recent(at, height, LEAVE_AGE) {
        return Err("the change is not the next one, or is too old");
    }
    if request.holds(Domain::Change, change_scope(charter)) {
        Ok(())
    } else {
        Err("the signature is invalid")
    }
}

pub(super) fn change(
    charter: &Charter,
    control: &mut ControlPage,
    request: &Signed<ChangeRequest>,
) -> Result<(), &'static str> {
    check_request(charter, control, control.height, request)?;
    control.record(request.content.change);
    match request.content.change {
        Change::Period(_) => {
            let leases = charter.leases(control);
            control.renew_leases(leases);
        }
        Change::Ban(key) => {
            if charter.features.recovery && charter.owners(control).any(|owner| owner == key) {
                // Its invitations become void, and any member may have joined with one of them.
                let members: Vec<PeerKey> = control.members.iter().map(|member| member.key).collect();
                members.into_iter().for_each(|member| control.establish(member));
            }
            ban(control, key);
        }
        Change::Owner(key) if charter.features.recovery => control.hand_over(request, key),
        Change::Rollback(rollback) => rollback.rewind(charter, control),
        Change::Unban(key) => control.convicted.retain(|other| *other != key),
        _ => {}
    }
    Ok(())
}
