//! The sites of a private session whose data the model may not know.

use std::collections::BTreeSet;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::session::credit::{Credit, Total};
use serde::Serialize;

/// A site that is missing from the latest round, or from more than half of all.
#[derive(Debug, Serialize)]
pub struct LeftOut {
    key: PeerKey,
    name: Option<String>,
    /// The rounds that counted it.
    counted: u64,
    rounds: u64,
    in_latest: bool,
}

impl LeftOut {
    /// All of them, among past and present members. With FedCompass, sites deliver at their own pace, so only absent ones are listed.
    pub fn all(charter: &Charter, control: &ControlPage, credit: &Credit) -> Vec<LeftOut> {
        let manifest = &charter.manifest;
        let rounds = control.coordination().map_or(control.closed[0].into(), |known| known.schedule.version);
        if !manifest.data.is_private() || rounds == 0 {
            return Vec::new();
        }
        let all_take_part =
            !manifest.method.is_asynchronous() && control.members.len() <= manifest.max_contributors.into();
        // Tokens without an update were inherited from a parent session.
        let known = credit.totals.iter().filter(|(_, total)| total.updates > 0 || total.tokens == 0);
        let keys: BTreeSet<&PeerKey> =
            known.map(|(key, _)| key).chain(control.members.iter().map(|member| &member.key)).collect();
        let left_out = |key: &PeerKey| {
            let (total, member) = (credit.totals.get(key), control.member(key));
            // A peer that began from a snapshot may not have the totals yet.
            let counted =
                total.map_or(0, |total| total.updates).max(member.map_or(0, |member| member.counted.into()));
            let in_latest = member
                .is_some_and(|member| member.counted > 0 && member.missed.iter().all(|missed| *missed == 0));
            let name = total.and_then(Total::name).map(str::to_owned);
            (!in_latest || all_take_part && 2 * counted < rounds).then_some(LeftOut {
                key: *key,
                name,
                counted,
                rounds,
                in_latest,
            })
        };
        keys.into_iter().filter_map(left_out).collect()
    }

    /// A sentence that names these sites, if there are any.
    pub fn warning(sites: &[LeftOut]) -> Option<String> {
        let one = |LeftOut { key, name, counted, rounds, in_latest }: &LeftOut| {
            let name = name.as_ref().map_or(String::new(), |name| format!(" ({name})"));
            let latest = if *in_latest || *counted == 0 { "" } else { ", but not in the latest" };
            format!("site {}{name} was counted in {counted} of {rounds} rounds{latest}", key.short())
        };
        let each: Vec<String> = sites.iter().map(one).collect();
        (!each.is_empty())
            .then(|| format!("the model may not know the data of every site: {}", each.join("; ")))
    }
}
