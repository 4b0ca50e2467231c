//! Assigns each client a number of steps such that it finishes together with a group.

use super::{Group, ROUNDING, Schedule, TIMEOUT_FACTOR};
use crate::basics::identity::PeerKey;
use crate::method::fedcompass::Rules;

impl Schedule {
    /// Gives a client its next steps.
    pub(super) fn assign(&mut self, rules: &Rules, now: f64, key: PeerKey) {
        let pace = self.pace(&key);
        let least = rules.least_steps.of(rules.most_steps, &self.clients);
        let joined = self.groups.iter().enumerate().filter_map(|(at, group)| {
            let steps = steps_until(rules, group.expected - now, pace);
            (i64::from(least)..=i64::from(rules.most_steps)).contains(&steps).then_some((steps, at))
        });
        let (at, steps) = match joined.max() {
            Some((steps, at)) => (at, steps as u32),
            None => self.open_group(rules, now, pace, least),
        };
        let group = &mut self.groups[at];
        group.waiting.push(key);
        let (group, latest) = (group.number, group.latest);
        let version = self.version;
        if let Some(client) = self.client_mut(&key) {
            (client.steps, client.start, client.base, client.group) = (steps, now, version, Some(group));
            client.patience = latest + TIMEOUT_FACTOR * f64::from(steps) * pace * rules.latest;
        }
    }

    /// Opens a group that finishes with the next generation of another group. The steps are those that a
    /// client of this pace completes by the time that group's fastest client returns from its largest
    /// number of steps.
    fn open_group(&mut self, rules: &Rules, now: f64, pace: f64, least: u32) -> (usize, u32) {
        let most = i64::from(rules.most_steps);
        let meeting = self.groups.iter().filter(|group| now < group.latest).map(|group| {
            let members = group.waiting.iter().chain(&group.arrived);
            let fastest = members.map(|key| self.pace(key)).fold(f64::INFINITY, f64::min);
            steps_until(rules, group.latest + fastest * f64::from(rules.most_steps) - now, pace)
        });
        let steps = match meeting.filter(|steps| *steps <= most).max() {
            Some(steps) if steps >= 0 => steps.max(i64::from(least)) as u32,
            _ => rules.most_steps,
        };
        let takes = f64::from(steps) * pace;
        self.groups.push(Group {
            number: self.next_group,
            waiting: Vec::new(),
            arrived: Vec::new(),
            updates: Vec::new(),
            expected: now + takes,
            latest: now + takes * rules.latest,
            timed_out: false,
        });
        self.next_group += 1;
        (self.groups.len() - 1, steps)
    }
}

/// The number of whole steps that fit into `seconds` at `pace`.
fn steps_until(rules: &Rules, seconds: f64, pace: f64) -> i64 {
    let rounding = if rules.compat.is_some() { 0.0 } else { ROUNDING };
    (seconds / pace + rounding).floor() as i64
}
