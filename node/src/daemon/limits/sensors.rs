//! Reads the state of the machine that limits depend on.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use driftless_platform::machine::{self, Load, LoadMeter};

use super::{Limits, bytes_of};
use driftless_runtime::store::size::folder_size;

/// How often the data folder is measured. It may have thousands of files.
const DISK_EVERY: Duration = Duration::from_secs(20);

/// The state of the machine.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Readings {
    /// `None` if the system cannot tell, or if no limit asks.
    pub is_on_battery: Option<bool>,
    pub load: Load,
    /// The size of the data folder in bytes.
    pub disk: u64,
}

pub(crate) struct Sensors {
    dir: PathBuf,
    load: LoadMeter,
    /// The latest size of the folder, with its time and the limit then.
    disk: Option<(u64, Instant, Option<u64>)>,
}

impl Sensors {
    pub(crate) fn new(dir: &Path) -> Sensors {
        Sensors { dir: dir.to_owned(), load: LoadMeter::default(), disk: None }
    }

    /// This blocks. The load is that since the previous call.
    pub(crate) fn read(&mut self, limits: &Limits) -> Readings {
        let limit = bytes_of(&limits.disk);
        self.disk.take_if(|(_, at, before)| at.elapsed() >= DISK_EVERY || *before != limit);
        let (disk, ..) = *self.disk.get_or_insert_with(|| (folder_size(&self.dir), Instant::now(), limit));
        // Some firmware is slow to report the battery.
        let is_asked = limits.not_on_battery == Some(true) || limits.keep_awake != Some(false);
        let is_on_battery = is_asked.then(machine::is_on_battery).flatten();
        Readings { is_on_battery, load: self.load.measure(), disk }
    }
}
