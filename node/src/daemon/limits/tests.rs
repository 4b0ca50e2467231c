//! The guard, with stand-ins for the clock, the battery and the load.

use std::time::{Duration, Instant};

use chrono::NaiveDateTime;
use driftless_platform::machine::Load;
use tempfile::TempDir;

use super::*;
use driftless_runtime::store::Pause;

fn at(time: &str) -> NaiveDateTime {
    NaiveDateTime::parse_from_str(time, "%Y-%m-%d %H:%M").unwrap()
}

fn reopened(dir: &TempDir) -> Guard {
    Guard::open(&Folder::open(dir.path()).unwrap(), at("2030-01-31 12:00")).unwrap()
}

fn guard(limits: &str) -> (TempDir, Guard) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(FILE), limits).unwrap();
    let guard = reopened(&dir);
    (dir, guard)
}

fn pause(guard: &Guard) -> Option<Pause> {
    guard.hold(Demand::default()).map(|hold| hold.pause)
}

#[test]
fn hours_include_their_start_and_may_cross_midnight() {
    for (hours, inside, outside) in [
        ("22-7", ["22:00", "00:00", "06:59"], ["07:00", "12:00", "21:59"]),
        ("9:30 – 17", ["09:30", "12:00", "16:59"], ["09:29", "17:00", "00:00"]),
        ("18-24", ["18:00", "20:00", "23:59"], ["00:00", "09:00", "17:59"]),
    ] {
        let (_dir, mut guard) = guard(&format!("hours = '{hours}'"));
        let mut pause_at = |time| {
            guard.advance(at(&format!("2030-01-31 {time}")), 0);
            pause(&guard)
        };
        assert_eq!(inside.map(&mut pause_at), [None; 3], "{hours}");
        assert_eq!(outside.map(&mut pause_at), [Some(Pause::Training); 3], "{hours}");
    }
    for wrong in ["22", "7-7", "25-3", "10pm-7am", "22:60-7", ""] {
        assert!(wrong.parse::<Hours>().unwrap_err().contains("22-7"), "{wrong}");
    }
}

#[test]
fn the_battery_pauses_training_and_a_system_that_cannot_tell_is_reported() {
    let (_dir, mut guard) = guard("not-on-battery = true");
    for (is_on_battery, expected, warnings) in
        [(Some(true), Some(Pause::Training), 0), (Some(false), None, 0), (None, None, 1)]
    {
        guard.observe(Instant::now(), Readings { is_on_battery, ..Readings::default() });
        assert_eq!(
            (pause(&guard), guard.overview()["warnings"].as_array().unwrap().len()),
            (expected, warnings)
        );
    }
}

#[test]
fn a_lasting_load_pauses_training_until_a_minute_after_it() {
    let ((_dir, mut guard), start) = (guard("only-when-idle = true"), Instant::now());
    let timeline = [
        (0, 3.0, false),
        (2, 0.1, false),
        (4, 0.6, false),
        (6, 0.6, true),
        (65, 0.1, true),
        (66, 0.4, false),
    ];
    for (second, cores, is_paused) in timeline {
        let load = Load { other_cores: Some(cores), own_cores: 8.0, memory: None };
        guard.observe(start + Duration::from_secs(second), Readings { load, ..Readings::default() });
        assert_eq!(pause(&guard).is_some(), is_paused, "second {second}");
        assert_eq!(guard.hold(Demand { has_script: true, ..Demand::default() }), None);
    }
}

#[test]
fn a_killed_process_has_counted_at_least_its_traffic_and_a_new_month_starts_at_zero() {
    let (dir, mut guard) = guard("monthly = '1MB'");
    for sent in (1..=400).map(|step| step * 2500) {
        assert_eq!(pause(&guard), None);
        guard.advance(at("2030-01-31 12:00"), 2500);
        let counted = 1_000_000 - reopened(&dir).traffic_left().unwrap();
        assert!((sent..=sent + 5000).contains(&counted), "{counted} after {sent}");
    }
    assert_eq!([&guard, &reopened(&dir)].map(pause), [Some(Pause::Offline); 2]);
    guard.advance(at("2030-02-01 00:00"), 7);
    assert_eq!((pause(&guard), guard.traffic_left()), (None, Some(999_993)));
}

#[test]
fn disk_writes_are_limited_per_session_and_day() {
    let (dir, mut guard) = guard("");
    let [first, second] =
        ["a", "b"].map(|session| Demand { session, writes_per_day: Some(1000), ..Demand::default() });
    guard.count_writes(first, 1000);
    assert!(reopened(&dir).hold(first).is_some() && guard.hold(second).is_none());
    guard.advance(at("2030-02-01 00:00"), 0);
    assert_eq!(guard.hold(first), None);
}

#[test]
fn too_much_memory_keeps_a_session_offline_until_the_limit_changes() {
    let (dir, mut guard) = guard("memory = '1GB'\ndisk = '2GB'");
    assert!(guard.hold(Demand { memory: 1 << 30, ..Demand::default() }).is_some());
    for memory in [Some(1 << 30), Some(1)] {
        guard.observe(
            Instant::now(),
            Readings { load: Load { memory, ..Load::default() }, ..Readings::default() },
        );
        assert_eq!(pause(&guard), Some(Pause::Offline));
    }
    let changes = Limits { memory: "unlimited".parse().ok(), ..Limits::default() };
    guard.change(&Folder::open(dir.path()).unwrap(), &changes).unwrap();
    assert_eq!(pause(&guard), None);
    guard.observe(Instant::now(), Readings { disk: 2_000_000_000, ..Readings::default() });
    assert!(guard.hold(Demand::default()).unwrap().advice.contains("--disk"));
}
