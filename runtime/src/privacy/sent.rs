//! Turns what a site sends into entries of its audit log.
//!
//! The patterns name every message, and every field of a site's statements, so that a new one does not compile until it is handled here.

use driftless_protocol::agreed::block::{Announcement, Block, HeldOut, Item, Payload, Slot, Work};
use driftless_protocol::agreed::membership::{Declaration, Noise};
use driftless_protocol::method::masking::Sealed;
use driftless_protocol::session::credit::DisplayName;
use driftless_protocol::session::event::Record;
use driftless_protocol::session::message::{Message, Validation};
use driftless_protocol::{Hash, PeerKey};

use super::log::{Announced, Declared, Logged, SentMetrics};

impl Logged {
    /// The entry for a message that the site with the key `me` is about to send, if it needs one.
    pub(crate) fn from_message(message: &Message, me: PeerKey) -> Option<Logged> {
        match message {
            Message::Validation(metrics) => Some(Logged::from_metrics(metrics, &[])),
            Message::HeldOut(signed) => Some(held_out(&signed.content)),
            Message::GetCredit(signed) => signed.as_ref().map(|signed| name(&signed.content)),
            Message::Declare(signed) => (signed.by == me).then(|| declaration(&signed.content)),
            Message::Propose { proposal: _, block } => declaration_in(block, me),
            // An announcement is logged when it is signed, by `from_record`.
            Message::Announce { announcement: _, mirrors: _, relay: _ } => None,
            // The gate logs the per-sample measurements of a slot as one update.
            Message::Samples { slot: _, step: _, bytes: _ }
            | Message::List { slot: _, step: _, listed: _, bytes: _ } => None,
            // These repeat statements that are logged already.
            Message::Block(_)
            | Message::Blocks(_)
            | Message::Snapshot(_)
            | Message::Statements(_)
            | Message::Credit(_) => None,
            // `audit` reads the creator's schema from the manifest itself.
            Message::Manifest(_) => None,
            // These do not depend on a site's data. Spot checks are made only on a shared dataset.
            Message::Vote(_)
            | Message::Join(_)
            | Message::Leave(_)
            | Message::Hello { data: _, known: _ }
            | Message::Head { height: _ }
            | Message::GetBlocks { from: _ }
            | Message::GetSnapshot { since: _ }
            | Message::GetManifest
            | Message::GetStatements
            | Message::Presence(_)
            | Message::Stand(_)
            | Message::Reset(_)
            | Message::GetPeers
            | Message::Peers(_)
            | Message::DialBack
            | Message::Show(_)
            | Message::Refused
            | Message::Revoke(_)
            | Message::Unmask(_)
            | Message::Circle(_)
            | Message::RoundKey(_)
            | Message::DropOut { slot: _ }
            | Message::Redeemed { ticket: _, guest: _ }
            | Message::Pieces { height: _, missing: _ }
            | Message::Finding(_)
            | Message::Change(_) => None,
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

    /// The entry for validation metrics, with the `named` ones of an extended message.
    pub(crate) fn from_metrics(metrics: &Validation, named: &[(String, u32)]) -> Logged {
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

fn declaration(&Declaration { height, noise, converged }: &Declaration) -> Logged {
    let (per_record, epsilon) =
        noise.map(|Noise { per_record, epsilon }| (per_record, f32::from_bits(epsilon))).unzip();
    Logged::Declaration(Declared { model_height: height, epsilon, per_record, converged })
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
            let Sealed { houses, secrets: _, parts: _ } = *sealed;
            (root, length, houses)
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
