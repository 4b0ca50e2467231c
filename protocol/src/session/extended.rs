//! The inputs, outputs and messages that came after [`Input`](super::event::Input), [`Output`](super::event::Output) and
//! [`Message`](super::message::Message) were released. Programs match those exhaustively, so only the enums here may gain variants.

use bincode::{Decode, Encode};

use crate::agreed::block::{Change, ChangeRequest, Slot};
use crate::agreed::limits;
use crate::basics::identity::{PeerKey, Signed};
use crate::basics::wire::{self, WireError};
use crate::session::machines::worker::WorkDone;
use crate::session::message::Validation;

/// The tag of all extended messages on the wire, which follows the last one of `Message`.
const TAG: u32 = 40;

/// A control-plane message that is sent directly to a peer. Earlier releases ignore it.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
#[non_exhaustive]
pub enum ExtendedMessage {
    /// The sender will not be ready for this slot of a session with timed rounds, so the slot need not wait for it.
    Skip(Slot),
    /// Changes of the owner that enter one block together, or not at all. An empty list withdraws the sender's earlier ones.
    Changes(Vec<Signed<ChangeRequest>>),
    /// A voter has found that this peer cannot follow at the pace of the planned link. It goes to that peer and to the owner.
    TooSlow(PeerKey),
    /// A site's validation metrics, and those that its script has named, each as the bits of an f32.
    Metrics(Validation, Vec<(String, u32)>),
}

/// An input for [`Session::handle_extended`](super::Session::handle_extended).
#[derive(Debug)]
#[non_exhaustive]
pub enum ExtendedInput {
    /// A message has arrived from this peer.
    Message(PeerKey, ExtendedMessage),
    /// The owner's user asks for these changes together, in place of pending ones of the same settings. A rollback's blob must be
    /// in the store.
    Changes(Vec<Change>),
    /// The remainder of a command to the engine is done: of the encoding for this slot, or else of a checkpoint.
    Finished(Option<Slot>, WorkDone),
}

/// An output or event from [`Session::poll_extended`](super::Session::poll_extended). A driver may ignore those that it does not know.
#[derive(Debug)]
#[non_exhaustive]
pub enum ExtendedOutput {
    /// Send a message to these peers.
    Send(Vec<PeerKey>, ExtendedMessage),
    /// An update of this member was too long, and was scaled down or left out.
    Clipped(PeerKey),
}

impl ExtendedMessage {
    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        wire::encode(&(TAG, self))
    }

    /// Decodes a message. It fails for the bytes of a `Message`, and for a message of a later release.
    pub fn from_bytes(bytes: &[u8]) -> Result<ExtendedMessage, WireError> {
        match wire::decode("message", bytes, limits::MESSAGE)? {
            (TAG, message) => Ok(message),
            _ => Err(WireError::OutOfBounds { what: "message", field: "tag" }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::message::Message;

    #[test]
    fn an_extended_message_has_the_documented_bytes_and_is_no_released_message() {
        let (skip, bytes) = (ExtendedMessage::Skip(Slot { stream: 1, ordinal: 7 }), [40, 0, 1, 7]);
        assert_eq!(skip.to_bytes(), bytes);
        assert_eq!(ExtendedMessage::from_bytes(&bytes).unwrap(), skip);
        assert_eq!(ExtendedMessage::Changes(Vec::new()).to_bytes(), [40, 1, 0]);
        assert_eq!(ExtendedMessage::TooSlow(PeerKey([9; 32])).to_bytes(), [&[40, 2][..], &[9; 32]].concat());
        let plain =
            Validation { height: 5, rows: 10, loss: 0, accuracy: None, balanced_accuracy: None, auc: None };
        let named = ExtendedMessage::Metrics(plain, vec![("f1".into(), 7)]);
        assert_eq!(named.to_bytes(), [40, 3, 5, 10, 0, 0, 0, 0, 1, 2, b'f', b'1', 7]);
        assert!(Message::from_bytes(&bytes).is_err());
        assert!(ExtendedMessage::from_bytes(&[39, 0, 1, 7]).is_err());
    }
}
