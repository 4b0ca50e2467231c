//! The messages and advice for each obstacle to training.

use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::event::Waiting;
use driftless_protocol::session::{Absence, Obstacle};

use super::{Matter, Wait};
use crate::bandwidth::Caps;
use crate::session::slow_line::SlowLine;
use crate::text::{duration, quoted};

/// How long connecting to the other peers counts as normal.
const CONNECTING: Span = Span::seconds(10);
/// How long a lagging peer may search for a download source before this is reported.
const REACHING: Span = Span::seconds(20);
/// What to do where two peers cannot open a connection to each other.
pub(crate) const LET_IN: &str = "both are behind routers that let nobody in: one of them has to forward a port and name it \
    (`--listen PORT --advertise PUBLIC-IP:PORT`), or switch on UPnP in its router";
/// Maximum number of voters named in a message.
const NAMED: usize = 4;

/// The facts about a session that its wait messages need.
#[derive(Debug, Clone)]
pub struct Scene {
    name: String,
    me: PeerKey,
    founder: Option<PeerKey>,
    /// Whether the creator can reset the committee.
    resets: bool,
    /// Whether members can be revoked.
    closed: bool,
    /// The bandwidth limit that prevents this peer from training, if any.
    pub slow: Option<SlowLine>,
}

impl Scene {
    /// The context for peer `me` with these bandwidth limits in the session of `charter`.
    pub fn new(charter: &Charter, me: PeerKey, caps: Caps) -> Scene {
        let manifest = &charter.manifest;
        let (founder, resets) = match &manifest.committee {
            Committee::Elected { founder } => (Some(*founder), true),
            Committee::Steward { key } => (Some(*key), false),
            Committee::Named { .. } => (charter.token_issuer(), false),
        };
        // An initial voter delays no other peer, or was already warned by the plan.
        let founded = charter.founding_seats().contains(&me);
        let slow = SlowLine::of(manifest, caps).filter(|_| !founded);
        Scene { name: manifest.name.clone(), me, founder, resets, closed: charter.is_closed(), slow }
    }

    /// Before joining: why this peer will only follow although it wants to train, and the remedy.
    pub fn only_follows(&self, charter: &Charter, has_ticket: bool) -> Option<(String, String)> {
        let founded = charter.founding_seats().contains(&self.me);
        let issuer = charter.token_issuer().filter(|issuer| !has_ticket && !founded && *issuer != self.me);
        let slow = self.slow.as_ref().map(|slow| (slow.to_string(), slow.remedy()));
        slow.or_else(|| issuer.map(|issuer| uninvited(&self.who(&issuer))))
    }

    /// The note for an invitation that does not allow training; `None` if this peer's invitations do.
    pub fn cannot_invite(&self, charter: &Charter) -> Option<String> {
        let issuer = charter.token_issuer().filter(|issuer| *issuer != self.me)?;
        let issuer = self.who(&issuer);
        Some(match self.closed {
            true => format!(
                "nobody gets in with this invitation: it takes one that {issuer} makes with `driftless invite`, or a \
                 member that it let invite (`--role invite`)"
            ),
            false => format!(
                "whoever joins with this invitation can only follow the session: to train they need one that {issuer} \
                 makes with `driftless invite`"
            ),
        })
    }

    /// A peer's name in messages.
    fn who(&self, key: &PeerKey) -> String {
        match self.founder {
            Some(founder) if founder == *key => format!("the founder ({})", key.short()),
            _ => key.short(),
        }
    }

    /// Explains an obstacle that has lasted from `began` until `now`. `connected` is the number of connected
    /// peers, and `files` is whether any of them can send files.
    pub fn explain(
        &self,
        obstacle: &Obstacle,
        began: Time,
        now: Time,
        connected: usize,
        files: bool,
    ) -> Wait {
        let lasted = now.since(began);
        let seconds = lasted.0 / 1_000_000;
        let say = |matter, mends_itself, what: &str, advice: &[&str]| Wait {
            matter,
            what: what.into(),
            seconds,
            mends_itself,
            advice: advice.iter().map(|line| (*line).to_owned()).collect(),
            missing: Vec::new(),
        };
        match obstacle {
            Obstacle::Listening | Obstacle::OutOfReach(_) if lasted < CONNECTING => {
                say(Matter::Connecting, true, "connecting to the others", &[])
            }
            Obstacle::Listening => say(
                Matter::Listening,
                true,
                "asking the others what happened while this peer was away",
                &["it goes on by itself, mostly within half a minute"],
            ),
            Obstacle::Voters(absence) => {
                let new = absence.away.iter().all(|(_, heard)| heard.is_none()) && lasted < CONNECTING;
                match absence.away.as_slice() {
                    [(one, _)] if new => {
                        let what = format!("connecting to {}", self.who(one));
                        say(Matter::Connecting, true, &what, &[])
                    }
                    _ if new => say(Matter::Connecting, true, "connecting to the others", &[]),
                    _ => self.absence(absence, seconds, now, connected),
                }
            }
            Obstacle::OutOfReach(absence) => {
                let who = match absence.away.as_slice() {
                    [(one, _)] => self.who(one),
                    _ => "enough of those who vote".into(),
                };
                let what = format!(
                    "the session goes on, but {who} cannot be reached from here, as it takes to train"
                );
                say(
                    Matter::OutOfReach,
                    true,
                    &what,
                    &[
                        "this peer tries again by itself, and follows meanwhile",
                        &format!("if it lasts, {LET_IN}"),
                    ],
                )
            }
            Obstacle::Behind { .. } if !files && lasted >= REACHING => say(
                Matter::OutOfReach,
                true,
                "this peer hears the session through others, but nobody who has its state can be reached from here",
                &["this peer tries again by itself", &format!("if it lasts, {LET_IN}")],
            ),
            Obstacle::Behind { height, target, pages } => {
                let so_far = match pages {
                    Some((missing, all)) => format!("{} of {all} parts of its state are here", all - missing),
                    None => format!("block {height} of {target}"),
                };
                say(Matter::Behind, true, &format!("catching up with the session: {so_far}"), &[])
            }
            Obstacle::Follows => match &self.slow {
                Some(slow) => say(Matter::SlowLine, false, &slow.to_string(), &[&slow.remedy()]),
                None => say(Matter::Follows, false, "this peer only follows, as it was told to", &[]),
            },
            Obstacle::Uninvited { issuer } => {
                let (what, remedy) = uninvited(&self.who(issuer));
                say(Matter::Uninvited, false, &what, &[&remedy])
            }
            Obstacle::Twin => say(
                Matter::Twin,
                false,
                "this data folder, or a copy of it, runs somewhere else at the same time: another program signs \
                 with this peer's key. This one contributes nothing more, or the others would show both out for good",
                &[
                    "stop one of the two, then start the other one again",
                    "for two machines in one session: let the second join with an empty folder (`--dir`), not with a copy",
                ],
            ),
            Obstacle::Convicted if self.closed => say(
                Matter::ShownOut,
                false,
                "this peer was shown out for good: its place was taken back with `driftless revoke`, or its key signed two different \
                 things for one round, as a data folder and a copy of it do that run at the same time",
                &[
                    "ask the founder. A new key (`driftless identity --new --yes --force`) needs a new invitation",
                ],
            ),
            Obstacle::Convicted => say(
                Matter::ShownOut,
                false,
                "the others showed this peer out for good: its key signed two different things for one round. That \
                 happens when a data folder and a copy of it run at the same time",
                &[
                    "stop all of them but one",
                    "give that one a key of its own: `driftless identity --new --yes --force`",
                    "then join again with an invitation; what was trained so far is not lost",
                ],
            ),
            Obstacle::Admission => say(
                Matter::Admission,
                true,
                "this peer asked to take part, and waits for the others to let it in",
                &["the next block does, when the present round is over"],
            ),
            Obstacle::Beginning { awaited } => {
                let more = if *awaited == 1 { "one more has".into() } else { format!("{awaited} more have") };
                let what = format!("the session begins when enough take part: {more} to join");
                say(
                    Matter::Beginning,
                    true,
                    &what,
                    &["they join with the invitation that `driftless invite` prints"],
                )
            }
            Obstacle::Draw => say(
                Matter::Draw,
                true,
                "others were drawn for this round: not all members train in every one",
                &["its turn comes by itself"],
            ),
            Obstacle::Lease => say(
                Matter::Lease,
                true,
                "this peer has used up the samples that it was given",
                &["the next block brings new ones"],
            ),
            Obstacle::Leaving => say(Matter::Leaving, true, "completing what was begun, then leaving", &[]),
            Obstacle::Plain(waiting) => plain(*waiting, say),
        }
    }

    fn absence(&self, absence: &Absence, seconds: u64, now: Time, connected: usize) -> Wait {
        let Absence { away, voters, needed } = absence;
        let silence =
            |heard: &Option<Time>| duration(Duration::from_micros(now.since(heard.unwrap_or_default()).0));
        let what = match away.as_slice() {
            [(one, heard)] => format!(
                "{} has not answered for {}, and nothing is decided without it",
                self.who(one),
                silence(heard)
            ),
            several => {
                let named = several.iter().take(NAMED);
                let mut named: Vec<String> =
                    named.map(|(key, heard)| format!("{} for {}", self.who(key), silence(heard))).collect();
                if several.len() > NAMED {
                    named.push(format!("{} others", several.len() - NAMED));
                }
                format!(
                    "{} of {voters} voters are here, and {needed} are needed to decide anything; not heard: {}",
                    voters - several.len(),
                    named.join(", ")
                )
            }
        };
        let missing: Vec<PeerKey> = away.iter().map(|(key, _)| *key).collect();
        let advice = self.advice_without(&missing, voters - needed, connected);
        Wait { matter: Matter::Voters, what, seconds, mends_itself: true, advice, missing }
    }

    /// Advice for when these voters are missing and the quorum tolerates only `spare` absences.
    fn advice_without(&self, missing: &[PeerKey], spare: usize, connected: usize) -> Vec<String> {
        let name = quoted(&self.name);
        let founder = self.founder.filter(|founder| missing.contains(founder));
        let back = match missing {
            [one] => format!("{} is back", self.who(one)),
            all => match all.len().saturating_sub(spare) {
                0 | 1 => "one of them is back".into(),
                several => format!("{several} of them are back"),
            },
        };
        let mut advice = vec![format!("it goes on by itself as soon as {back}")];
        if connected == 0 {
            advice.push("no other peer of this session answers: is this machine online?".into());
        }
        if founder.is_some() {
            advice.push(
                "if the founder has another address now: ask it for a new invitation (`driftless invite`), stop \
                 this program and `driftless join` the new one"
                    .into(),
            );
        }
        let remedy = match founder {
            _ if self.resets && self.founder == Some(self.me) => {
                format!("`driftless reset {name} --yes` gives the seats to those who are here")
            }
            None if self.resets => {
                "the founder's `driftless reset --yes` gives the seats to those who are here".into()
            }
            _ => format!(
                "`driftless leave {name}`, then `driftless new {name}-2 --from {name}` founds a session that \
                 goes on from here"
            ),
        };
        let gone = if missing.len() == 1 { "it is" } else { "they are" };
        advice.push(format!("if {gone} gone for good: {remedy}"));
        advice
    }
}

/// The message and remedy for an invitation that does not allow training.
fn uninvited(issuer: &str) -> (String, String) {
    (
        format!(
            "this peer only follows: its invitation is not from {issuer}, and only those let others train"
        ),
        format!(
            "to train as well, `driftless join` an invitation that {issuer} makes with `driftless invite`"
        ),
    )
}

fn plain(waiting: Waiting, say: impl Fn(Matter, bool, &str, &[&str]) -> Wait) -> Wait {
    match waiting {
        Waiting::Paused => say(Matter::Paused, false, "paused by its user", &["`driftless resume` goes on"]),
        Waiting::Stopped => say(
            Matter::Stopped,
            false,
            "training stopped itself: the loss or the parameters are not finite",
            &["`driftless resume` begins again from the session's parameters"],
        ),
        Waiting::Spent => say(
            Matter::Stopped,
            false,
            "training stopped itself: this house's privacy budget is used up",
            &["this peer follows and votes; `driftless audit` lists what left"],
        ),
        Waiting::Repair => say(
            Matter::Repair,
            true,
            "this peer's copy of the state was damaged and is rebuilt",
            &["it goes on by itself; if it happens again, this machine's memory or disk may be failing"],
        ),
        Waiting::Barred => say(
            Matter::Barred,
            false,
            "this key signs nothing: its folder seems to be an older copy, or runs somewhere else as well",
            &[
                "stop the other one and go on there alone, if there is one",
                "if this is the only one left: `driftless resume --vote` lets it take part again",
            ],
        ),
        // The other cases have their own obstacles, or mean that the round is not over.
        _ => say(Matter::Round, true, "the others are not through with this round yet", &[]),
    }
}

#[cfg(test)]
mod tests;
