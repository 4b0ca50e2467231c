//! The limits of the whole machine, which `driftless set` stores in `limits.toml`.
//!
//! `values` parses them, `sensors` reads the machine's state, `usage` counts traffic and disk writes, and `guard` decides from
//! all three whether a session may train.

mod guard;
mod sensors;
#[cfg(test)]
mod tests;
mod usage;
mod values;

use std::path::Path;

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::daemon::saved;
use crate::daemon::settings::{ConfigError, Settings, read_toml};
use crate::error::CommandError;
use driftless_network::bandwidth::Rate;
use driftless_runtime::engine::device::Share;
use driftless_runtime::store::Folder;
use values::{Hours, Name, Size, Typed};

pub(crate) use guard::{Demand, Guard, Hold};
pub(crate) use sensors::{Readings, Sensors};

const FILE: &str = "limits.toml";

// No doc comment, because clap would make it the command's description.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct Limits {
    /// Upload bandwidth per session, such as 2Mbit, or unlimited.
    #[arg(long, value_name = "RATE")]
    pub up: Option<Typed<Rate>>,
    /// Download bandwidth per session, such as 20Mbit, or unlimited.
    #[arg(long, value_name = "RATE")]
    pub down: Option<Typed<Rate>>,
    /// The hours in which to train, in local time: 22-7, 18:30-23, or always.
    #[arg(long, value_name = "FROM-TO")]
    pub hours: Option<Hours>,
    /// Pause training while the machine runs on its battery.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub not_on_battery: Option<bool>,
    /// Pause training while other programs use more than half a CPU core, and for a minute afterwards.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub only_when_idle: Option<bool>,
    /// Keep the machine from going to sleep when idle, while it trains on mains power [default: true].
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub keep_awake: Option<bool>,
    /// Let a GPU use its matrix units, from the next start on. Without them it computes in float32 [default: true].
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pub cooperative_matrices: Option<bool>,
    /// The share of all CPU cores to use on average, such as 50%.
    #[arg(long, value_name = "SHARE")]
    pub cpu: Option<Share>,
    /// Fit training into this much memory, such as 8GB, or unlimited. Above it, the node goes offline.
    #[arg(long, value_name = "BYTES")]
    pub memory: Option<Size>,
    /// Go offline when the data folder is larger than this, such as 20GB, or unlimited.
    #[arg(long, value_name = "BYTES")]
    pub disk: Option<Size>,
    /// Go offline for the rest of the calendar month after this much traffic in both directions, such as 100GB, or unlimited.
    #[arg(long, value_name = "BYTES")]
    pub monthly: Option<Size>,
    /// Take a session offline until midnight after it has written this much to disk, such as 10GB, or unlimited.
    #[arg(long, value_name = "BYTES")]
    pub writes_per_day: Option<Size>,
    /// The name that other members see beside your key, of up to 32 characters. "" removes it.
    #[arg(long)]
    pub name: Option<Name>,
}

/// The bytes of a limit that is set and not `unlimited`.
pub(crate) fn bytes_of(limit: &Option<Size>) -> Option<u64> {
    limit.as_ref().and_then(Size::value)
}

/// The memory limit of the data folder `dir`. A node reports damaged limits when it starts.
pub(crate) fn memory_limit(dir: &Path) -> Option<u64> {
    bytes_of(&Limits::read(dir).ok()?.memory)
}

impl Limits {
    /// The limits of a data folder. There are none if it has no such file.
    pub(crate) fn read(dir: &Path) -> Result<Limits, ConfigError> {
        read_toml(&dir.join(FILE), |text| toml::from_str(text))
    }

    /// Stores these changes, and returns all limits. They replace what the sessions had stored for the same settings.
    pub(crate) fn store(&self, folder: &Folder) -> Result<Limits, CommandError> {
        let all = self.clone().or(Limits::read(folder.path())?);
        let text = toml::to_string(&all).map_err(|error| CommandError::Failed(error.to_string()))?;
        folder.put(FILE, text.as_bytes())?;
        for session in folder.sessions()? {
            // Damaged options are reported when their session is opened.
            let Ok(mut stored) = saved::settings(&session) else { continue };
            if self.remove_from(&mut stored) {
                saved::keep(&session, &stored, None)?;
            }
        }
        Ok(all)
    }

    /// Removes the settings that these limits replace. Returns whether there were any.
    pub(crate) fn remove_from(&self, settings: &mut Settings) -> bool {
        let up = settings.up.take_if(|_| self.up.is_some());
        let down = settings.down.take_if(|_| self.down.is_some());
        let writes = settings.writes_per_day.take_if(|_| self.writes_per_day.is_some());
        up.is_some() || down.is_some() || writes.is_some()
    }

    /// The limits that are defaults for each session's settings.
    pub(crate) fn settings(&self) -> Settings {
        Settings {
            up: self.up.as_ref().map(Typed::value),
            down: self.down.as_ref().map(Typed::value),
            writes_per_day: bytes_of(&self.writes_per_day),
            ..Settings::default()
        }
    }

    fn or(self, other: Limits) -> Limits {
        Limits {
            up: self.up.or(other.up),
            down: self.down.or(other.down),
            hours: self.hours.or(other.hours),
            not_on_battery: self.not_on_battery.or(other.not_on_battery),
            only_when_idle: self.only_when_idle.or(other.only_when_idle),
            keep_awake: self.keep_awake.or(other.keep_awake),
            cooperative_matrices: self.cooperative_matrices.or(other.cooperative_matrices),
            cpu: self.cpu.or(other.cpu),
            memory: self.memory.or(other.memory),
            disk: self.disk.or(other.disk),
            monthly: self.monthly.or(other.monthly),
            writes_per_day: self.writes_per_day.or(other.writes_per_day),
            name: self.name.or(other.name),
        }
    }
}
