//! Handles requests from the local socket and the dashboard.

use driftless_platform::BlockingStream;
use driftless_protocol::Hash;
use driftless_protocol::session::event::{Command, Ending};
use serde_json::{Value, json};

use super::hosted::Running;
use super::{Foreground, Opening, changing, resetting};
use crate::daemon::local_socket::{Question, Request, Verb};
use crate::daemon::standing::{Standing, needs_yes};
use crate::terminal::report::short;
use driftless_runtime::offline;
use driftless_runtime::session::node::InvitationOptions;
use driftless_runtime::session::wait::Matter;
use driftless_runtime::store::Pause;

pub(super) type Answer = Result<Vec<Value>, String>;

impl Foreground {
    /// Answers a request, now or later.
    pub(super) async fn serve(&mut self, request: Request) {
        match request.question.command {
            Verb::Reach => {
                self.serve_reach(request.question.reach.clone().unwrap_or_default(), request).await
            }
            Verb::Overview => request.answer(Ok(vec![self.overview()])),
            Verb::Dashboard => request.answer(self.dashboard().map(|addresses| vec![addresses])),
            Verb::Set => {
                let changed = self.change_limits(&request.question.limits.clone().unwrap_or_default());
                self.steer().await;
                request.answer(changed.map(|()| vec![self.overview()]).map_err(|error| error.to_string()));
            }
            Verb::Inspect | Verb::Fetch => self.start_errand(request).await,
            Verb::Open => self.take_over(request),
            _ => self.serve_sessions(request).await,
        }
    }

    /// Serves the requests again that wait for a running session.
    pub(super) async fn serve_deferred(&mut self) {
        let running = self.sessions.values_mut().filter(|hosted| hosted.status().is_some());
        let requests: Vec<Request> = running.flat_map(|hosted| hosted.deferred.drain(..)).collect();
        for request in requests {
            self.serve(request).await;
        }
    }

    async fn serve_sessions(&mut self, request: Request) {
        let question = request.question.clone();
        let named = question.session.as_deref();
        let mut openings = self.openings();
        openings.retain(|opening| {
            named.is_none_or(|name| offline::names(name, &short(opening.session), &opening.name))
        });
        let chosen = match (self.choose(named), openings.first()) {
            (Err(reason), None) => return request.answer(Err(reason)),
            (chosen, _) => chosen.unwrap_or_default(),
        };
        if question.command == Verb::Status {
            let sessions = chosen.iter().filter_map(|session| self.sessions.get(session));
            let sessions = sessions.map(|hosted| self.status_object(hosted));
            return request.answer(Ok(sessions.chain(openings.iter().map(Opening::object)).collect()));
        }
        if let ([], Some(Opening { session, name, what, .. })) = (chosen.as_slice(), openings.first()) {
            if question.command == Verb::Stop
                && self.opening.as_ref().is_some_and(|own| own.session == *session)
            {
                self.stopping = true;
                return request.answer(Ok(confirmations(&question, &[*session])));
            }
            return request.answer(Err(format!(
                "{name} is not running yet ({what}); press Ctrl-C to stop it, and repeat the same command later to resume"
            )));
        }
        let live: Vec<Hash> = self.live().into_iter().filter(|session| chosen.contains(session)).collect();
        match (question.command, live.as_slice()) {
            (Verb::Stop, _) => request.answer(self.stop_chosen(&question, &chosen).await),
            (Verb::Pause | Verb::Resume, _) => request.answer(self.pause(&question, &live).await),
            (_, [one]) => self.serve_one(*one, request).await,
            (_, []) => request.answer(Err("the session has stopped".into())),
            _ => request.answer(Err("several sessions are running; name one".into())),
        }
    }

    async fn stop_chosen(&mut self, question: &Question, sessions: &[Hash]) -> Answer {
        self.waits &= question.session.is_some();
        let mut objects = confirmations(question, sessions);
        for (object, session) in objects.iter_mut().zip(sessions) {
            object["warning"] =
                self.standing(*session).and_then(|standing| standing.warning_at_stop()).into();
            self.end(*session).await;
        }
        Ok(objects)
    }

    async fn pause(&mut self, question: &Question, sessions: &[Hash]) -> Answer {
        let pause = (question.command == Verb::Pause).then_some(if question.offline {
            Pause::Offline
        } else {
            Pause::Training
        });
        for session in sessions {
            let Some(hosted) = self.sessions.get_mut(session) else { continue };
            hosted.pause = pause;
            // A session that is not paused may have stopped because it converged.
            if let Some(running) =
                hosted.running.as_ref().filter(|running| pause.is_none() && !running.is_paused)
            {
                running.control.command(Command::Resume).await;
            }
        }
        let stored =
            sessions.iter().try_for_each(|session| self.node.folder().session(*session).set_pause(pause));
        self.steer().await;
        stored.map_err(|error| {
            format!(
                "the command took effect, but a restart will undo it because it could not be saved: {error}"
            )
        })?;
        let mut objects = confirmations(question, sessions);
        for (object, session) in objects.iter_mut().zip(sessions).filter(|_| pause.is_none()) {
            if let Some(wait) = self.sessions.get(session).and_then(|hosted| hosted.held()) {
                object["note"] = format!("a limit still applies: {}", wait.text()).into();
            } else if self.sessions.get(session).is_some_and(|hosted| hosted.is_paused_by_owner()) {
                object["note"] =
                    "the owner has paused the whole session, and ends that with `driftless change --resume`"
                        .into();
            }
        }
        Ok(objects)
    }

    async fn serve_one(&mut self, session: Hash, mut request: Request) {
        let question = request.question.clone();
        let Some(hosted) = self.sessions.get_mut(&session) else { return };
        // A later command must not overtake one that waits.
        let must_wait = !hosted.deferred.is_empty()
            || hosted.running.iter().any(|running| !running.control.roster().is_restored);
        match (hosted.status(), hosted.held().filter(|_| hosted.is_offline())) {
            // During a replay, these would be checked against an earlier owner and earlier settings.
            (Some(_), _) if must_wait && matches!(question.command, Verb::Change | Verb::Revoke) => {
                return hosted.deferred.push(request);
            }
            (Some(_), _) => {}
            (None, Some(_))
                if question.command == Verb::Leave && question.yes && hosted.running.is_none() =>
            {
                self.conclude(session, Ok(Ending::Left));
                return request.answer(Ok(confirmations(&question, &[session])));
            }
            (None, Some(wait)) => {
                return request.answer(Err(format!("{} is {}", hosted.name(), wait.text())));
            }
            (None, None) => return hosted.deferred.push(request),
        }
        let first_voters = hosted.manifest.committee.initial_seats();
        let is_first_voter = |peer: &_| first_voters.contains(peer);
        let answer = match (question.command, request.stream.take()) {
            (Verb::Invite, _) => self.invite(session, question.guest, question.group),
            (Verb::Attach, Some(stream)) => self.attach(session, stream).map(|()| Vec::new()),
            (Verb::Revoke, _) => {
                let key = question.key.ok_or_else(|| "name the member or invitation to revoke".to_owned());
                match key.and_then(|key| self.revoke(session, key, question.yes)) {
                    Ok(answer) => {
                        return drop(tokio::spawn(async move { request.answer(Ok(vec![answer.await])) }));
                    }
                    Err(reason) => Err(reason),
                }
            }
            (Verb::Labels, _) if let Ok(running) = self.running(session) => {
                let (node, mut members) = (self.node.clone(), self.node.connected());
                members
                    .retain(|peer| running.control.roster().members.contains(peer) || is_first_voter(peer));
                return drop(tokio::spawn(async move {
                    let hashes = node.labels_from(session, members).await;
                    let hashes = hashes.and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
                    request.answer(Ok(vec![json!({ "labels": hashes })]));
                }));
            }
            (Verb::Change, _) if let Ok(running) = self.running(session) => {
                let answer = changing::change(running.control.clone(), self.node.key(), question);
                return drop(tokio::spawn(async move { request.answer(answer.await) }));
            }
            (Verb::Reset, _) if let (Some(voter), Ok(running)) = (question.voter, self.running(session)) => {
                let answer =
                    resetting::hand_vote(self.node.clone(), running.control.clone(), voter, question.yes);
                return drop(tokio::spawn(async move { request.answer(answer.await) }));
            }
            (Verb::Reset, _) if let Ok(running) = self.running(session) => {
                let (done, reset) = (
                    confirmations(&question, &[session]),
                    resetting::reset(running.control.clone(), question.seats),
                );
                return drop(tokio::spawn(async move { request.answer(reset.await.map(|()| done)) }));
            }
            _ => self.command(session, &question).await,
        };
        request.answer(answer);
    }

    async fn command(&mut self, session: Hash, question: &Question) -> Answer {
        let control = self.running(session)?.control.clone();
        let command = match question.command {
            Verb::Vote => Command::VoteAgain,
            Verb::Finish => Command::Finish,
            Verb::Leave => Command::Leave,
            verb => return Err(format!("{verb:?} is not a command of a session")),
        };
        let mut objects = confirmations(question, &[session]);
        if let Command::Finish | Command::Leave = command {
            let standing = self.standing(session);
            if let Some(harm) =
                standing.as_ref().and_then(Standing::harm_of_leaving).filter(|_| !question.yes)
            {
                return Err(needs_yes(&harm));
            }
            objects[0]["warning"] = standing.and_then(|standing| standing.warning_at_leave()).into();
            self.sessions.entry(session).and_modify(|hosted| hosted.is_ending = true);
        }
        control.command(command).await;
        Ok(objects)
    }

    pub(super) fn standing(&self, session: Hash) -> Option<Standing> {
        let running = self.sessions.get(&session).filter(|hosted| hosted.is_live())?.running.as_ref()?;
        Standing::running(&running.control.roster(), self.node.key())
    }

    /// The sessions that match a name or id prefix; all sessions if none is given.
    pub(super) fn choose(&self, name: Option<&str>) -> Result<Vec<Hash>, String> {
        let Some(name) = name else { return Ok(self.sessions.keys().copied().collect()) };
        let mut chosen: Vec<_> = self
            .sessions
            .iter()
            .filter(|(_, hosted)| offline::names(name, &hosted.id, hosted.name()))
            .collect();
        if chosen.iter().any(|(_, hosted)| hosted.is_live()) {
            chosen.retain(|(_, hosted)| hosted.is_live());
        }
        match chosen.as_slice() {
            [] => {
                let known: Vec<String> = self
                    .sessions
                    .values()
                    .map(|hosted| format!("{} ({})", hosted.id, hosted.name()))
                    .collect();
                Err(format!(
                    "no running session is called {name:?}; the running sessions are: {}",
                    known.join(", ")
                ))
            }
            [(session, _)] => Ok(vec![**session]),
            _ => Err(format!("{name:?} matches several sessions; give a longer prefix of the id")),
        }
    }

    pub(super) fn running(&self, session: Hash) -> Result<&Running, String> {
        self.sessions
            .get(&session)
            .and_then(|hosted| hosted.running.as_ref())
            .ok_or_else(|| "the session has stopped".into())
    }

    fn attach(&self, session: Hash, stream: BlockingStream) -> Result<(), String> {
        let script = self.running(session)?.control.script();
        let script = script.ok_or(
            "this node runs the session without a training script; end it with `driftless stop` first",
        )?;
        script.attach(stream)
    }

    fn invite(
        &self,
        session: Hash,
        restrictions: Option<InvitationOptions>,
        group: Option<u16>,
    ) -> Result<Vec<Value>, String> {
        let status = self.running(session)?.status.borrow().clone();
        let is_banned = status.wait.as_ref().is_some_and(|wait| wait.matter == Matter::ShownOut);
        if is_banned
            && self.sessions.get(&session).is_some_and(|hosted| hosted.manifest.features().revocable_readers)
        {
            return Err("this peer was removed from the session, so it cannot invite anyone".into());
        }
        let invitation = match (restrictions, group) {
            (None, None) => self.node.invitation(session, &status),
            _ => self.node.restricted_invitation(
                group.unwrap_or(1),
                restrictions.unwrap_or_default(),
                session,
                &status,
            ),
        };
        let invitation = invitation.map_err(|error| error.to_string())?;
        let text = invitation.to_text().map_err(|error| error.to_string())?;
        let note = self.node.cannot_invite(session, &status).map_err(|error| error.to_string())?;
        Ok(vec![json!({
            "session": short(session),
            "invitation": text,
            "lets_train": note.is_none(),
            "note": note,
        })])
    }
}

fn confirmations(question: &Question, sessions: &[Hash]) -> Vec<Value> {
    sessions
        .iter()
        .map(|session| json!({ "session": short(*session), "command": question.command }))
        .collect()
}
