//! Handles requests from the local socket: `status`, `pause`, `resume`, `finish`, `leave`, `invite` and
//! `revoke`.

use std::os::unix::net::UnixStream;

use driftless_protocol::Hash;
use driftless_protocol::session::event::Command;
use serde_json::{Value, json};

use super::shown::state_label;
use super::{Foreground, Opening, Running};
use crate::cli::commands::sessions::needs_yes;
use crate::cli::local_socket::{Request, Verb};
use crate::cli::report::short;
use crate::offline;
use crate::session::node::InvitationOptions;

impl Running {
    /// The number of other members, if the session cannot continue without this peer.
    fn needed_by(&self) -> Option<usize> {
        let core = &self.status.borrow().status;
        let others = core.members.saturating_sub(usize::from(core.member));
        let over = self.stop_at.is_some_and(|stop_at| core.tokens >= stop_at);
        (core.all_needed && core.voter && others > 0 && !over).then_some(others)
    }
}

impl Foreground {
    /// Answers the local socket.
    pub(super) async fn serve(&mut self, mut request: Request) {
        let question = request.question.clone();
        let named = question.session.as_deref();
        let opening = self.opening.as_ref().filter(|opening| {
            named.is_none_or(|name| offline::names(name, &short(opening.session), &opening.name))
        });
        if let Some(opening) = opening
            && (named.is_some() || self.sessions.is_empty())
        {
            return request.answer(match question.command {
                Verb::Status => Ok(vec![opening.object()]),
                _ => Err(format!(
                    "{} is not running yet ({}); press Ctrl-C to stop it, and repeat the same command later \
                     to resume",
                    opening.name, opening.what
                )),
            });
        }
        let chosen = match self.choose(question.session.as_deref()) {
            Ok(chosen) => chosen,
            Err(reason) => return request.answer(Err(reason)),
        };
        let command = match question.command {
            Verb::Status => {
                let running = chosen.iter().map(|session| self.status_object(*session));
                return request.answer(Ok(running.chain(opening.map(Opening::object)).collect()));
            }
            Verb::Invite => {
                let result = match chosen.as_slice() {
                    [one] => self.invite(*one, question.guest, question.group),
                    _ => Err("several sessions are running; name one".into()),
                };
                return request.answer(result);
            }
            Verb::Revoke => {
                let result = match (chosen.as_slice(), question.key) {
                    ([one], Some(key)) => self.revoke(*one, key, question.yes),
                    (_, None) => Err("name the member or invitation to revoke".into()),
                    _ => Err("several sessions are running; name one".into()),
                };
                return match result {
                    Ok(answer) => drop(tokio::spawn(async move { request.answer(Ok(vec![answer.await])) })),
                    Err(reason) => request.answer(Err(reason)),
                };
            }
            Verb::Attach => {
                let result = match (chosen.as_slice(), request.stream.take()) {
                    ([one], Some(stream)) => self.attach(*one, stream),
                    _ => Err("several sessions are running; name one".into()),
                };
                return request.answer(result.map(|()| Vec::new()));
            }
            Verb::Stop => Command::Stop,
            Verb::Pause => Command::Pause,
            Verb::Resume => Command::Resume,
            Verb::Vote => Command::VoteAgain,
            Verb::Finish => Command::Finish,
            Verb::Leave => Command::Leave,
            Verb::Reset => Command::Reset,
        };
        let ends = matches!(command, Command::Finish | Command::Leave);
        let one = ends || matches!(command, Command::VoteAgain | Command::Reset);
        if one && chosen.len() > 1 {
            return request.answer(Err("several sessions are running; name one".into()));
        }
        let others = chosen.iter().filter_map(|session| self.sessions.get(session)?.needed_by()).max();
        if let (true, false, Some(others)) = (ends, question.yes, others) {
            return request.answer(Err(needs_yes(others)));
        }
        for session in &chosen {
            let Some(running) = self.sessions.get(session) else { continue };
            match (command, question.seats.as_slice()) {
                (Command::Reset, seats @ [_, ..]) => running.control.reseat(seats.to_vec()).await,
                _ => running.control.command(command).await,
            };
        }
        if matches!(command, Command::Pause | Command::Resume) {
            let record =
                |session: &Hash| self.node.folder().session(*session).set_paused(command == Command::Pause);
            if let Err(error) = chosen.iter().try_for_each(record) {
                return request.answer(Err(format!(
                    "the command took effect, but a restart will undo it because it could not be saved: {error}"
                )));
            }
        }
        let object = |session: &Hash| json!({ "session": short(*session), "command": question.command });
        let objects = chosen.iter().map(object).collect();
        request.answer(Ok(objects));
    }

    /// The sessions that match a name or id prefix; all sessions if none is given.
    fn choose(&self, name: Option<&str>) -> Result<Vec<Hash>, String> {
        let Some(name) = name else { return Ok(self.sessions.keys().copied().collect()) };
        let fits = |(session, running): &(&Hash, &Running)| {
            offline::names(name, &short(**session), &running.status.borrow().name)
        };
        let chosen: Vec<Hash> = self.sessions.iter().filter(fits).map(|(session, _)| *session).collect();
        match chosen.len() {
            0 => {
                let known: Vec<String> = self
                    .sessions
                    .iter()
                    .map(|(session, running)| {
                        format!("{} ({})", short(*session), running.status.borrow().name)
                    })
                    .collect();
                Err(format!(
                    "no running session is called {name:?}; the running sessions are: {}",
                    known.join(", ")
                ))
            }
            1 => Ok(chosen),
            _ => Err(format!("{name:?} matches several sessions; give a longer prefix of the id")),
        }
    }

    fn attach(&self, session: Hash, stream: UnixStream) -> Result<(), String> {
        let running = self.sessions.get(&session).filter(|running| running.outcome.is_none());
        let script = running.ok_or("the session has stopped")?.control.script();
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
        let running = self.sessions.get(&session).ok_or("the session has stopped")?;
        let status = running.status.borrow().clone();
        let invitation = match (restrictions, group) {
            (None, None) => self.node.invitation(session, &status),
            _ => self.node.invitation_for_group(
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

    fn status_object(&self, session: Hash) -> Value {
        let Some(running) = self.sessions.get(&session) else { return json!({}) };
        let status = running.status.borrow();
        let core = &status.status;
        json!({
            "session": short(session),
            "name": status.name,
            "state": state_label(&status, running.stop_at),
            "wait": status.wait,
            "height": core.height,
            "digest": core.digest,
            "tokens": core.tokens,
            "stop_at": running.stop_at,
            "members": core.members,
            "member": core.member,
            "voter": core.voter,
            "seats": core.seats.len(),
            "step": core.step,
            "loss": status.loss,
            "steps_per_second": status.steps_per_second,
            "tokens_per_second": status.tokens_per_second,
            "connected": status.connected,
            "bytes_sent": status.bytes_sent,
            "bytes_received": status.bytes_received,
            "disk_use": status.disk_use,
            "warning": status.warning,
            "barred": core.barred,
            "disk": status.disk,
            "ended": running.outcome.is_some(),
            "socket": self.node.folder().socket().to_string_lossy(),
        })
    }
}
