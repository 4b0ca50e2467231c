//! Validates and applies the members' statements about their upload bandwidth.

use super::change_scope;
use super::statements::{JOIN_AGE, is_recent};
use crate::agreed::block::{ChangeRequest, Height};
use crate::agreed::charter::Charter;
use crate::agreed::membership::ControlPage;
use crate::basics::identity::{Domain, Signed};

/// The bandwidth that `statement` declares, if it may enter the block of height `at` on `control`.
pub(crate) fn check_uplink(
    charter: &Charter,
    control: &ControlPage,
    at: Height,
    statement: &Signed<ChangeRequest>,
) -> Result<u64, &'static str> {
    let rate = statement.content.uplink().filter(|_| charter.manifest.fast_voters);
    let rate = rate.filter(|rate| *rate > 0).ok_or("this session takes no such statement")?;
    let member = control.member(&statement.by).ok_or("the key is not a member")?;
    let ChangeRequest { number, height, .. } = statement.content;
    let earliest = control.uplink_changed(&statement.by).unwrap_or(member.joined);
    if number != 0 || height < earliest || !is_recent(at, height, JOIN_AGE) {
        return Err("the statement is too old");
    }
    statement.holds(Domain::Change, change_scope(charter)).then_some(rate).ok_or("the signature is invalid")
}

pub(super) fn declare(
    charter: &Charter,
    control: &mut ControlPage,
    statement: &Signed<ChangeRequest>,
) -> Result<(), &'static str> {
    let rate = check_uplink(charter, control, control.height, statement)?;
    control.set_uplink(statement.by, rate);
    Ok(())
}
