//! An [early invitation](Invitation::early) is printed before its session exists, so that all download the model at the same time.
//!
//! A file has the answer for its holders: first in a temporary folder of the command that prepares the session, and then in the
//! session's folder. Any node that runs in the data folder answers from there.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use driftless_network::control::ReplyHandle;
use driftless_protocol::agreed::invitation::Invitation;
use driftless_protocol::{Hash, PeerKey};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::joining::ANSWER;
use super::{Node, NodeError, Reply};
use crate::store::{Folder, SessionFolder};

const FILE: &str = "early-invitation.json";
/// The interval at which a joiner tries to reach the creator.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// What the creator's node says about an early invitation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EarlyAnswer {
    /// The session will start from this `model` on the Hub, which is `OWNER/NAME@COMMIT` and has this many `bytes` of weights.
    Preparing { model: String, bytes: u64 },
    /// The text of the session's own invitation.
    Ready(String),
    /// The session was never created, or has been removed.
    Unknown,
}

#[derive(Serialize, Deserialize)]
struct Record {
    /// What the invitation has in place of a session's ID.
    alias: Hash,
    answer: EarlyAnswer,
    /// The session's name and the early invitation's text, until the session exists.
    announced: Option<(String, String)>,
}

impl Record {
    /// A command that is still preparing has locked its record.
    fn read(folder: &SessionFolder) -> Option<Record> {
        let file = File::open(folder.path().join(FILE)).ok()?;
        let record: Record = serde_json::from_reader(std::io::BufReader::new(&file)).ok()?;
        (matches!(record.answer, EarlyAnswer::Ready(_)) || file.try_lock().is_err()).then_some(record)
    }

    fn write(&self, folder: &SessionFolder) -> Result<(), NodeError> {
        let text = serde_json::to_vec(self).map_err(|error| NodeError::Crashed(error.to_string()))?;
        Ok(folder.put(FILE, &text)?)
    }
}

/// The records of a data folder. One that is moving to its session is found in at least one place, and there last.
fn records(home: &Folder) -> Vec<(SessionFolder, Record)> {
    let with_record = |folder: SessionFolder| Record::read(&folder).map(|record| (folder, record));
    let temporary = std::fs::read_dir(home.path()).into_iter().flatten().flatten();
    let mut found: Vec<_> =
        temporary.filter_map(|entry| with_record(SessionFolder::at(entry.path()))).collect();
    found.extend(home.sessions().unwrap_or_default().into_iter().filter_map(with_record));
    found
}

/// What a data folder knows about the early invitation with this `alias`.
pub fn early_answer(home: &Folder, alias: Hash) -> EarlyAnswer {
    let found = records(home).into_iter().rfind(|(_, record)| record.alias == alias);
    found.map_or(EarlyAnswer::Unknown, |(_, record)| record.answer)
}

/// The early invitation of the session with this `name`, or of any session, that a command is still preparing.
pub fn announced_invitation(home: &Folder, name: Option<&str>) -> Option<String> {
    let mut announced = records(home).into_iter().filter_map(|(_, record)| record.announced);
    announced.find(|(own, _)| name.is_none_or(|name| name == own)).map(|(_, text)| text)
}

/// The folder for a reply to an early invitation.
pub fn folder_for_early(home: &Folder, reply: &Reply) -> Option<SessionFolder> {
    records(home).into_iter().rfind(|(_, record)| reply.is_for(record.alias)).map(|(folder, _)| folder)
}

/// Records in a `session`'s folder that an `early` invitation stands for this `invitation`.
pub fn resolve_early(session: &SessionFolder, early: &Invitation, invitation: &str) -> Result<(), NodeError> {
    Record { alias: early.session, answer: EarlyAnswer::Ready(invitation.into()), announced: None }
        .write(session)
}

/// An early invitation whose session is being prepared.
pub struct EarlyInvitation {
    pub invitation: Invitation,
    folder: SessionFolder,
    _lock: File,
}

impl EarlyInvitation {
    /// `folder` is a temporary one, directly in the data folder.
    pub fn announce(
        invitation: Invitation,
        (name, text): (&str, &str),
        folder: &Path,
        answer: EarlyAnswer,
    ) -> Result<Self, NodeError> {
        let folder = SessionFolder::at(folder);
        Record { alias: invitation.session, answer, announced: Some((name.into(), text.into())) }
            .write(&folder)?;
        let lock = File::open(folder.path().join(FILE)).and_then(|file| file.lock_shared().map(|()| file));
        Ok(EarlyInvitation { invitation, folder, _lock: lock.map_err(NodeError::Thread)? })
    }

    /// From now on, its holders get this `invitation`. The `session` takes over their replies.
    pub fn fulfil(self, session: &SessionFolder, invitation: &str) -> Result<(), NodeError> {
        resolve_early(session, &self.invitation, invitation)?;
        Ok(Reply::stored(&self.folder).iter().try_for_each(|reply| reply.store(session))?)
    }
}

/// Answers a request that has the `secret` of an early invitation.
pub(super) fn serve(home: &Folder, secret: &[u8], reply: ReplyHandle) {
    let (home, alias) = (home.clone(), Hash::of(secret));
    tokio::task::spawn_blocking(move || {
        reply.send(serde_json::to_vec(&early_answer(&home, alias)).unwrap_or_default())
    });
}

impl Node {
    /// Asks the creator about its early invitation. No other peer is told the secret, or believed.
    pub async fn ask_early(&self, invitation: &Invitation) -> Result<EarlyAnswer, NodeError> {
        let addresses = invitation.addresses.iter().filter_map(|address| address.parse().ok());
        let seed_addresses = self.keep(&addresses.map(|address| (None, address)).collect::<Vec<_>>());
        let creator: PeerKey = invitation.seats.first().copied().unwrap_or_default();
        let asking = async {
            let deadline = Instant::now() + ANSWER;
            while Instant::now() < deadline {
                let reply =
                    self.inner.control.request(invitation.session, creator, invitation.block.0.to_vec());
                if let Some(answer) = reply.await.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()) {
                    return Ok(answer);
                }
                tokio::time::sleep(ASK_AGAIN).await;
            }
            let tried = self.inner.router.tried();
            Err(NodeError::Unreachable(tried.text(super::private_addresses_note(invitation))))
        };
        tokio::select! {
            biased;
            answer = asking => answer,
            () = seed_addresses.keep_knocking() => unreachable!("dialling continues until the answer arrives"),
        }
    }

    /// Keeps dialling those who have replied to an early invitation. A session does that for its own replies.
    pub fn dial_early_replies(&self) {
        let preparing = records(self.folder()).into_iter().filter(|(folder, _)| !folder.exists());
        for reply in preparing.flat_map(|(folder, _)| Reply::stored(&folder)) {
            self.inner.control.keep(reply.key, reply.addresses());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_has_ended_no_longer_says_that_it_prepares() {
        let home = tempfile::tempdir().unwrap();
        let (temporary, home) = (tempfile::tempdir_in(&home).unwrap(), Folder::create(home.path()).unwrap());
        let invitation = Invitation::early(Hash([7; 32]), PeerKey([1; 32]), Vec::new());
        let (alias, answer) =
            (invitation.session, EarlyAnswer::Preparing { model: "a/b@c".into(), bytes: 9 });
        let early =
            EarlyInvitation::announce(invitation, ("job", "text"), temporary.path(), answer.clone()).unwrap();
        assert_eq!(early_answer(&home, alias), answer);
        assert_eq!(early_answer(&home, Hash([7; 32])), EarlyAnswer::Unknown);
        drop(early);
        assert_eq!(early_answer(&home, alias), EarlyAnswer::Unknown);
    }
}
