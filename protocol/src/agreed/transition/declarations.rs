//! Validates and applies the members' declarations.

use crate::agreed::charter::Charter;
use crate::agreed::membership::{ControlPage, Convergence, Declaration};
use crate::basics::identity::{Domain, Scope, Signed};

/// Whether `statement` may enter a block on `control` whose height is `at`.
pub(crate) fn check_declaration(
    charter: &Charter,
    scope: Scope,
    control: &ControlPage,
    at: u64,
    statement: &Signed<Declaration>,
) -> Result<(), &'static str> {
    let Declaration { height, noise, convergence } = statement.content;
    let converged = convergence.is_reached();
    if matches!(convergence, Convergence::Best(best) if best > height || !charter.manifest.names_best) {
        return Err("the statement cannot name that state as the best");
    }
    if !charter.features.declarations || (converged && !charter.features.early_stopping) {
        return Err("this session takes no such declaration");
    }
    let member = control.member(&statement.by).ok_or("the key is not a member")?;
    let before = control.declaration(&statement.by);
    let earliest =
        before.map_or(member.joined, |before| before.height + 1).max(control.schedule_start().height);
    if !(earliest..at).contains(&height) {
        return Err("the statement is too old, or from a later height");
    }
    let before = before.unwrap_or_default();
    if (noise, convergence) == (before.noise, before.convergence) && !control.has_converged() {
        return Err("the statement changes nothing");
    }
    if noise.is_some_and(|noise| !(0.0..=1e6).contains(&f32::from_bits(noise.epsilon))) {
        return Err("the epsilon is out of range");
    }
    if converged && (noise.is_some() || control.has_converged()) {
        return Err("the member adds noise, or training has stopped already");
    }
    statement.holds(Domain::Declaration, scope).then_some(()).ok_or("the signature is invalid")
}

/// A member that repeats its declaration without convergence, after training has stopped, asks to train on.
pub(super) fn declare(
    charter: &Charter,
    scope: Scope,
    control: &mut ControlPage,
    statement: &Signed<Declaration>,
) -> Result<(), &'static str> {
    check_declaration(charter, scope, control, control.height, statement)?;
    let same_noise = control.declaration(&statement.by).unwrap_or_default().noise == statement.content.noise;
    control.declare(statement.by, statement.content);
    if control.has_converged() && same_noise {
        control.restart_schedule();
    }
    Ok(())
}
