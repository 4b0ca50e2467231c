//! A site's budget, audit log and requirements while its session runs. The gate and the session's driver share them.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::Noise;
use driftless_protocol::session::ReleaseRule;
use driftless_protocol::session::contribute::worker::EngineFailure;
use driftless_protocol::session::event::Recovered;

use super::dp_sgd::{DpSgd, Growth};
use super::log::{AuditLog, Logged};
use super::{Disclosed, Disclosure, Ledger, PrivacyError, Requirements, SiteRules, Terms};
use crate::store::{SessionFolder, StoreError};

/// How long to wait before writing to a full disk again.
const RETRY: Duration = Duration::from_secs(1);

/// The privacy state of one running session. The default is that of a peer with public data and no budget.
#[derive(Debug, Default)]
pub(crate) struct Site {
    budget: Option<Terms>,
    dp_sgd: Option<DpSgd>,
    /// All that may leave.
    disclosed: Vec<Disclosed>,
    withheld: BTreeSet<Disclosure>,
    /// Why the site's own rules let it only follow this session, if they do.
    refusal: Option<String>,
    expected_keys: Option<Vec<PeerKey>>,
    records: Option<Mutex<Records>>,
}

/// The size of a site's dataset. A record is a row, or all rows of one group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DatasetSize {
    pub training_rows: u64,
    pub training_records: u64,
    /// The records that validation metrics are about.
    pub validation_records: u64,
}

impl DatasetSize {
    /// No rule applies to a count before a trainer has reported it. The records of a text stay unknown.
    const UNKNOWN: DatasetSize =
        DatasetSize { training_rows: u64::MAX, training_records: u64::MAX, validation_records: u64::MAX };
}

#[derive(Debug)]
struct Records {
    size: DatasetSize,
    ledger: Option<Ledger>,
    log: AuditLog,
    height: Height,
    /// Recipients that this process has logged, and whether as members.
    recipients: BTreeSet<(PeerKey, bool)>,
}

impl Site {
    /// Opens the files of a session that `creator` signed and that starts from `recovered`.
    pub(crate) fn open(
        folder: &SessionFolder,
        charter: &Charter,
        creator: PeerKey,
        recovered: &Recovered,
    ) -> Result<Site, PrivacyError> {
        let requirements = Requirements::read(folder)?;
        requirements.check(charter, creator)?;
        let ledger = Ledger::open(folder)?;
        let budget = ledger.as_ref().map(|ledger| ledger.book.terms);
        let dp_sgd = ledger.as_ref().and_then(Ledger::dp_sgd);
        if let Some(ledger) = &ledger {
            ledger.budget().check_for(&charter.manifest)?;
            Requirements::note_budget(folder)?;
        }
        let is_private = charter.manifest.data.is_private();
        let rules = SiteRules::of(folder)?;
        let refusal = rules.check(charter, budget).err().map(|error| error.to_string());
        let requirements = rules.tighten(requirements);
        let mut site = Site {
            budget,
            dp_sgd,
            disclosed: Disclosed::all(charter, &requirements, budget.is_some(), false),
            expected_keys: requirements.expected_keys(),
            withheld: requirements.withhold,
            refusal,
            records: None,
        };
        if is_private || budget.is_some() {
            let snapshot = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.height());
            let height = recovered.blocks.last().map_or(snapshot, |last| last.block.height);
            let log = AuditLog::open(folder, height, height == 0 && recovered.signed.is_empty())?;
            site.records = Some(Mutex::new(Records {
                size: DatasetSize::UNKNOWN,
                ledger,
                log,
                height,
                recipients: BTreeSet::new(),
            }));
        }
        Ok(site)
    }

    /// The differential privacy parameters, if the site has a budget.
    pub(crate) fn budget(&self) -> Option<Terms> {
        self.budget
    }

    /// DP-SGD as it was when the session started, with record-level privacy.
    pub(super) fn dp_sgd(&self) -> Option<DpSgd> {
        self.dp_sgd
    }

    /// Whether the site has record-level privacy.
    pub(crate) fn protects_records(&self) -> bool {
        self.dp_sgd.is_some()
    }

    /// Sets what the ten-record rule is applied to.
    pub(crate) fn set_size(&self, size: DatasetSize) {
        self.records().into_iter().for_each(|mut records| records.size = size);
    }

    /// Sets the number of records that the next validation metrics are about.
    pub(crate) fn set_validation_records(&self, count: u64) {
        self.records().into_iter().for_each(|mut records| records.size.validation_records = count);
    }

    /// Sets the number of rows, or of samples of a text, that `--require-rows` is compared with.
    pub(crate) fn set_training_rows(&self, count: u64) {
        self.records().into_iter().for_each(|mut records| records.size.training_rows = count);
    }

    fn disclosed(&self, kind: Disclosure) -> Option<&Disclosed> {
        self.disclosed.iter().find(|one| one.kind == kind)
    }

    /// Whether the terms say that this may leave.
    pub(crate) fn discloses(&self, kind: Disclosure) -> bool {
        self.disclosed(kind).is_some()
    }

    /// Whether the site's rules say that it must not.
    pub(crate) fn withholds(&self, kind: Disclosure) -> bool {
        self.withheld.contains(&kind)
    }

    /// The fewest rows from which an update may leave.
    pub(crate) fn least_rows(&self) -> u64 {
        self.disclosed(Disclosure::Updates).map_or(0, |updates| updates.least_rows)
    }

    /// The fewest rows and records that must be drawn for an update. DP-SGD draws from all records in every step.
    pub(crate) fn least_drawn(&self) -> [u64; 2] {
        let updates = self.disclosed(Disclosure::Updates).filter(|_| !self.protects_records());
        updates.map_or([0; 2], |updates| [updates.least_rows, updates.least_records])
    }

    /// Fails if no update may leave, as with too small a dataset.
    pub(super) fn check_dataset(&self) -> Result<(), EngineFailure> {
        let size = self.records().map_or(DatasetSize::UNKNOWN, |records| records.size);
        let (rows, records) = (size.training_rows, size.training_records);
        let reason = match (self.disclosed(Disclosure::Updates), &self.refusal) {
            (_, Some(refusal)) => refusal.clone(),
            (Some(Disclosed { least_records, .. }), _) if records < *least_records => format!(
                "this site trains on {records} records, and an update from fewer than {least_records} needs --privacy-budget"
            ),
            (Some(Disclosed { least_rows, .. }), _) if rows < *least_rows => {
                format!("this site trains on {rows} rows, fewer than --require-rows {least_rows}")
            }
            _ => return Ok(()),
        };
        Err(EngineFailure::Other(reason))
    }

    /// What the other members are told of the budget.
    pub(crate) fn noise(&self) -> Option<Noise> {
        self.budget.map(|terms| Noise {
            per_record: self.protects_records(),
            epsilon: (terms.budget as f32).to_bits(),
        })
    }

    /// Whether the site keeps an audit log.
    pub(crate) fn is_audited(&self) -> bool {
        self.records.is_some()
    }

    /// Whether validation metrics go to the other members.
    pub(crate) fn shares_metrics(&self) -> bool {
        let size = self.records().map(|records| records.size);
        let metrics = self.disclosed(Disclosure::Metrics).filter(|_| self.refusal.is_none());
        metrics.is_some_and(|metrics| size.is_none_or(|size| size.validation_records >= metrics.least_rows))
    }

    /// Among which members the session may release updates.
    pub(crate) fn release_rule(&self) -> ReleaseRule {
        // A budget that cannot be spent needs no saving, and the user should hear of that at once.
        let can_spend = |records: MutexGuard<'_, Records>| {
            records.ledger.as_ref().is_some_and(|ledger| ledger.refusal().is_none())
        };
        ReleaseRule::new(self.records().is_some_and(can_spend), self.expected_keys.as_deref())
    }

    /// Compares the budget with the session's state at `height`, which has `counted` updates of this key. More updates than
    /// were charged, or a `twin` that signs with this key, prove that another copy of the folder sent some.
    pub(crate) fn observe(&self, height: Height, counted: u64, twin: bool) -> Result<(), StoreError> {
        let Some(mut records) = self.records() else { return Ok(()) };
        records.height = height;
        match &mut records.ledger {
            Some(ledger) if twin || counted > ledger.released().saturating_sub(ledger.inherited()) => {
                ledger.assume_spent(counted)
            }
            _ => Ok(()),
        }
    }

    /// Logs peers that can fetch updates, each with whether it is a member.
    pub(crate) fn add_recipients(
        &self,
        peers: impl Iterator<Item = (PeerKey, bool)>,
    ) -> Result<(), StoreError> {
        let Some(mut records) = self.records() else { return Ok(()) };
        let Records { log, height, recipients, .. } = &mut *records;
        for (key, member) in peers {
            if !recipients.contains(&(key, member)) {
                log.append(*height, Logged::Recipient { key, member })?;
                recipients.insert((key, member));
            }
        }
        Ok(())
    }

    /// Charges one update to the budget.
    pub(super) fn charge(&self) -> Result<(), EngineFailure> {
        self.records().and_then(|mut records| records.ledger.as_mut().map(Ledger::charge)).unwrap_or(Ok(()))
    }

    /// Charges up to `wanted` steps of DP-SGD, and returns how many.
    pub(super) fn charge_steps(&self, wanted: usize, growth: Option<Growth>) -> Result<usize, EngineFailure> {
        self.records()
            .and_then(|mut records| records.ledger.as_mut().map(|ledger| ledger.charge_steps(wanted, growth)))
            .unwrap_or(Ok(0))
    }

    /// Makes all charges durable, and waits for space on a full disk for as long as that `is_wanted`.
    pub(super) fn save_charges(&self, is_wanted: impl Fn() -> bool) -> Result<(), EngineFailure> {
        let save =
            || self.records().and_then(|mut records| records.ledger.as_mut().map(Ledger::save_charges));
        write_patiently("the privacy budget", || save().unwrap_or(Ok(())), is_wanted)
            .map_err(|error| EngineFailure::Other(format!("the privacy budget cannot be saved: {error}")))
    }

    /// Appends to the audit log, durably. What cannot be logged is not sent, and that includes all that the terms do not name.
    pub(crate) fn log(&self, what: Logged) -> Result<(), StoreError> {
        let Some(mut records) = self.records() else { return Ok(()) };
        if let Some(kind) = what.disclosures().into_iter().find(|kind| !self.discloses(*kind)) {
            let reason = format!("the terms let no {} leave this site", kind.name());
            return Err(StoreError::io(super::log::FILE.as_ref(), std::io::Error::other(reason)));
        }
        let height = records.height;
        records.log.append(height, what)
    }

    /// Appends to the audit log, and waits for space on a full disk for as long as the entry `is_wanted`.
    pub(crate) fn log_patiently(
        &self,
        entry: &Logged,
        is_wanted: impl Fn() -> bool,
    ) -> Result<(), StoreError> {
        write_patiently("the audit log", || self.log(entry.clone()), is_wanted)
    }

    fn records(&self) -> Option<MutexGuard<'_, Records>> {
        self.records.as_ref().map(|records| records.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Repeats a write for as long as the disk is full and the write `is_wanted`.
fn write_patiently(
    what: &str,
    write: impl Fn() -> Result<(), StoreError>,
    is_wanted: impl Fn() -> bool,
) -> Result<(), StoreError> {
    let mut warned = false;
    loop {
        match write() {
            Err(error @ StoreError::Full { .. }) if is_wanted() => {
                if !std::mem::replace(&mut warned, true) {
                    tracing::warn!("nothing is sent until {what} can be written: {error}");
                }
                std::thread::sleep(RETRY);
            }
            result => return result,
        }
    }
}
