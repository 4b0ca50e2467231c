//! Joins a site's audit log with its chain: the log says what left, and the chain says what was counted.

use std::collections::{BTreeMap, BTreeSet};

use driftless_protocol::agreed::block::{Height, Payload, Slot};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::coordination::seconds;
use driftless_protocol::{Hash, PeerKey};
use serde::Serialize;

use crate::error::CommandError;
use driftless_runtime::offline::verify::{Followed, follow};
use driftless_runtime::privacy::log::{Announced, Declared, Entry, Logbook, Logged, SentMetrics};
use driftless_runtime::privacy::{Disclosure, Ledger};
use driftless_runtime::store::SessionFolder;

/// An update that may have left.
#[derive(Debug, Default, Serialize)]
#[serde(tag = "event", rename = "update")]
pub(super) struct Update {
    /// The block that counts it, or else this site's height when it was made.
    pub height: Height,
    /// The block in this folder that counts it.
    pub block: Option<Hash>,
    pub stream: u16,
    /// Its slot, or with FedCompass its number among this site's updates.
    #[serde(rename = "update")]
    pub ordinal: u32,
    pub steps: Option<u32>,
    pub bytes: u64,
    /// The hash of the blob as it was sent, or nothing if that is unknown.
    pub root: String,
    /// Seconds since the session began, where a coordinator keeps its time.
    pub seconds: Option<f64>,
    /// When it was logged, in seconds since 1970.
    pub time: Option<u64>,
    /// Who could fetch it then.
    pub to: BTreeSet<PeerKey>,
    /// What the site stated with it, if the log has that.
    pub announced: Option<Announced>,
}

/// A statement that went to the other members.
#[derive(Debug, Serialize)]
pub(super) struct Sent<T> {
    pub height: Height,
    pub time: u64,
    #[serde(flatten)]
    pub content: T,
}

/// Something that the record cannot show.
#[derive(Debug, Serialize)]
pub(super) struct Gap {
    pub kind: &'static str,
    pub text: String,
}

/// Everything that is known to have left a site.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// The number of logged messages with each kind of information.
    pub disclosures: BTreeMap<Disclosure, u64>,
    pub updates: Vec<Update>,
    pub metrics: Vec<Sent<SentMetrics>>,
    pub declarations: Vec<Sent<Declared>>,
    /// The display names that it has had.
    pub names: BTreeSet<String>,
    /// Peers that were members or voters.
    pub members: BTreeSet<PeerKey>,
    /// Peers that were invited and never became members.
    pub followers: BTreeSet<PeerKey>,
    pub gaps: Vec<Gap>,
}

impl Record {
    /// Reads what `key` sent from a session's folder.
    pub(super) fn read(
        folder: &SessionFolder,
        charter: &Charter,
        key: PeerKey,
        ledger: Option<&Ledger>,
    ) -> Result<Record, CommandError> {
        let mut record = Record::default();
        record.read_chain(folder, charter, key)?;
        // The log is read last, so that a running node cannot get an update into the chain that the log lacks.
        match Logbook::read(folder)? {
            Some(log) => record.add_log(&log, charter.is_masked()),
            None => record
                .gap("no_log", "this folder has no audit log, so only counted updates are listed".into()),
        }
        record.updates.sort_by_key(|update| (update.height, update.time));
        let charged = ledger.map_or(0, |ledger| ledger.released().saturating_sub(ledger.inherited()));
        if let unlisted @ 1.. = charged.saturating_sub(record.updates.len() as u64) {
            record.gap(
                "charged",
                format!("{unlisted} more updates were charged to the privacy budget than are listed"),
            );
        }
        if !charter.is_closed() {
            record.gap(
                "open",
                "the session is not closed, so peers that only fetched from it are unknown".into(),
            );
        } else if record.members.len() > 1 || !record.updates.is_empty() {
            let text =
                "a follower is unknown if the member that admitted it has not reported it to this site";
            record.gap("other_followers", text.into());
        }
        Ok(record)
    }

    fn gap(&mut self, kind: &'static str, text: String) {
        self.gaps.push(Gap { kind, text });
    }

    fn read_chain(
        &mut self,
        folder: &SessionFolder,
        charter: &Charter,
        key: PeerKey,
    ) -> Result<(), CommandError> {
        let (mut problems, mut unknown) = (Vec::new(), Vec::<(Height, Height)>::new());
        let mut next = 1;
        follow(folder, charter, &mut problems, &mut |followed| {
            let height = followed.read.block.block.height;
            match (&followed.before, unknown.last_mut()) {
                (Some(before), _) => {
                    self.members
                        .extend(before.members.iter().map(|member| member.key).filter(|one| *one != key));
                    self.updates.extend(counted(followed, key));
                }
                (None, Some((_, last))) if *last + 1 == next => *last = height,
                (None, _) => unknown.push((next, height)),
            }
            next = height + 1;
        })?;
        for (first, last) in unknown {
            self.gap(
                "blocks",
                format!("this site has skipped or deleted blocks {first} to {last}, and does not know what they counted"),
            );
        }
        if !problems.is_empty() {
            self.gap("damaged_chain", "the chain is damaged; `driftless verify` says where".into());
        }
        Ok(())
    }

    fn add_log(&mut self, log: &Logbook, is_masked: bool) {
        // The log has an update's hash from before masking, so masked updates are matched by their slot alone.
        let name = |update: &Update| {
            (update.stream, update.ordinal, if is_masked { String::new() } else { update.root.clone() })
        };
        let mut in_chain: BTreeMap<_, usize> = self.updates.iter().map(name).zip(0..).collect();
        let mut recipients = BTreeSet::new();
        // The latest update of each slot, which is the one that an announcement is about.
        let mut latest: BTreeMap<_, usize> =
            self.updates.iter().map(|update| (update.stream, update.ordinal)).zip(0..).collect();
        for Entry { time, height, what } in log.entries.iter().cloned() {
            what.disclosures().into_iter().for_each(|kind| *self.disclosures.entry(kind).or_default() += 1);
            match what {
                Logged::Begun { .. } => {}
                Logged::Name { text, .. } => self.names.extend((!text.is_empty()).then_some(text)),
                Logged::Metrics(content) => self.metrics.push(Sent { height, time, content }),
                // A declaration is sent again until a block has it.
                Logged::Declaration(content)
                    if self.declarations.iter().any(|known| known.content == content) => {}
                Logged::Declaration(content) => self.declarations.push(Sent { height, time, content }),
                Logged::Announcement(announced) => {
                    let Announced { stream, ordinal, bytes, .. } = announced;
                    let at = *latest.entry((stream, ordinal)).or_insert_with(|| {
                        self.add_update(Update { height, stream, ordinal, bytes, ..Update::default() })
                    });
                    self.updates[at].announced = Some(announced);
                }
                Logged::Recipient { key, member } => {
                    recipients.insert(key);
                    self.members.extend(member.then_some(key));
                }
                Logged::Update { stream, ordinal, bytes, hash, .. } => {
                    let root = hash.filter(|_| !is_masked).map(|hash| hash.to_string()).unwrap_or_default();
                    let at = in_chain.remove(&(stream, ordinal, root.clone())).unwrap_or_else(|| {
                        self.add_update(Update { height, stream, ordinal, bytes, root, ..Update::default() })
                    });
                    latest.insert((stream, ordinal), at);
                    self.updates[at].time = Some(time);
                    self.updates[at].to.extend(&recipients);
                }
            }
        }
        self.followers = &log.followers() - &self.members;
        self.add_gaps_of(log, in_chain.into_values());
    }

    /// Adds an update that no block counts, and returns its index.
    fn add_update(&mut self, update: Update) -> usize {
        self.updates.push(update);
        self.updates.len() - 1
    }

    /// Notes what a log cannot show. `unlogged` has the indices of the counted updates that it lacks.
    fn add_gaps_of(&mut self, log: &Logbook, unlogged: impl Iterator<Item = usize>) {
        if self.metrics.iter().any(|sent| sent.content.model_height.is_none()) {
            let text = "an earlier release logged only the loss and the accuracy of some metrics, and may also have sent their \
                        number of rows, balanced accuracy and AUC";
            self.gap("partial_metrics", text.into());
        }
        let begun = log.entries.first().map_or(0, |entry| entry.height);
        if !log.is_complete() {
            self.gap(
                "before_log",
                format!(
                    "the audit log begins at height {begun}; up to there only counted updates are listed"
                ),
            );
        }
        if log.damaged > 0 {
            self.gap("damaged_log", format!("{} lines of the audit log cannot be read", log.damaged));
        }
        let unlogged = unlogged.filter(|at| self.updates[*at].height > begun).count();
        if unlogged > 0 {
            let text = format!(
                "{unlogged} counted updates are not in the audit log: a copy of this folder or an earlier release sent them, \
                 and may have sent more"
            );
            self.gap("unlogged", text);
        }
    }
}

/// The updates of `key` that a block counts.
fn counted(followed: &Followed, key: PeerKey) -> Vec<Update> {
    let block = &followed.read.block.block;
    let Some(before) = &followed.before else { return Vec::new() };
    let update = |slot: Slot, payload: &Payload, steps, seconds| Update {
        height: block.height,
        block: Some(block.hash()),
        stream: slot.stream,
        ordinal: slot.ordinal,
        steps: Some(steps),
        bytes: payload.bytes(),
        root: payload.blob().map(|(root, _)| root.to_string()).unwrap_or_default(),
        seconds,
        time: None,
        announced: None,
        to: before.members.iter().map(|member| member.key).filter(|one| *one != key).collect(),
    };
    let arrived = block.arrivals().filter(|arrival| arrival.update.by == key).map(|arrival| {
        let content = &arrival.update.content;
        update(content.slot, &content.payload, content.work.steps, Some(seconds(arrival.at)))
    });
    let own = before.index_of(&key);
    let closed = block.closings().flat_map(|closing| closing.counted.iter().map(|one| (closing.slot, one)));
    let closed = closed.filter(|(_, one)| Some(usize::from(one.member)) == own);
    arrived.chain(closed.map(|(slot, one)| update(slot, &one.payload, one.work.steps, None))).collect()
}
