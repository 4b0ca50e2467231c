//! The machine's memory, disk, CPUs and battery.

use std::io;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

/// The bytes that this user may still write on the file system of `path`.
pub fn free_disk(path: &Path) -> io::Result<u64> {
    fs4::available_space(path)
}

/// The installed memory in bytes.
pub fn total_memory() -> Option<u64> {
    memory().map(|system| system.total_memory()).filter(|bytes| *bytes > 0)
}

/// The bytes of memory that a program could get without swapping.
pub fn free_memory() -> Option<u64> {
    memory().map(|system| system.available_memory()).filter(|bytes| *bytes > 0)
}

fn memory() -> Option<System> {
    let mut system = System::new().ok()?;
    system.refresh_memory();
    Some(system)
}

/// Another process, whose CPU time and memory count as this one's until this is dropped.
#[derive(Debug)]
pub struct Companion(Pid);

/// Each companion, with the milliseconds of CPU time that it had used before it became one.
static COMPANIONS: Mutex<Vec<(Pid, u64)>> = Mutex::new(Vec::new());

fn companions() -> MutexGuard<'static, Vec<(Pid, u64)>> {
    COMPANIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A process's CPU time in milliseconds, and its resident memory in bytes.
fn usage(pid: Pid) -> Option<(u64, u64)> {
    let (mut system, wanted) =
        (System::new().ok()?, ProcessRefreshKind::nothing().without_tasks().with_cpu().with_memory());
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, wanted);
    system.process(pid).map(|process| (process.accumulated_cpu_time(), process.memory()))
}

/// Calls `each` for the process with this ID and for all that descend from it.
fn for_family(pid: u32, mut each: impl FnMut(&Process)) -> Option<()> {
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(
        ProcessesToUpdate::All,
        false,
        ProcessRefreshKind::nothing().without_tasks().with_cpu(),
    );
    let mut waiting = vec![system.process(Pid::from_u32(pid))?];
    let mut others: Vec<&Process> =
        system.processes().values().filter(|other| other.pid().as_u32() != pid).collect();
    while let Some(parent) = waiting.pop() {
        each(parent);
        // Windows keeps the ID of a parent that has ended, and may give that ID to a new process.
        let is_child = |other: &mut &Process| {
            other.parent() == Some(parent.pid()) && other.start_time() >= parent.start_time()
        };
        waiting.extend(others.extract_if(.., is_child));
    }
    Some(())
}

/// The CPU time so far of the process with this ID and of its living descendants.
pub fn family_cpu_time(pid: u32) -> Option<Duration> {
    let mut milliseconds = 0;
    for_family(pid, |process| milliseconds += process.accumulated_cpu_time())?;
    Some(Duration::from_millis(milliseconds))
}

/// Kills the process with this ID and its descendants.
pub fn kill_family(pid: u32) {
    for_family(pid, |process| _ = process.kill());
}

impl Companion {
    /// Counts the process with this ID.
    pub fn new(pid: u32) -> Companion {
        let pid = Pid::from_u32(pid);
        companions().push((pid, usage(pid).map_or(0, |(time, _)| time)));
        Companion(pid)
    }
}

impl Drop for Companion {
    fn drop(&mut self) {
        let mut all = companions();
        if let Some(index) = all.iter().position(|(pid, _)| *pid == self.0) {
            all.remove(index);
        }
    }
}

/// Whether this process has a [`Companion`].
pub fn has_companions() -> bool {
    !companions().is_empty()
}

/// The CPU time of all threads of this process and of its companions so far. It falls when a companion goes.
pub fn cpu_time() -> Duration {
    let others = companions().iter().filter_map(|(pid, before)| usage(*pid)?.0.checked_sub(*before)).sum();
    cpu_time::ProcessTime::try_now().map(|time| time.as_duration()).unwrap_or_default()
        + Duration::from_millis(others)
}

/// Whether the machine runs on its battery, if the system can tell. A machine without one never does.
pub fn is_on_battery() -> Option<bool> {
    crate::battery::is_discharging()
}

/// The load since the previous measurement.
#[derive(Debug, Clone, Copy, Default)]
pub struct Load {
    /// The number of cores that this process and its companions kept busy.
    pub own_cores: f64,
    /// The same for all other programs, if the system can tell.
    pub other_cores: Option<f64>,
    /// Their resident memory in bytes, if the system can tell.
    pub memory: Option<u64>,
}

/// Measures the load.
#[derive(Debug)]
pub struct LoadMeter {
    system: Option<System>,
    before: (Instant, Duration),
}

impl Default for LoadMeter {
    fn default() -> LoadMeter {
        let mut system = System::new().ok();
        system.iter_mut().for_each(System::refresh_cpu_usage);
        LoadMeter { system, before: (Instant::now(), cpu_time()) }
    }
}

impl LoadMeter {
    /// The load since the last call, which should be at least a second ago.
    pub fn measure(&mut self) -> Load {
        let now = (Instant::now(), cpu_time());
        let (at, used) = std::mem::replace(&mut self.before, now);
        let own_cores = now.1.saturating_sub(used).as_secs_f64() / (now.0 - at).as_secs_f64().max(1e-3);
        let Some(system) = &mut self.system else { return Load { own_cores, ..Load::default() } };
        system.refresh_cpu_usage();
        let all: f64 = system.cpus().iter().map(|cpu| f64::from(cpu.usage()) / 100.0).sum();
        let other_cores = (!system.cpus().is_empty()).then_some((all - own_cores).max(0.0));
        let others: u64 = companions().iter().filter_map(|(pid, _)| Some(usage(*pid)?.1)).sum();
        let memory = sysinfo::get_current_pid().ok().and_then(usage).map(|(_, own)| own + others);
        Load { own_cores, other_cores, memory }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::io::{BufRead, BufReader, Read};
    use std::process::{Command, Stdio};

    use super::*;

    /// The outer shell only waits, like the launcher of a Python on Windows.
    #[test]
    fn a_launchers_child_is_counted_and_killed() {
        let work = "i=0; while [ $i -lt 200000 ]; do i=$((i + 1)); done; echo $$; read never";
        let mut launcher = Command::new("sh");
        launcher.args(["-c", "sh -c \"$0\"; exit", work]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut launcher = launcher.spawn().unwrap();
        let (mut output, mut line) = (BufReader::new(launcher.stdout.take().unwrap()), String::new());
        output.read_line(&mut line).unwrap();
        let worked = Duration::from_millis(usage(Pid::from_u32(line.trim().parse().unwrap())).unwrap().0);
        assert!(!worked.is_zero() && family_cpu_time(launcher.id()).unwrap() >= worked);

        kill_family(launcher.id());
        // The pipe closes only when both have ended.
        assert_eq!(output.read(&mut [0]).unwrap(), 0);
        assert!(!launcher.wait().unwrap().success());
    }
}
