//! Emits the events and warnings with which a block is reported to the user.

use crate::agreed::block::{Block, Change, Evidence, Finding, Item, Payload, Slot};
use crate::session::context::Context;
use crate::session::event::Event;

pub(in crate::session) fn report(cx: &mut Context, block: &Block, was_member: bool) {
    let mut closed: Vec<_> = block.closings().map(|closing| (closing.slot, closing.counted.len())).collect();
    if let Some(known) = cx.state.control.coordination().filter(|_| !block.merged().is_empty()) {
        // With FedCompass, an aggregation is reported as a slot.
        let ordinal = u32::try_from(known.schedule.version - 1).unwrap_or(u32::MAX);
        closed.push((Slot { stream: 0, ordinal }, block.merged().len()));
    }
    let counted_bytes = counted_bytes(block);
    cx.event(Event::Block {
        height: block.height,
        digest: block.digest,
        closed,
        tokens: cx.state.control.counted_tokens,
        counted_bytes,
        last: cx.is_complete(),
    });
    for item in &block.items {
        if let Item::Convict(Evidence::FailedChecks(findings)) = item
            && let Some(Finding { member, defect: Some(defect), .. }) =
                findings.last().map(|finding| &finding.content)
        {
            let who = if *member == cx.me { "this peer".into() } else { member.short() };
            cx.warn(format!(
                "{who} was banned at height {} after {} failed spot checks: {defect}",
                block.height,
                findings.len()
            ));
        }
        if let Item::Convict(Evidence::Revoked(statement)) = item {
            cx.event(Event::Revoked { key: statement.content.key, height: block.height });
        }
    }
    for change in block.changes() {
        cx.event(match change {
            Change::Ban(key) => Event::Revoked { key, height: block.height },
            change => Event::Changed { height: block.height, change },
        });
    }
    match (was_member, cx.is_member()) {
        (false, true) => {
            cx.event(Event::Joined { height: block.height });
            warn_if_late(cx);
        }
        (true, false) => cx.event(Event::Removed { height: block.height }),
        _ => {}
    }
}

/// A peer that joins after the learning rate has decayed has little effect.
fn warn_if_late(cx: &mut Context) {
    let training = &cx.charter.manifest.training;
    if cx.state.control.scheduled_tokens() < cx.charter.schedule_tokens(&cx.state.control) {
        return;
    }
    let left = match (100.0 * training.final_share).round() {
        0.0 => "nothing".to_owned(),
        percent => format!("{percent}%"),
    };
    cx.warn(format!(
        "the session's learning rate has fully decayed: {left} is left of its peak value, so further \
             training has little effect. Use `driftless new --from` to create a session that resumes from \
             this one with a new learning rate schedule"
    ));
}

/// Bytes of all contributions that a block counts.
pub(super) fn counted_bytes(block: &Block) -> u64 {
    block.counted().map(Payload::bytes).fold(0, u64::saturating_add)
}
