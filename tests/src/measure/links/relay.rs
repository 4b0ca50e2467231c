//! A model's download through a bootstrap node, between homes whose NATs pick random ports.

use std::time::{Duration, Instant};

use driftless_tests::hosts::{Conditions, Direction, Families, Home, Internet, Link, Person, Ports};
use driftless_tests::peers::failure::Failure;

use super::Outcome;
use super::transfers::{Window, follow, rate, serve};

/// The relay's cap in Mbit/s.
const CAP: f64 = 10.0;
/// Long enough for more than the 64 MiB after which an ordinary circuit ends.
const WINDOW: Window = [Duration::from_secs(8), Duration::from_secs(72)];

/// The joiners together get 80% of the cap, and the relay's interface sends no more than the cap in any second. `rtt_ms` is
/// the round trip between two homes.
pub(super) fn capped(rtt_ms: u64, joiners: usize) -> Result<Outcome, Failure> {
    let internet = Internet::build()?;
    let public = internet.link(Families::V4)?;
    let operator = Person::at(&public.end);
    let _relay = operator.leads_others(&format!("--relay {CAP}Mbit"));
    let link = Conditions { megabits: [20.0, 100.0], ..Conditions::clean(0.0, rtt_ms / 2) };
    let at_home = |_| {
        let home = Home::new(internet.wire(link)?, Ports::Changed)?;
        Ok((Person::at(&home.host()?.inside), home))
    };
    let people = (0..=joiners).map(at_home).collect::<Result<Vec<_>, Failure>>()?;
    let (_node, invitation) =
        serve(&people[0].0, Some(90), &format!("--bootstrap {}", public.addresses()[0]));
    let (total, peak) = std::thread::scope(|scope| {
        let download = |(person, _): &(Person, Home)| {
            let mut joiner = follow(person, &invitation, "");
            scope.spawn(move || {
                joiner.until("the first bytes", |line| {
                    line["event"] == "fetching" && line["bytes"].as_u64() > Some(0)
                });
                // It must go on competing until the others are measured.
                (rate(&mut joiner, WINDOW), joiner)
            })
        };
        let downloads: Vec<_> = people[1..].iter().map(download).collect();
        let peak = busiest_second(&public, || downloads.iter().all(|download| download.is_finished()));
        (
            downloads.into_iter().map(|download| download.join().map_or(0.0, |(rate, _)| rate)).sum::<f64>(),
            peak,
        )
    });
    let (share, peak) = (100.0 * total / CAP, 100.0 * peak? / CAP);
    let line = format!(
        "{joiners} at {rtt_ms} ms: {share:.1}% of the cap arrives, and the relay sends at most {peak:.1}%"
    );
    Ok((line, share >= 80.0 && peak <= 100.0))
}

/// The most Mbit/s that a machine sends in one second, with all headers.
fn busiest_second(link: &Link, is_over: impl Fn() -> bool) -> Result<f64, Failure> {
    let mut peak = 0.0_f64;
    while !is_over() {
        let (began, before) = (Instant::now(), link.traffic(Direction::Up)?.bytes);
        std::thread::sleep(Duration::from_secs(1));
        let bytes = link.traffic(Direction::Up)?.bytes - before;
        peak = peak.max(8e-6 * bytes as f64 / began.elapsed().as_secs_f64());
    }
    Ok(peak)
}
