//! Limits and pauses hold while the node runs, and after it was killed.

use std::cell::Cell;
use std::time::SystemTime;

use super::{User, both_are_counted, eventually, waits};

#[test]
fn a_member_goes_offline_and_returns_without_ending() {
    let (creator, member) = (User::new(), User::new());
    let (mut first, invitation) = creator.creates("plays");
    let mut second = member.joins(&invitation);
    both_are_counted(&mut second);
    member.runs("pause --offline").done();
    waits(&mut second, "offline: paused");
    eventually("the disconnection", || (creator.objects("status")[0]["connected"] == 0).then_some(()));
    member.runs("invite").refused(1, &["plays is offline", "driftless resume"]);
    member.runs("resume").done();
    both_are_counted(&mut second);

    // A new cap restarts a session, here the only voter's.
    creator.runs("set --up 50Mbit").done();
    let syncs = Cell::new(0);
    first.until("the restart", |line| {
        line["disk_use"]["fsyncs"].as_u64().is_some_and(|now| syncs.replace(now) > now)
    });
    both_are_counted(&mut first);
    member.runs("set --up 100kbit").done();
    second.until("the lower cap", |line| line["wait"]["matter"] == "slow_line");
    assert_eq!(first.events("ended").chain(second.events("ended")).count(), 0);
    for field in ["at", "bytes_sent"] {
        assert!(second.events("block").map(|line| line[field].as_f64()).is_sorted(), "{field}");
    }
}

#[test]
fn the_monthly_cap_and_an_offline_pause_survive_a_kill() {
    let (creator, member) = (User::new(), User::new());
    let (_first, invitation) = creator.creates("plays");
    member.runs("set --monthly 1MB").done();
    waits(&mut member.joins(&invitation), "this month's 1.0 MB of traffic are used up");

    let mut again = member.starts("run");
    waits(&mut again, "used up");
    assert!(member.objects("set")[0]["usage"]["monthly"]["used"].as_u64().unwrap() >= 1_000_000);
    assert!(member.runs("resume").stderr.contains("a limit still applies"));
    member.runs("pause --offline").done();
    member.runs("set --monthly unlimited").done();
    assert_eq!(again.events("block").count(), 0);
    drop(again);

    let mut again = member.starts("run");
    waits(&mut again, "offline: paused");
    member.runs("resume").done();
    both_are_counted(&mut again);
    member.runs("pause --offline").done();
    waits(&mut again, "offline: paused");
    member.runs("stop").done();
    assert_eq!((again.wait(), again.events("ended").count()), (Some(0), 1));
}

#[test]
fn training_waits_for_its_hours_and_stops_at_its_disk_writes() {
    let user = User::new();
    let hour = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600;
    user.runs(&format!("set --hours {}-{}", (hour + 3) % 24, (hour + 5) % 24)).done();
    let (mut node, _) = user.creates("plays");
    waits(&mut node, "outside the hours");
    assert_eq!(node.events("trained").count(), 0);
    user.runs("set --hours always").done();
    node.event("block");

    user.runs("set --writes-per-day 2MB").done();
    waits(&mut node, "today's 2.0 MB of disk writes are used up");
    user.runs("set --writes-per-day unlimited").done();
    node.event("block");
    user.runs("set --disk 1kB").done();
    waits(&mut node, "the data folder has reached its limit");
    assert!(user.runs("status").done().contains("driftless set --disk"));
    user.runs("set --disk 1TB").done();
    node.event("block");
}

#[test]
fn wrong_limits_are_refused_and_change_nothing() {
    let user = User::new();
    user.runs("set --up 2Mbit --not-on-battery").done();
    user.runs("set --monthly 100").refused(2, &["needs a unit", "100GB"]);
    user.runs("set --up 1Mbit --hours 10pm-7am").refused(2, &["22-7"]);
    user.runs("set --name 'two\nlines'").refused(2, &["no control characters"]);
    let limits = user.objects("set").remove(0)["limits"].take();
    assert_eq!((&limits["up"], &limits["not-on-battery"]), (&"2Mbit".into(), &true.into()));
    std::fs::write(user.dir().join("limits.toml"), "montly = '1GB'").unwrap();
    user.runs(&super::new("plays")).refused(1, &["limits.toml", "montly"]);
}
