//! Makes the node reachable, and says who can reach it.

use std::time::{Duration, Instant};

use driftless_protocol::Hash;
use libp2p::Multiaddr;
use serde_json::json;

use super::Foreground;
use super::hosted::Hosted;
use crate::daemon::local_socket::Request;
use crate::daemon::reach::{self, Changes, Verdict};
use crate::daemon::settings::Settings;
use crate::error::CommandError;
use crate::terminal::hints::with_dir;
use crate::terminal::report::short;
use driftless_runtime::session::node::RouterAnswer;

#[derive(Debug, Default)]
pub(crate) struct Reaching {
    /// Whether to print the verdict even if no port is opened.
    pub is_due: bool,
    /// The router's answer when that was last looked at.
    known: RouterAnswer,
}

/// Members that can reach this node have come back by then.
const SOLITUDE: Duration = Duration::from_secs(60);

impl Hosted {
    pub(super) fn solitude_warning(&self) -> Option<String> {
        self.solitude.filter(|(_, has_lasted)| *has_lasted).map(|_| {
            format!(
                "no other member of {} is connected. If this machine's address has changed, they cannot find it: send them a new \
                 invitation from `driftless invite`, with which they join again",
                self.name()
            )
        })
    }
}

impl Foreground {
    /// Asks the router to open the ports, or closes them if they would publish a session. Call it before a session is served.
    pub(super) async fn update_port_mappings(&mut self) {
        if let Some(when) = reach::when_to_ask_router(self.node.folder(), &self.config) {
            self.node.ask_router(when).await;
            // The port may be open again by the next report, with other sessions behind it.
            self.reaching.is_due |= self.reaching.known.is_open() && !self.node.router_answer().is_open();
        }
    }

    /// The verdict for a new session, which the caller prints. Its invitation has the public address after this.
    pub(crate) async fn first_verdict(&mut self) -> Verdict {
        let verdict = self.verdict(None).await;
        self.reaching.known = verdict.exposure.router;
        verdict
    }

    fn verdict(&self, about: Option<Hash>) -> impl Future<Output = Verdict> + use<> {
        let (node, config) = (self.node.clone(), self.config.clone());
        let live = self.live();
        // The node's start has checked the setting.
        let stun = reach::stun_server(&config).ok().flatten();
        let session = about.or(live.first().copied()).filter(|_| live.len() > 1).map(short);
        async move { Verdict { session, ..Verdict::new(node.exposure(stun).await, node.folder(), &config) } }
    }

    /// Prints the verdict if it is due, or if a port has been opened or lost.
    pub(super) fn report_reach(&mut self) {
        let answer = self.node.router_answer();
        let is_idle = self.sessions.values().all(|hosted| hosted.running.is_none());
        if answer == RouterAnswer::Pending || is_idle || self.stopping {
            return;
        }
        let before = std::mem::replace(&mut self.reaching.known, answer);
        if std::mem::take(&mut self.reaching.is_due)
            || answer != before && (answer.is_open() || before.is_open())
        {
            let (verdict, output) = (self.verdict(None), self.output);
            let is_new_address = answer.is_open() && ![answer, RouterAnswer::NotAsked].contains(&before);
            tokio::spawn(async move {
                let verdict = verdict.await;
                verdict.say(output);
                if is_new_address {
                    output.note(&format!(
                        "note: earlier invitations may lack this address; {} makes a new one",
                        verdict.invite("")
                    ));
                }
            });
        }
    }

    /// Notes since when a peer that invites has been without the members that it has had, and says once what they may need.
    pub(super) fn report_solitude(&mut self) {
        let me = self.node.key();
        for hosted in self.sessions.values_mut() {
            let is_alone = hosted.running.iter().any(|running| {
                let roster = running.control.roster();
                let had_others = roster.credit.totals.keys().any(|key| *key != me);
                running.status.borrow().status.invites && had_others && roster.connected.is_empty()
            });
            let is_alone = is_alone && !hosted.is_finished();
            let (since, was_said) = hosted.solitude.take().unwrap_or((Instant::now(), false));
            hosted.solitude = is_alone.then(|| (since, since.elapsed() >= SOLITUDE));
            if let Some(warning) = hosted.solitude_warning().filter(|_| !was_said) {
                self.output.note(&format!("note: {}", with_dir(&warning)));
            }
        }
    }

    /// Answers [`reach::ask`].
    pub(super) async fn serve_reach(&mut self, changes: Changes, request: Request) {
        if self.offline_since.is_some() {
            return request.answer(Err("the node is offline; `driftless status` says why".into()));
        }
        let about = match self.choose(request.question.session.as_deref()) {
            Ok(chosen) => self.live().into_iter().find(|session| chosen.contains(session)),
            Err(reason) => return request.answer(Err(reason)),
        };
        let bootstrap = match self.change_network(changes) {
            Ok(bootstrap) => bootstrap,
            Err(error) => return request.answer(Err(error.to_string())),
        };
        self.update_port_mappings().await;
        self.node.dial_early_replies();
        let (node, verdict) = (self.node.clone(), self.verdict(about));
        tokio::spawn(async move {
            node.enter(bootstrap).await;
            request.answer(Ok(vec![json!(verdict.await)]));
        });
    }

    /// Applies and stores the changes. Returns the bootstrap nodes that they name.
    fn change_network(&mut self, changes: Changes) -> Result<Vec<Vec<Multiaddr>>, CommandError> {
        let Changes { stun, bootstrap, publish } = changes;
        publish.then(|| reach::publish_all(self.node.folder())).transpose()?;
        let typed = Settings { bootstrap, stun, ..Settings::default() };
        if typed == Settings::default() {
            return Ok(Vec::new());
        }
        let config = typed.resolve(self.config.node.dir.clone())?;
        typed.remember_network(self.node.folder())?;
        if typed.bootstrap.is_empty() {
            return Ok(Vec::new());
        }
        self.config.bootstrap.clone_from(&config.bootstrap);
        Ok(config.bootstrap)
    }
}
