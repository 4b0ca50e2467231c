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
    /// A request of a joiner that is still getting the session's files. The driver answers it.
    Downloading(DownloadState),
    /// The answer to `Downloading`: some of the other joiners.
    Downloaders(Vec<(PeerKey, DownloadState)>),
    /// The owner's request before it makes a member the sole voter. The driver answers it.
    GetUnreached,
    /// The answer to `GetUnreached`: up to 16 of the active members with which the sender has no data connection.
    Unreached(Vec<PeerKey>),
}

/// How far a joiner's download has come. All joiners of a session cut its files into the same pieces.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
#[non_exhaustive]
pub struct DownloadState {
    /// Its data plane addresses. There are none while it serves nothing.
    pub addresses: Vec<String>,
    /// One bit for each piece that it has, beginning with the lowest bit of the first byte.
    pub held: Vec<u8>,
    /// The pieces that it is getting from the session's creator.
    pub claimed: Vec<u32>,
}

impl DownloadState {
    /// The most pieces of a download.
    pub const MAX_PIECES: usize = 8192;
    /// The most joiners in an answer.
    pub const MAX_LISTED: usize = 8;

    fn is_bounded(&self) -> bool {
        self.addresses.len() <= limits::ADDRESSES
            && self.addresses.iter().all(|address| address.len() <= 64)
            && self.held.len() <= Self::MAX_PIECES / 8
            && self.claimed.len() <= 64
    }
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
    /// Whether a joiner is still getting the session's files. A complete session does not end meanwhile.
    HasDownloaders(bool),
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
    /// The most members in `Unreached`.
    #[doc(hidden)]
    pub const MAX_UNREACHED: usize = 16;

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        wire::encode(&(TAG, self))
    }

    /// Decodes a message. It fails for the bytes of a `Message`, and for a message of a later release.
    pub fn from_bytes(bytes: &[u8]) -> Result<ExtendedMessage, WireError> {
        match wire::decode("message", bytes, limits::MESSAGE)? {
            (TAG, message) if Self::is_bounded(&message) => Ok(message),
            (TAG, _) => Err(WireError::OutOfBounds { what: "message", field: "length" }),
            _ => Err(WireError::OutOfBounds { what: "message", field: "tag" }),
        }
    }

    fn is_bounded(&self) -> bool {
        match self {
            ExtendedMessage::Downloading(state) => state.is_bounded(),
            ExtendedMessage::Downloaders(all) => {
                all.len() <= DownloadState::MAX_LISTED && all.iter().all(|(_, state)| state.is_bounded())
            }
            ExtendedMessage::Unreached(members) => members.len() <= Self::MAX_UNREACHED,
            _ => true,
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
        let state = DownloadState { addresses: vec!["a".into()], held: vec![5], claimed: vec![1] };
        assert_eq!(ExtendedMessage::Downloading(state.clone()).to_bytes(), [40, 4, 1, 1, b'a', 1, 5, 1, 1]);
        assert_eq!(ExtendedMessage::Downloaders(Vec::new()).to_bytes(), [40, 5, 0]);
        assert_eq!(ExtendedMessage::GetUnreached.to_bytes(), [40, 6]);
        assert_eq!(ExtendedMessage::Unreached(Vec::new()).to_bytes(), [40, 7, 0]);
        let too_long = ExtendedMessage::Downloading(DownloadState { held: vec![0; 1025], ..state });
        assert!(ExtendedMessage::from_bytes(&too_long.to_bytes()).is_err());
        assert!(Message::from_bytes(&bytes).is_err());
        assert!(ExtendedMessage::from_bytes(&[39, 0, 1, 7]).is_err());
    }
}
