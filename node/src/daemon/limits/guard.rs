//! Decides whether the limits let a session train, or be online at all. Its caller supplies the time and the readings.

use std::time::{Duration, Instant};

use chrono::NaiveDateTime;
use serde_json::{Value, json};

use super::usage::Usage;
use super::{Limits, Readings, bytes_of};
use crate::error::CommandError;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::device::cores;
use driftless_runtime::store::{Folder, Pause, StoreError};

/// The machine is busy if other programs use more cores than this in two readings in a row, ...
const BUSY_CORES: f64 = 0.5;
/// ... and for this long afterwards.
const COOL_DOWN: Duration = Duration::from_secs(60);

/// Why a session may not train.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hold {
    pub pause: Pause,
    pub what: String,
    pub advice: String,
}

/// What the limits need to know about a session.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Demand<'a> {
    pub session: &'a str,
    /// The memory that it cannot train without.
    pub memory: u64,
    pub writes_per_day: Option<u64>,
    /// Whether it has a training script that counts as another program, and so would pause itself.
    pub has_script: bool,
}

#[derive(Debug)]
pub(crate) struct Guard {
    limits: Limits,
    usage: Usage,
    now: NaiveDateTime,
    readings: Readings,
    /// Whether the latest reading was above [`BUSY_CORES`], and when two in a row last were.
    is_loaded: bool,
    busy_at: Option<Instant>,
    /// The most memory in use since the limit was set. Going offline frees it, but the session would take it again.
    peak_memory: u64,
}

impl Guard {
    pub(crate) fn open(folder: &Folder, now: NaiveDateTime) -> Result<Guard, CommandError> {
        let (limits, mut usage) = (Limits::read(folder.path())?, Usage::read(folder)?);
        usage.set_date(now.date());
        Ok(Guard {
            limits,
            usage,
            now,
            readings: Readings::default(),
            is_loaded: false,
            busy_at: None,
            peak_memory: 0,
        })
    }

    pub(crate) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(crate) fn change(&mut self, folder: &Folder, changes: &Limits) -> Result<(), CommandError> {
        self.limits = changes.store(folder)?;
        if changes.memory.is_some() {
            self.forget_memory();
        }
        Ok(())
    }

    /// Disregards the memory that was in use so far.
    pub(crate) fn forget_memory(&mut self) {
        self.peak_memory = 0;
    }

    pub(crate) fn observe(&mut self, at: Instant, readings: Readings) {
        let is_loaded = readings.load.other_cores.is_some_and(|cores| cores > BUSY_CORES);
        if is_loaded && self.is_loaded {
            self.busy_at = Some(at);
        }
        self.busy_at.take_if(|busy_at| at - *busy_at >= COOL_DOWN);
        self.peak_memory = self.peak_memory.max(readings.load.memory.unwrap_or(0));
        (self.is_loaded, self.readings) = (is_loaded, readings);
    }

    /// Sets the local time, and counts the traffic since the previous call.
    pub(crate) fn advance(&mut self, now: NaiveDateTime, traffic: u64) {
        self.now = now;
        self.usage.set_date(now.date());
        report(self.usage.add_traffic(traffic, bytes_of(&self.limits.monthly)));
    }

    pub(crate) fn count_writes(&mut self, demand: Demand<'_>, bytes: u64) {
        if let Some(limit) = demand.writes_per_day {
            report(self.usage.add_written(demand.session, bytes, limit));
        }
    }

    /// Stores the exact usage, before the process exits.
    pub(crate) fn settle(&mut self) {
        report(self.usage.settle());
    }

    /// The number of cores that the process may keep busy.
    pub(crate) fn cores(&self) -> Option<f64> {
        self.limits
            .cpu
            .map(|share| share.fraction())
            .filter(|share| *share < 1.0)
            .map(|share| share * cores() as f64)
    }

    pub(crate) fn memory(&self) -> Option<u64> {
        bytes_of(&self.limits.memory)
    }

    pub(crate) fn disk(&self) -> Option<u64> {
        bytes_of(&self.limits.disk)
    }

    pub(crate) fn may_keep_awake(&self) -> bool {
        self.limits.keep_awake != Some(false) && self.readings.is_on_battery != Some(true)
    }

    /// The traffic that is left this month.
    pub(crate) fn traffic_left(&self) -> Option<u64> {
        bytes_of(&self.limits.monthly).map(|limit| limit.saturating_sub(self.usage.traffic()))
    }

    pub(crate) fn hold(&self, demand: Demand<'_>) -> Option<Hold> {
        let hold = |pause| move |(what, advice)| Hold { pause, what, advice };
        self.exceeded(demand)
            .map(hold(Pause::Offline))
            .or_else(|| self.unwelcome(demand).map(hold(Pause::Training)))
    }

    /// The amount that is used up, and the remedy.
    fn exceeded(&self, demand: Demand<'_>) -> Option<(String, String)> {
        let reached = |used: u64, limit: Option<u64>| limit.filter(|limit| used >= *limit).map(bytes);
        let (Limits { monthly, disk, memory, .. }, needed) =
            (&self.limits, self.peak_memory.max(demand.memory));
        let (what, remedy) = if let Some(limit) = reached(self.usage.traffic(), bytes_of(monthly)) {
            (
                format!("this month's {limit} of traffic are used up"),
                "wait for the next month, or raise the limit with `driftless set --monthly SIZE`",
            )
        } else if let Some(limit) = reached(self.readings.disk, bytes_of(disk)) {
            (
                format!("the data folder has reached its limit of {limit}"),
                "remove a session, or raise the limit with `driftless set --disk SIZE`",
            )
        } else if let Some(limit) = reached(needed, bytes_of(memory)) {
            (
                format!("{} of memory are needed, but the limit is {limit}", bytes(needed)),
                "raise the limit with `driftless set --memory SIZE`",
            )
        } else {
            let limit = reached(self.usage.written(demand.session), demand.writes_per_day)?;
            (
                format!("today's {limit} of disk writes are used up"),
                "wait for midnight, or raise the limit with `driftless set --writes-per-day SIZE`",
            )
        };
        Some((what, remedy.into()))
    }

    /// Why this is not the time to train, and when it will be.
    fn unwelcome(&self, demand: Demand<'_>) -> Option<(String, String)> {
        let Limits { hours, not_on_battery, only_when_idle, .. } = &self.limits;
        if let Some((hours, start)) =
            hours.as_ref().and_then(|hours| Some((hours, hours.next_start(self.now.time())?)))
        {
            Some((
                format!("it is outside the hours {hours}"),
                format!("training resumes at {}", start.format("%H:%M")),
            ))
        } else if *not_on_battery == Some(true) && self.readings.is_on_battery == Some(true) {
            Some(("the machine is on battery".into(), "training resumes when it is plugged in".into()))
        } else if *only_when_idle == Some(true) && self.busy_at.is_some() && !demand.has_script {
            Some(("other programs are busy".into(), "training resumes a minute after they are done".into()))
        } else {
            None
        }
    }

    /// The limits, the usage, and the limits that cannot hold on this system.
    pub(crate) fn overview(&self) -> Value {
        let (limits, Readings { is_on_battery, load, disk }) = (&self.limits, self.readings);
        let unknown = [
            (
                limits.not_on_battery == Some(true) && is_on_battery.is_none(),
                "whether it is on battery",
                "--not-on-battery",
            ),
            (
                limits.only_when_idle == Some(true) && load.other_cores.is_none(),
                "how busy it is",
                "--only-when-idle",
            ),
            (bytes_of(&limits.memory).is_some() && load.memory.is_none(), "the memory in use", "--memory"),
        ];
        let unknown = unknown.into_iter().filter(|(applies, ..)| *applies);
        let warnings: Vec<String> = unknown
            .map(|(_, what, flag)| format!("this system does not report {what}, so {flag} may not hold"))
            .collect();
        let amount = |used: Option<u64>, limit| json!({ "used": used, "limit": bytes_of(limit) });
        let usage = json!({
            "monthly": amount(Some(self.usage.traffic()), &limits.monthly),
            "disk": amount(Some(disk), &limits.disk),
            "memory": amount(load.memory, &limits.memory),
            "cpu": { "used": load.own_cores / cores() as f64, "limit": limits.cpu.map(|share| share.fraction()) },
        });
        json!({ "limits": limits, "usage": usage, "warnings": warnings })
    }
}

/// A full disk is reported by the sessions, and the counts in memory still hold.
fn report(stored: Result<(), StoreError>) {
    if let Err(error) = stored {
        tracing::info!(%error, "cannot store the usage");
    }
}
