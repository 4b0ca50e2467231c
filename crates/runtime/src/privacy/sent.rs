//! Turns what a site sends into entries of its audit log.
//!
//! The patterns name every field of a site's statements, so that a new one does not compile until it is handled here.

use driftless_protocol::agreed::block::{Announcement, Block, HeldOut, Item, Payload, Slot, Work};
use driftless_protocol::agreed::membership::{Convergence, Declaration, Noise};
use driftless_protocol::method::masking::Sealed;
use driftless_protocol::session::credit::DisplayName;
use driftless_protocol::session::event::Record;
use driftless_protocol::session::message::{Disclosure, Message, Validation};
use driftless_protocol::{Hash, PeerKey};

use super::log::{Announced, Declared, Logged, SentMetrics};

impl Logged {
    /// The entry for a message that the site with the key `me` is about to send, if it needs one.
    pub(crate) fn from_message(message: &Message, me: PeerKey) -> Option<Logged> {
        match message.disclosure()? {
            Disclosure::Validation(metrics, named) => Some(Logged::from_metrics(metrics, named)),
            Disclosure::HeldOut(metrics) => Some(held_out(metrics)),
            Disclosure::Name(display_name) => Some(name(display_name)),
            Disclosure::Declaration(signed) => (signed.by == me).then(|| declaration(&signed.content)),
            Disclosure::Block(block) => declaration_in(block, me),
        }
    }

    /// The entry for a record that is about to be stored, if it needs one. A sole voter's statements leave only inside its blocks.
    pub(crate) fn from_record(record: &Record, me: PeerKey) -> Option<Logged> {
        match record {
            Record::Signed(signed) => Some(announcement(&signed.content)),
            Record::Block(certified) => declaration_in(&certified.block, me),
            _ => None,
        }
    }

    /// The entry for validation metrics, with those that a script has `named`.
    fn from_metrics(metrics: &Validation, named: &[(String, u32)]) -> Logged {
        let Validation { height, rows, loss, accuracy, balanced_accuracy, auc } = *metrics;
        let [loss, accuracy, balanced_accuracy, auc] = [Some(loss), accuracy, balanced_accuracy, auc]
            .map(|bits| bits.map(|bits| f32::from_bits(bits).into()));
        Logged::Metrics(SentMetrics {
            model_height: Some(height),
            rows: Some(rows),
            loss,
            accuracy,
            balanced_accuracy,
            auc,
            named: named.iter().map(|(name, bits)| (name.clone(), f32::from_bits(*bits))).collect(),
        })
    }
}

fn held_out(&HeldOut { height, loss, accuracy }: &HeldOut) -> Logged {
    let [loss, accuracy] = [Some(loss), accuracy].map(|bits| bits.map(f64::from_bits));
    Logged::Metrics(SentMetrics { model_height: Some(height), loss, accuracy, ..SentMetrics::default() })
}

fn name(DisplayName { serial, text }: &DisplayName) -> Logged {
    Logged::Name { text: text.clone(), serial: Some(*serial) }
}

fn declaration(&Declaration { height, noise, convergence }: &Declaration) -> Logged {
    let converged = convergence.is_reached();
    let best = if let Convergence::Best(best) = convergence { Some(best) } else { None };
    let (per_record, epsilon) =
        noise.map(|Noise { per_record, epsilon }| (per_record, f32::from_bits(epsilon))).unzip();
    Logged::Declaration(Declared { model_height: height, epsilon, per_record, converged, best })
}

fn declaration_in(block: &Block, me: PeerKey) -> Option<Logged> {
    block.items.iter().find_map(|item| match item {
        Item::Declare(signed) if signed.by == me => Some(declaration(&signed.content)),
        _ => None,
    })
}

fn announcement(announcement: &Announcement) -> Logged {
    let Announcement { slot: Slot { stream, ordinal }, base, payload, work } = announcement.clone();
    let Work { steps, tokens, samples, speed } = work;
    let (root, bytes, shares_for) = match payload {
        Payload::Blob { root, length } => (root, length, Vec::new()),
        Payload::Inline(bytes) => (Hash::of(&bytes), bytes.len() as u64, Vec::new()),
        Payload::Masked { root, length, sealed } => {
            // The hashes and the shares are those of random seeds.
            let Sealed { sites, secrets: _, parts: _ } = *sealed;
            (root, length, sites)
        }
    };
    let samples = samples.len();
    Logged::Announcement(Announced {
        stream,
        ordinal,
        base,
        root,
        bytes,
        shares_for,
        steps,
        tokens,
        samples,
        speed,
    })
}
