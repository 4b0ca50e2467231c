//! Exchanges validation metrics between sites. They are only reported and do not affect any decision.

use std::collections::BTreeMap;

use crate::agreed::block::{Height, HeldOut};
use crate::agreed::membership::MAX_MEMBERS;
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Domain, PeerKey, Signed};
use crate::session::context::Context;
use crate::session::event::Event;
use crate::session::message::Message;

/// This peer's sharing of validation metrics, and those it has received.
#[derive(Debug, Default)]
pub(in crate::session) struct Metrics {
    /// Whether this site shares its validation metrics.
    tells: bool,
    /// The height of each member's last report.
    heard: BTreeMap<PeerKey, Height>,
}

impl Metrics {
    pub(crate) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "sites that reported validation metrics", self.heard.len(), MAX_MEMBERS);
    }

    /// Enables sharing, if sites have their own rows.
    pub(crate) fn share_metrics(&mut self, cx: &Context) {
        self.tells = cx.charter.manifest.data.is_private() && cx.charter.counts_rounds();
    }

    pub(crate) fn report_held_out(&self, cx: &mut Context, loss: f64, accuracy: Option<f64>) {
        if !self.tells || !cx.is_member() {
            return;
        }
        let height = cx.height();
        cx.event(Event::HeldOut { member: cx.me, height, loss, accuracy });
        let metrics = HeldOut { height, loss: loss.to_bits(), accuracy: accuracy.map(f64::to_bits) };
        let word = cx.signer.seal(Domain::HeldOut, cx.scope(), metrics);
        let members = cx.connected.iter().filter(|key| cx.state.control.index_of(key).is_some());
        let members = members.copied().collect();
        cx.send(members, Message::HeldOut(word));
    }

    pub(crate) fn received(&mut self, cx: &mut Context, word: &Signed<HeldOut>) {
        let HeldOut { height, loss, accuracy } = word.content;
        let (loss, accuracy) = (f64::from_bits(loss), accuracy.map(f64::from_bits));
        let possible = loss.is_finite() && accuracy.is_none_or(|share| (0.0..=1.0).contains(&share));
        let member = cx.state.control.index_of(&word.by).is_some();
        if possible && member && cx.charter.counts_rounds() && word.holds(Domain::HeldOut, cx.scope()) {
            if self.heard.len() < MAX_MEMBERS || self.heard.contains_key(&word.by) {
                self.heard.insert(word.by, height);
            }
            cx.event(Event::HeldOut { member: word.by, height, loss, accuracy });
        }
    }

    /// Whether all reachable members have reported metrics for the current model, if metrics are shared.
    pub(crate) fn has_heard_metrics(&self, cx: &Context) -> bool {
        let told = |key: &PeerKey| self.heard.get(key).is_some_and(|height| *height >= cx.height());
        let members = cx.connected.iter().filter(|key| cx.state.control.index_of(key).is_some());
        !self.tells || members.into_iter().all(told)
    }
}
