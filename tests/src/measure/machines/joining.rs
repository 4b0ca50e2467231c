//! Measures the time from joining to the first block that counts both peers.

use std::thread::sleep;
use std::time::Duration;

use driftless_tests::hosts::{Families, Internet, Person, Ports};
use driftless_tests::peers::failure::Failure;

use super::time_until;

type Time = Result<Option<Duration>, Failure>;

pub fn plain(internet: &Internet, pace: &str) -> Time {
    let links = [internet.link(Families::V4)?, internet.link(Families::V4)?];
    Ok(joins(links.each_ref().map(|link| Person::at(&link.end)), pace, ""))
}

pub fn ipv6(internet: &Internet, pace: &str) -> Time {
    let links = [internet.link(Families::V6)?, internet.link(Families::V6)?];
    Ok(joins(links.each_ref().map(|link| Person::at(&link.end)), pace, ""))
}

pub fn forwarded(internet: &Internet, pace: &str) -> Time {
    let (home, link) = (internet.home(Ports::Kept, Families::V4)?, internet.link(Families::V4)?);
    let host = home.host()?;
    for port in [4001, 4002] {
        home.forward(port, &host)?;
    }
    let public = home.link.addresses()[0];
    let people = [Person::at(&host.inside), Person::at(&link.end)];
    Ok(joins(people, pace, &format!("--listen 4001 --advertise {public}:4001")))
}

pub fn routers(internet: &Internet, pace: &str) -> Time {
    let public = internet.link(Families::V4)?;
    let _entry = Person::at(&public.end).leads_others("");
    let homes = [internet.home(Ports::Kept, Families::V4)?, internet.home(Ports::Kept, Families::V4)?];
    let hosts = [homes[0].host()?, homes[1].host()?];
    let people = hosts.each_ref().map(|host| Person::at(&host.inside));
    Ok(joins(people, pace, &format!("--bootstrap {}", public.addresses()[0])))
}

fn joins([creator, joiner]: [Person; 2], pace: &str, options: &str) -> Option<Duration> {
    let (mut new, invitation) = creator.creates_at(pace, options);
    let _join = joiner.joins(&invitation);
    time_until(&mut new, 0, 2)
}

/// Measures how soon a member is counted again after a minute offline.
pub fn cable(internet: &Internet, pace: &str) -> Time {
    let links = [internet.link(Families::V4)?, internet.link(Families::V4)?];
    let [creator, member] = links.each_ref().map(|link| Person::at(&link.end));
    let (mut new, invitation) = creator.creates_at(pace, "");
    let _join = member.joins(&invitation);
    time_until(&mut new, 0, 2);
    links[1].pull()?;
    sleep(Duration::from_secs(60));
    let height = creator.height();
    links[1].plug()?;
    Ok(time_until(&mut new, height + 1, 2))
}
