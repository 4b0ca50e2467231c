//! Stores the members' totals and display names in the session's file `credit`.

use driftless_protocol::basics::wire;
use driftless_protocol::session::credit::Credit;
use driftless_protocol::session::message::Message;

use super::{SessionFolder, StoreError, plain};

const FILE: &str = "credit";

/// The stored totals. They are not certified and the voters have them too, so a damaged file counts as none.
pub fn read(folder: &SessionFolder) -> Option<Credit> {
    let bytes = plain::read(&folder.path().join(FILE), wire::HARD_LIMIT as u64).ok()?;
    match Message::from_reply_bytes(&bytes) {
        Ok(Message::Credit(credit)) => Some(credit),
        _ => None,
    }
}

/// Replaces the file. Its format is that of the message.
pub fn write(folder: &SessionFolder, credit: Credit) -> Result<(), StoreError> {
    folder.put(FILE, &Message::Credit(credit).to_bytes())
}
