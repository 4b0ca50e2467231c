//! Measures recovery after peers change addresses during a session, with one fixed bootstrap node.

use std::time::Duration;

use driftless_tests::hosts::{Families, Home, Internet, Person, Ports};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::Running;

use super::time_until;

/// Blocks that may have been under way when addresses changed.
const UNDER_WAY: u64 = 4;

/// A creator and two members, each behind NAT.
struct Session {
    homes: Vec<Home>,
    people: Vec<Person>,
    creator: Running,
    _others: Vec<Running>,
}

impl Session {
    fn new(internet: &Internet, pace: &str) -> Result<Session, Failure> {
        let public = internet.link(Families::V4)?;
        let entry = Person::at(&public.end).leads_others("");
        let homes = [(); 3].map(|()| internet.home(Ports::Kept, Families::V4));
        let homes = homes.into_iter().collect::<Result<Vec<Home>, Failure>>()?;
        let at = |home: &Home| Ok(Person::at(&home.host()?.inside));
        let people = homes.iter().map(at).collect::<Result<Vec<Person>, Failure>>()?;
        let (creator, invitation) =
            people[0].creates_at(pace, &format!("--bootstrap {}", public.addresses()[0]));
        let members = people[1..].iter().map(|member| member.joins(&invitation));
        let _others = std::iter::once(entry).chain(members).collect();
        let mut session = Session { homes, people, creator, _others };
        session.time_until_whole(0);
        Ok(session)
    }

    /// How long it takes until all are counted again.
    fn time_until_whole(&mut self, height: u64) -> Option<Duration> {
        time_until(&mut self.creator, height, self.people.len() as u64)
    }

    fn moves(&mut self, who: impl IntoIterator<Item = usize>) -> Result<Option<Duration>, Failure> {
        let height = self.people[0].height();
        who.into_iter().try_for_each(|one| self.homes[one].link.renumber())?;
        Ok(self.time_until_whole(height + UNDER_WAY))
    }
}

pub fn one_by_one(internet: &Internet, pace: &str) -> Result<Vec<Option<Duration>>, Failure> {
    let mut session = Session::new(internet, pace)?;
    (0..session.homes.len()).map(|one| session.moves([one])).collect()
}

pub fn together(internet: &Internet, pace: &str) -> Result<Option<Duration>, Failure> {
    let mut session = Session::new(internet, pace)?;
    session.moves(0..session.homes.len())
}
