//! The messages and advice for each obstacle to training.

use std::time::Duration;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::basics::time::{Span, Time};
use driftless_protocol::session::event::Waiting;
use driftless_protocol::session::{Absence, Obstacle};

use super::{Matter, Wait};
use crate::session::slow_line::SlowLine;
use crate::text::{duration, quoted};
use driftless_network::bandwidth::Caps;

/// How long connecting to the other peers counts as normal.
const CONNECTING: Span = Span::seconds(10);
/// How long a lagging peer may search for a download source before this is reported.
const REACHING: Span = Span::seconds(20);
/// What to do where two peers cannot open a connection to each other.
pub(crate) const LET_IN: &str = "both peers are probably behind NAT, and no relay carries their data. Ask the bootstrap node's \
     operator to restart it as `driftless-bootstrap --relay 20Mbit`, or to add this peer to its --relay-for. Otherwise one peer \
     must enable UPnP on its router, or forward a port and advertise it (`--listen PORT --advertise PUBLIC-IP:PORT`). If a \
     firewall or proxy blocks UDP, the other peer must accept TCP connections and run a release that can send files over TCP";
/// Maximum number of voters named in a message.
const NAMED: usize = 4;

/// The facts about a session that its wait messages need.
#[derive(Debug, Clone)]
pub struct Scene {
    name: String,
    me: PeerKey,
    creator: Option<PeerKey>,
    /// Who can reset the committee.
    pub(crate) resetter: Option<PeerKey>,
    /// Whether members can be revoked.
    closed: bool,
    has_owner: bool,
    has_end: bool,
    /// The bandwidth limit that prevents this peer from training, if any.
    pub slow: Option<SlowLine>,
}

impl Scene {
    /// The context for peer `me` with these bandwidth limits in the session of `charter`.
    pub fn new(charter: &Charter, me: PeerKey, caps: Caps) -> Scene {
        let manifest = &charter.manifest;
        let (creator, resetter) = match &manifest.committee {
            Committee::Elected { creator } => (Some(*creator), Some(*creator)),
            Committee::SoleVoter { key } => (Some(*key), None),
            Committee::Named { .. } => (charter.token_issuer(), None),
        };
        // An initial voter delays no other peer, or was already warned by the plan.
        let is_first_voter = charter.initial_seats().contains(&me);
        let slow = SlowLine::of(manifest, caps).filter(|_| !is_first_voter);
        Scene {
            name: manifest.name.clone(),
            me,
            creator,
            resetter,
            closed: charter.is_closed(),
            has_owner: charter.manifest.owner.is_some(),
            has_end: manifest.stop_at.is_some(),
            slow,
        }
    }

    /// Before joining: why this peer will only follow although it wants to train, and the remedy.
    pub(crate) fn only_follows(&self, charter: &Charter, has_ticket: bool) -> Option<(String, String)> {
        let is_first_voter = charter.initial_seats().contains(&self.me);
        let issuer =
            charter.token_issuer().filter(|issuer| !has_ticket && !is_first_voter && *issuer != self.me);
        let slow = self.slow.as_ref().map(|slow| (slow.to_string(), slow.remedy()));
        slow.or_else(|| issuer.map(|issuer| uninvited(&self.who(&issuer))))
    }

    /// The note for an invitation that does not allow training; `None` if this peer's invitations do.
    pub(crate) fn cannot_invite(&self, charter: &Charter) -> Option<String> {
        let issuer = charter.token_issuer().filter(|issuer| *issuer != self.me)?;
        let issuer = self.who(&issuer);
        Some(match self.closed {
            true => format!(
                "this invitation admits no one: it must be created with `driftless invite` by {issuer}, or \
                 by a member that has the invite role (`--role invite`)"
            ),
            false => format!(
                "peers that join with this invitation can only follow the session; to train, they need one \
                 that {issuer} creates with `driftless invite`"
            ),
        })
    }

    /// A peer's name in messages.
    fn who(&self, key: &PeerKey) -> String {
        match self.creator {
            Some(creator) if creator == *key => format!("the creator ({})", key.short()),
            _ => key.short(),
        }
    }

    /// Explains an obstacle that has lasted from `began` until `now`. `connected` is the number of connected
    /// peers, and `files` is whether any of them can send files.
    pub(crate) fn explain(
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
                "asking the other peers what happened while this peer was offline",
                &["it resumes automatically, usually within 30 seconds"],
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
                    _ => "a quorum of voters".into(),
                };
                let what = format!(
                    "the session is running, but {who} cannot be reached from here, which is required for \
                     training"
                );
                say(
                    Matter::OutOfReach,
                    true,
                    &what,
                    &[
                        "this peer keeps retrying, and follows the session in the meantime",
                        &format!("if this persists, {LET_IN}"),
                    ],
                )
            }
            Obstacle::Behind { .. } if !files && lasted >= REACHING => say(
                Matter::OutOfReach,
                true,
                "this peer receives the session's messages through a relay, but cannot reach any peer to \
                 download the model state",
                &["this peer keeps retrying", &format!("if this persists, {LET_IN}")],
            ),
            Obstacle::Behind { height, target, pages } => {
                let so_far = match pages {
                    Some((missing, all)) => {
                        format!("{} of {all} pages of the model state downloaded", all - missing)
                    }
                    None => format!("block {height} of {target}"),
                };
                say(Matter::Behind, true, &format!("catching up with the session: {so_far}"), &[])
            }
            Obstacle::Follows => match &self.slow {
                Some(slow) => say(Matter::SlowLine, false, &slow.to_string(), &[&slow.remedy()]),
                None => say(
                    Matter::Follows,
                    false,
                    "this peer only follows, because it joined with --follow",
                    &[],
                ),
            },
            Obstacle::Uninvited { issuer } => {
                let (what, remedy) = uninvited(&self.who(issuer));
                say(Matter::Uninvited, false, &what, &[&remedy])
            }
            Obstacle::Twin => say(
                Matter::Twin,
                false,
                "this data folder, or a copy of it, is running somewhere else at the same time: another \
                 process is signing with this peer's key. This peer has stopped contributing, because \
                 otherwise the key would be removed from the session permanently",
                &[
                    "stop one of the two, then restart the other",
                    "to use two machines in one session, join on the second with an empty folder (`--dir`) \
                     instead of a copy",
                ],
            ),
            Obstacle::Convicted if self.has_owner => say(
                Matter::ShownOut,
                false,
                "this peer was removed from the session: it was revoked with `driftless revoke`, failed the voters' \
                 spot checks, or signed two conflicting messages for one round, which happens when a data folder and \
                 a copy of it run at the same time",
                &[
                    "`driftless history` shows the reason",
                    "the session's owner can lift the ban with `driftless change --unban KEY`",
                ],
            ),
            Obstacle::Convicted if self.closed => say(
                Matter::ShownOut,
                false,
                "this peer was permanently removed from the session: either it was revoked with `driftless \
                 revoke`, or its key signed two conflicting messages for one round, which happens when a \
                 data folder and a copy of it run at the same time",
                &["contact the session's creator; a new key (`driftless identity --new --yes --force`) \
                     needs a new invitation"],
            ),
            Obstacle::Convicted => say(
                Matter::ShownOut,
                false,
                "this peer was permanently removed from the session, because its key signed two conflicting \
                 messages for one round. This happens when a data folder and a copy of it run at the same \
                 time",
                &[
                    "stop all copies but one",
                    "give the remaining one a new key: `driftless identity --new --yes --force`",
                    "then join again with an invitation; the training done so far is not lost",
                ],
            ),
            Obstacle::Admission => say(
                Matter::Admission,
                true,
                "this peer has asked to join and is waiting to be admitted",
                &["it will be admitted by the next block, when the current round ends"],
            ),
            Obstacle::Beginning { awaited } => {
                let what = match awaited {
                    1 => "one more member must join".into(),
                    _ => format!("{awaited} more members must join"),
                };
                say(
                    Matter::Beginning,
                    true,
                    &what,
                    &["they can join with the invitation that `driftless invite` prints"],
                )
            }
            Obstacle::TooFewSites { needed } => say(
                Matter::Beginning,
                false,
                &format!("fewer than {needed} sites are training, and a round needs that many"),
                &[
                    "training goes on when another site is back. The owner can lower the number with `driftless change --min-sites N`",
                ],
            ),
            Obstacle::Draw => say(
                Matter::Draw,
                true,
                "this peer was not selected for this round; only a sample of the members trains in each \
                 round",
                &["it will be selected in a later round"],
            ),
            Obstacle::Lease => say(
                Matter::Lease,
                true,
                "this peer has trained on all the samples assigned to it",
                &["the next block assigns new ones"],
            ),
            Obstacle::Leaving => say(Matter::Leaving, true, "finishing the current round, then leaving", &[]),
            Obstacle::Plain(waiting) => plain(*waiting, say),
        }
    }

    fn absence(&self, absence: &Absence, seconds: u64, now: Time, connected: usize) -> Wait {
        let Absence { away, voters, needed } = absence;
        let silence =
            |heard: &Option<Time>| duration(Duration::from_micros(now.since(heard.unwrap_or_default()).0));
        let what = match away.as_slice() {
            _ if voters < needed => {
                format!("a quorum needs {needed} voters, but all except {voters} have left or were removed")
            }
            [(one, heard)] => format!(
                "{} has not answered for {}, and there is no quorum without it",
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
                    "{} of {voters} voters are online, and a quorum needs {needed}; no answer from: {}",
                    voters - several.len(),
                    named.join(", ")
                )
            }
        };
        let missing: Vec<PeerKey> = away.iter().map(|(key, _)| *key).collect();
        let advice = match voters.checked_sub(*needed) {
            Some(spare) => self.advice_without(&missing, spare, connected),
            None => vec![self.remedy_without(&missing)],
        };
        Wait { matter: Matter::Voters, what, seconds, mends_itself: voters >= needed, advice, missing }
    }

    /// Advice for when these voters are missing and the quorum tolerates only `spare` absences.
    fn advice_without(&self, missing: &[PeerKey], spare: usize, connected: usize) -> Vec<String> {
        let creator = self.creator.filter(|creator| missing.contains(creator));
        let back = match missing {
            [one] => format!("{} is back", self.who(one)),
            all => match all.len().saturating_sub(spare) {
                0 | 1 => "one of them is back".into(),
                several => format!("{several} of them are back"),
            },
        };
        let mut advice = vec![format!("training resumes automatically as soon as {back}")];
        if connected == 0 {
            advice.push("no other peer of this session answers: is this machine online?".into());
            advice.extend(self.has_end.then(|| {
                "if the session has ended meanwhile, this peer gets the result once another member runs `driftless serve`".into()
            }));
        }
        if creator.is_some() {
            advice.push(
                "if the creator's address or yours has changed, ask for a new invitation (`driftless invite`), stop \
                 this program and `driftless join` with the new invitation"
                    .into(),
            );
        }
        let gone = if missing.len() == 1 { "it is" } else { "they are" };
        advice.push(format!("if {gone} gone permanently: {}", self.remedy_without(missing)));
        advice
    }

    fn remedy_without(&self, missing: &[PeerKey]) -> String {
        let name = quoted(&self.name);
        match self.resetter.filter(|resetter| !missing.contains(resetter)) {
            Some(resetter) if resetter == self.me => {
                format!("`driftless reset {name} --yes` makes the reachable peers the new voters")
            }
            Some(_) => {
                let role = if self.resetter == self.creator { "creator" } else { "owner" };
                format!(
                    "the {role} can run `driftless reset --yes` to make the reachable peers the new voters"
                )
            }
            None => format!(
                "`driftless leave {name}`, then `driftless new {name}-2 --from {name}` creates a session \
                 that continues from here"
            ),
        }
    }
}

/// The message and remedy for an invitation that does not allow training.
fn uninvited(issuer: &str) -> (String, String) {
    (
        format!(
            "this peer only follows: its invitation is not from {issuer}, whose invitations alone allow \
             training, or it has the role follow, or has been revoked"
        ),
        format!(
            "to train as well, `driftless join` with an invitation that {issuer} creates with `driftless \
             invite`"
        ),
    )
}

fn plain(waiting: Waiting, say: impl Fn(Matter, bool, &str, &[&str]) -> Wait) -> Wait {
    match waiting {
        Waiting::Paused => say(
            Matter::Paused,
            false,
            "paused with `driftless pause`",
            &["`driftless resume` resumes training"],
        ),
        Waiting::Stopped => say(
            Matter::Stopped,
            false,
            "training stopped because the loss or the parameters are not finite, or for the reason in the last warning",
            &["`driftless resume` restarts from the session's latest parameters"],
        ),
        Waiting::Spent => say(
            Matter::Stopped,
            false,
            "training stopped because this site's privacy budget is used up",
            &["this peer still follows and votes; `driftless audit` lists the updates that it sent"],
        ),
        Waiting::Repair => say(
            Matter::Repair,
            true,
            "this peer's copy of the model state was damaged and is being rebuilt",
            &["training resumes automatically; if this happens again, this machine's memory or disk may \
                 be failing"],
        ),
        Waiting::Barred => say(
            Matter::Barred,
            false,
            "this peer has stopped signing: its folder seems to be an older copy, or is also running \
             somewhere else",
            &[
                "if the newer folder still exists, stop this peer and continue only with that folder",
                "if this is the only copy left, `driftless resume --vote` lets it take part again",
            ],
        ),
        // The other cases have their own obstacles, or mean that the round is not over.
        _ => say(Matter::Round, true, "the other peers have not finished this round yet", &[]),
    }
}

#[cfg(test)]
mod tests;
