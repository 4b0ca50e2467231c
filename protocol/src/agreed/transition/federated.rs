//! The state transition of a FedCompass session, whose updates arrive asynchronously.

use super::contributions::check_work;
use crate::agreed::block::{Announcement, Arrival, Merged, Payload, Slot};
use crate::agreed::charter::Charter;
use crate::agreed::coordination::{Coordination, base, seconds};
use crate::agreed::manifest::Weight;
use crate::agreed::membership::ControlPage;
use crate::agreed::plan::Federated;
use crate::basics::identity::{Domain, PeerKey, Scope, Signed};
use crate::basics::time::Span;
use crate::method::FedCompass;
use crate::method::fedcompass::{Outcome, Rules, Schedule, Weighted};

impl Federated {
    fn note(&mut self, outcome: Outcome) {
        self.dispatched.extend(outcome.dispatched);
        self.merge(outcome.aggregated);
    }

    fn merge(&mut self, weighted: Vec<Weighted>) {
        self.merged.extend(weighted.into_iter().map(|Weighted { update, rate, .. }| Merged {
            member: update.client,
            number: update.number,
            base: update.base,
            steps: update.steps,
            rate: (rate as f32).to_bits(),
            payload: update.payload,
        }));
    }

    /// Tokens are counted per round: the updates' tokens divided by the number of clients.
    fn tokens(&self, charter: &Charter, schedule: &Schedule) -> u64 {
        let active = schedule.clients.iter().filter(|client| !client.lost).count().max(1) as u64;
        let step = u64::from(charter.manifest.training.batch) * charter.tokens_per_sample();
        self.merged.iter().map(|merged| u64::from(merged.steps)).sum::<u64>() * step / active
    }
}

/// Whether the member may deliver this now.
pub(crate) fn check_update(
    charter: &Charter,
    scope: Scope,
    control: &ControlPage,
    update: &Signed<Announcement>,
) -> Result<(), &'static str> {
    let Announcement { slot, base: trained_from, payload, work } = &update.content;
    let known = control.coordination().ok_or("this session does not accept asynchronous updates")?;
    let member = control.member(&update.by).ok_or("the key is not a member")?;
    let client = known.assignment(&update.by).ok_or("no steps were assigned to the member")?;
    if *slot != (Slot { stream: 0, ordinal: client.next_update }) {
        return Err("it is not the member's next update");
    }
    if *trained_from != base(client.base) {
        return Err("the update was trained from other parameters than those assigned to the member");
    }
    if work.steps != client.steps {
        return Err("the update's number of steps differs from the number assigned");
    }
    check_work(charter, control, *slot, work, member)?;
    let Payload::Blob { length, .. } = payload else {
        return Err("the payload is inline, but this method requires a blob");
    };
    let codec =
        charter.manifest.method.codec().ok_or("the payload is inline, but this method requires a blob")?;
    if *length != codec.encoded_len(charter.lengths[0]) {
        return Err("the blob's length does not match the codec");
    }
    let signatures = &charter.cache.signatures;
    match signatures.holds(&update.by, Domain::Announcement, scope, &update.content, &update.signature) {
        true => Ok(()),
        false => Err("the signature is invalid"),
    }
}

/// An update arrives.
pub(super) fn arrive(
    charter: &Charter,
    scope: Scope,
    control: &mut ControlPage,
    arrival: &Arrival,
    federated: &mut Federated,
) -> Result<(), &'static str> {
    let Arrival { at, update } = arrival;
    pass(charter, control, *at, federated)?;
    check_update(charter, scope, control, update)?;
    let Announcement { slot, payload, work, .. } = &update.content;
    charter.pool_rows(control, update.by, work);
    federated.arrived.push((update.by, *slot, payload.clone()));
    if let Some(index) = control.index_of(&update.by) {
        control.members[index].counted = control.members[index].counted.saturating_add(1);
        control.members[index].speed = work.speed;
    }
    let weight = match charter.features.site_weight {
        Some(Weight::Rows { at_most }) => work.samples.len().min(u64::from(at_most)) as u32,
        _ => 1,
    };
    let (rules, known) = parts(charter, control)?;
    let now = known.now();
    // Speeds are steps in 1000 seconds.
    let step = if work.speed == 0 { 0.0 } else { 1000.0 / f64::from(work.speed) };
    known.schedule.describe(&update.by, weight, step);
    let outcome = known.schedule.arrive(&rules, now, update.by, payload.clone());
    federated.note(outcome);
    Ok(())
}

/// Advances the coordinator's time, which may time out groups and silent clients.
pub(super) fn pass(
    charter: &Charter,
    control: &mut ControlPage,
    at: Span,
    federated: &mut Federated,
) -> Result<(), &'static str> {
    let (rules, known) = parts(charter, control)?;
    if at < known.time {
        return Err("the coordinator's clock went backwards");
    }
    known.time = at;
    let now = seconds(at);
    while let Some((group, latest)) = parts(charter, control)?.1.schedule.due(now) {
        let outcome = parts(charter, control)?.1.schedule.time_out(&rules, latest, group);
        federated.note(outcome);
    }
    while let Some(client) = parts(charter, control)?.1.schedule.silent(&rules, now) {
        let outcome = parts(charter, control)?.1.schedule.lose(&rules, now, client);
        federated.note(outcome);
    }
    Ok(())
}

/// Stops waiting for members that left and assigns steps to those that joined. The session's last block
/// merges all remaining updates.
pub(super) fn end(charter: &Charter, control: &mut ControlPage, federated: &mut Federated) {
    let Ok((rules, known)) = parts(charter, control) else { return };
    let now = known.now();
    let clients: Vec<PeerKey> = known.schedule.clients.iter().map(|client| client.key).collect();
    for key in clients.into_iter().filter(|key| control.index_of(key).is_none()).collect::<Vec<_>>() {
        if let Ok((_, known)) = parts(charter, control) {
            let outcome = known.schedule.leave(&rules, now, key);
            federated.note(outcome);
        }
    }
    let begun = charter.has_begun(control);
    let members: Vec<PeerKey> = control.members.iter().map(|member| member.key).collect();
    if let Ok((_, known)) = parts(charter, control) {
        members.into_iter().filter(|_| begun).for_each(|key| known.schedule.join(&rules, now, key, 0));
    }
    let (before, stop_at) = (control.counted_tokens, charter.stop_at(control));
    let Ok((_, known)) = parts(charter, control) else { return };
    let is_last = |tokens: u64| stop_at.is_some_and(|stop_at| before + tokens >= stop_at);
    if is_last(federated.tokens(charter, &known.schedule)) {
        let rest = known.schedule.finish(&rules);
        federated.merge(rest);
    }
    known.schedule.give(&federated.dispatched);
    let tokens = federated.tokens(charter, &known.schedule);
    control.counted_tokens = before.saturating_add(tokens);
}

fn parts<'a>(
    charter: &Charter,
    control: &'a mut ControlPage,
) -> Result<(Rules, &'a mut Coordination), &'static str> {
    let rules = charter.manifest.method.fedcompass().map(FedCompass::rules);
    let known = control.coordination.as_mut();
    rules.zip(known).ok_or("this session does not accept asynchronous updates")
}
