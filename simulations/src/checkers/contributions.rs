//! Checks that every counted contribution was signed by its member, for this slot and the slot's base
//! parameters.

use driftless_protocol::agreed::block::Block;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::state::State;
use driftless_protocol::basics::identity::{Domain, Scope};

/// Checks what a block on top of `before` counts.
///
/// # Errors
/// Whose contribution is not its own, or was taken against other parameters.
pub(crate) fn observe(charter: &Charter, before: &State, block: &Block) -> Result<(), String> {
    let scope = Scope { session: charter.session, generation: block.generation };
    for arrival in block.arrivals() {
        if !arrival.update.holds(Domain::Announcement, scope) {
            return Err(format!("{} did not sign the update that arrives", arrival.update.by.short()));
        }
    }
    for closing in block.closings() {
        let base = before.base(&charter.manifest.method, closing.slot).digest();
        for counted in &closing.counted {
            let member = before.control.members.get(usize::from(counted.member));
            let key = member.ok_or("the contributor is not a member")?.key;
            let content = counted.announcement(closing.slot, base);
            if !key.verify(Domain::Announcement, scope, &content, &counted.signature) {
                return Err(format!("{} did not sign what is counted for {:?}", key.short(), closing.slot));
            }
        }
    }
    Ok(())
}
