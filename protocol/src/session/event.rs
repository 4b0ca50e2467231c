//! The interface of a session: its inputs, outputs, stored records and events.

use bincode::{Decode, Encode};

use super::machines::catch_up::AssembleJob;
use super::machines::consensus::WalRecord;
use super::machines::worker::{Work, WorkDone};
use super::message::{Message, SnapshotOffer};
use crate::agreed::block::{Announcement, CertifiedBlock, Change, Height, Reset, Slot};
use crate::agreed::state::{Page, State};
use crate::agreed::transition::{CandidateError, CandidateJob, Computed};
use crate::basics::identity::{Hash, PeerKey, Signed};
use crate::basics::time::Span;

/// An input from the driver to a session.
#[allow(clippy::large_enum_variant, reason = "most inputs are messages")]
#[derive(Debug)]
pub enum Input {
    /// A message whose sender the transport authenticated.
    Message {
        /// Who sent it.
        from: PeerKey,
        /// The message.
        message: Message,
    },
    /// A peer can be reached now.
    Connected(PeerKey),
    /// A peer cannot be reached any more.
    Disconnected(PeerKey),
    /// A reachable peer is now a different process.
    Restarted(PeerKey),
    /// A blob of others is complete and durable in the store: fetched, or pushed to us.
    BlobStored(Hash),
    /// A blob could not be fetched from any source.
    BlobFailed(Hash),
    /// A push ended; `to` are the peers that hold the blob now.
    Pushed {
        /// The blob.
        root: Hash,
        /// Who holds it.
        to: Vec<PeerKey>,
    },
    /// The last engine command has finished.
    WorkDone(WorkDone),
    /// The remainder of a command to the engine is done: of the encoding for this slot, or else of a checkpoint.
    RemainderDone(Option<Slot>, WorkDone),
    /// A candidate state was computed.
    Candidate {
        /// The job's id.
        id: u64,
        /// The state after the block, with what a voter needs besides.
        result: Result<Computed, CandidateError>,
    },
    /// A snapshot's pages were put together.
    Assembled(Result<Box<State>, String>),
    /// The state in memory turned out not to be the certified one.
    StateDamaged(String),
    /// The answer to `Reload`: what a restart would find, its snapshot the genesis state if there is
    /// no other; or why there is no state on disk.
    Reloaded(Result<Box<Recovered>, String>),
    /// A command from the peer's user.
    Command(Command),
    /// Like `Command::Reset`, with voters chosen by the user. This is needed if some voters are
    /// reachable but never vote.
    Reseat(Vec<PeerKey>),
    /// Revokes a member, or an invitation by its ticket's key. Only the session's owner, or a peer that may invite to a
    /// closed session, can do this.
    Revoke(PeerKey),
    /// A trainer has arrived. It starts from the outer parameters.
    TrainerAttached {
        /// The number of batches that it can take per step.
        ranks: u16,
        /// The size of its dataset, if the site has its own.
        rows: u32,
    },
    /// The trainer is gone, and with it the work that was not sent.
    TrainerDetached,
    /// The owner's user asks for these changes together, in place of pending ones of the same settings. A rollback's blob must be
    /// in the store.
    Changes(Vec<Change>),
    /// Whether a joiner is still getting the session's files. A complete session does not end meanwhile.
    HasDownloaders(bool),
}

/// What the peer's user may ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// Stop computing, keep following and voting.
    Pause,
    /// Compute again.
    Resume,
    /// Allow signing again: the user confirms that nothing else uses this key and that the newer folder
    /// is gone.
    VoteAgain,
    /// Complete the slot in flight, leave, end.
    Finish,
    /// Leave now, end.
    Leave,
    /// Save a checkpoint and end without leaving.
    Stop,
    /// Become a candidate for a seat, or withdraw. A candidate must be dialable and stay online.
    Stand(bool),
    /// Replace a committee that has lost its quorum with reachable members. Only the session's creator
    /// can do this.
    Reset,
}

/// What a session asks of its driver, to be acted on in order.
#[derive(Debug)]
pub enum Output {
    /// Write a record to disk. With `sync` it is a barrier: nothing after it may be acted on before this
    /// record, and every record before it, is durable.
    Persist {
        /// What to write.
        record: Record,
        /// Whether what follows waits for it.
        sync: bool,
    },
    /// Send to these peers, as far as they are connected. May be lost: statements are re-sent.
    Send {
        /// The receivers.
        to: Vec<PeerKey>,
        /// The message.
        message: Message,
    },
    /// Gossip to all peers in the session.
    Publish(Message),
    /// Fetch a blob; answered by `BlobStored` or `BlobFailed`.
    Fetch {
        /// The blob.
        root: Hash,
        /// Its exact length in bytes.
        length: u64,
        /// The peers that are likely to have it, best first.
        sources: Vec<PeerKey>,
    },
    /// Offer a blob until `copies` of the peers in `to` hold it, or one has and [`patience`] is over; answered by `Pushed`.
    Push {
        /// The blob.
        root: Hash,
        /// Candidates, best first.
        to: Vec<PeerKey>,
        /// How many of them shall hold it.
        copies: usize,
        /// A peer that does not hold it after this long is considered stalled, and the next candidate
        /// replaces it.
        within: Span,
    },
    /// Run this job on another thread; answered by `Candidate`.
    Evaluate(CandidateJob),
    /// Put a snapshot's pages together; answered by `Assembled`.
    Assemble(AssembleJob),
    /// When the next snapshot is stored, those below this height go (but one older than it stays).
    Retain {
        /// The oldest height that is still needed.
        from: Height,
    },
    /// Read back what is on disk; answered by `Reloaded`.
    Reload,
    /// Let the engine do this; answered by `WorkDone`. At most one at a time.
    Work(Work),
    /// Cancel the fetches and pushes of these blobs. No answer is sent.
    Cancel(Vec<Hash>),
    /// These blobs are not needed any more.
    Forget(Vec<Hash>),
    /// Something a person or a log may want to know.
    Event(Event),
    /// An update of this member was too long, and was scaled down or left out.
    Clipped(PeerKey),
    /// The session ended; only notices follow.
    Finished(Ending),
}

impl Output {
    /// Whether nothing depends on it, so that it comes after all other outputs of a call.
    pub fn is_notice(&self) -> bool {
        matches!(self, Output::Clipped(_))
            || matches!(self, Output::Send { message, .. } if message.is_notice())
    }
}

/// The timeout of a push to several peers, given the time `first` until the first of them held the blob.
/// Pushes that share a link finish nearly together and are all waited for, so that the author's link is
/// free for later requests. If the others are far slower, one copy is enough.
pub fn patience(first: Span) -> Span {
    Span(first.0.saturating_add(first.0 / 4)).max(Span::seconds(2))
}

/// The bandwidth, in bytes per second, below which a fetch switches to its next source. Several fetches
/// share a source's link, so it is a fraction of the manifest's `slowest_link`. A member with a far
/// slower link would otherwise delay all that fetch from it.
pub fn least_rate(slowest_link: u64) -> u64 {
    slowest_link / 8
}

/// A record that a session asks its driver to store.
#[derive(Debug, Clone)]
pub enum Record {
    /// An own contribution, before it is announced.
    Blob {
        /// Its name.
        root: Hash,
        /// Its bytes.
        bytes: Vec<u8>,
    },
    /// What this peer signed for a slot, before it is sent: never sign another.
    Signed(Signed<Announcement>),
    /// An input or statement of the running consensus height.
    Wal(WalRecord),
    /// A certified block, before it is applied. The WAL of its height ends with it.
    Block(CertifiedBlock),
    /// A snapshot: the state as of a certified block.
    Snapshot(Snapshot),
    /// Blocks that changed the seats, on the way to a snapshot: a peer keeps all of them.
    Seatings(Vec<CertifiedBlock>),
    /// Another peer's snapshot whose pages are being fetched. It is void once an equally new one is
    /// stored.
    Offer(SnapshotOffer),
    /// Local training state.
    Checkpoint(Checkpoint),
    /// Why this key may not sign in this session, or that it may again.
    Bar(Option<Bar>),
    /// A reset of the committee, stored before anything is signed for the new generation.
    Reset(Signed<Reset>),
}

/// A block on signing with a key in a session, until the user lifts it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Bar {
    /// The blocked key. Another key in the same folder is not affected.
    pub key: PeerKey,
    /// What was found, and what to do, for its user.
    pub reason: String,
    /// The user has lifted the block, but the height and slots that were open then have not ended yet.
    pub lifted: bool,
}

/// A state on disk.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The block whose digest the state has; `None` for the genesis state.
    pub block: Option<CertifiedBlock>,
    /// The state (its pages are shared, not copied).
    pub state: State,
}

impl Snapshot {
    /// The snapshot's height.
    pub fn height(&self) -> Height {
        self.state.control.height
    }

    /// Its pages in digest order.
    pub fn pages(&self) -> impl Iterator<Item = &Page> {
        self.state.pages()
    }
}

/// Local training state: never replicated, never trusted.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    /// The height it belongs to.
    pub height: Height,
    /// The scheduler's part and the engine's part, opaque to the store.
    pub bytes: Vec<u8>,
}

/// What a driver found on disk when it starts again.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The newest complete snapshot, as a state whose digest was checked; none for a new session.
    pub snapshot: Option<Snapshot>,
    /// Heights of all snapshots on disk, ascending.
    pub snapshots: Vec<Height>,
    /// Another peer's snapshot whose pages were being fetched, if it is newer.
    pub offer: Option<SnapshotOffer>,
    /// All later certified blocks in order.
    pub blocks: Vec<CertifiedBlock>,
    /// The log of the height after the last block.
    pub wal: Vec<WalRecord>,
    /// Announcements this peer signed for slots that may still be open.
    pub signed: Vec<Signed<Announcement>>,
    /// The newest checkpoint that passes its checks.
    pub checkpoint: Option<Checkpoint>,
    /// Why this key signs nothing, if so.
    pub bar: Option<Bar>,
    /// The creator's latest reset of the committee.
    pub reset: Option<Signed<Reset>>,
}

/// Something that happened, for people and logs.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// This peer became a member.
    Joined {
        /// The height that admitted it.
        height: Height,
    },
    /// This peer is no longer a member.
    Removed {
        /// The height that removed it.
        height: Height,
    },
    /// Inner steps were done.
    Trained {
        /// Inner steps so far.
        step: u64,
        /// Mean loss of the last ones, in nats per token.
        loss: f32,
        /// Steps per second, in thousandths.
        speed: u32,
    },
    /// A contribution was announced.
    Announced {
        /// Its slot.
        slot: Slot,
        /// Its blob.
        root: Hash,
        /// Length of the blob in bytes.
        length: u64,
    },
    /// A certified block was applied.
    Block {
        /// Its height.
        height: Height,
        /// The digest of the state after it.
        digest: Hash,
        /// The slots it closed, each with the number of contributions counted.
        closed: Vec<(Slot, usize)>,
        /// Tokens counted so far.
        tokens: u64,
        /// Contributions that this block counted, times their encoded length, in bytes.
        counted_bytes: u64,
        /// Whether the session's `stop_at` is reached.
        last: bool,
    },
    /// An issuer revoked a member or an invitation.
    Revoked {
        /// The peer's key, or the ticket's.
        key: PeerKey,
        /// The height of the block that says so.
        height: Height,
    },
    /// The outer parameters were evaluated.
    Evaluated {
        /// The height of the parameters.
        height: Height,
        /// Nats per predicted byte (or token) of the validation text, or per row.
        loss: f64,
        /// The accuracy, for classification.
        accuracy: Option<f64>,
    },
    /// A site reported metrics on its validation set.
    HeldOut {
        /// The site.
        member: PeerKey,
        /// The height of the parameters.
        height: Height,
        /// As of [`Event::Evaluated`].
        loss: f64,
        /// The accuracy, for classification.
        accuracy: Option<f64>,
    },
    /// The voters change from the next height on.
    Seats {
        /// The height that changed them.
        height: Height,
        /// How many there are.
        seats: usize,
        /// Whether this peer has one.
        seated: bool,
    },
    /// The session's creator reset the committee.
    Reset {
        /// The new generation.
        generation: u32,
        /// The height from which it continues.
        height: Height,
        /// The new seats.
        seats: usize,
    },
    /// Training waits for something.
    Waiting(Waiting),
    /// Something is wrong that the session survives.
    Warning(String),
    /// A peer cannot follow the session at the pace of its planned link.
    TooSlow {
        /// This peer, or another one if this is the owner.
        peer: PeerKey,
        /// The finding and its remedies.
        warning: String,
    },
    /// The metrics of a running session's model on the validation samples of this many sites together.
    Validated {
        /// The number of sites.
        sites: usize,
        /// The metrics.
        metrics: super::message::Validation,
    },
    /// A member has declared that it adds noise. The driver reports it.
    AddsNoise {
        /// The member.
        member: PeerKey,
        /// Its differential privacy.
        noise: crate::agreed::membership::Noise,
    },
    /// Catching up: blocks or pages to go.
    CatchingUp {
        /// Our height.
        height: Height,
        /// The height we know of.
        target: Height,
    },
    /// The owner has changed the session. A ban is reported as [`Event::Revoked`].
    Changed {
        /// The height of the block that has the change.
        height: Height,
        /// The change.
        change: Change,
    },
}

/// Why training is not running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Waiting {
    /// Training is running.
    No,
    /// For a certificate of the slot in flight.
    Certificate,
    /// For membership, a lease, or selection.
    Turn,
    /// The user paused it.
    Paused,
    /// Training stopped itself: the loss or the parameters are not finite.
    Stopped,
    /// Training stopped itself: this peer's differential privacy budget is used up.
    Spent,
    /// Too few voters answer.
    Quorum,
    /// The chain is behind the others'.
    CatchUp,
    /// The state turned out to be wrong, and is rebuilt.
    Repair,
    /// This key may not sign until the user allows it.
    Barred,
}

/// How a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// `stop_at` was reached.
    Complete,
    /// This peer left the session.
    Left,
    /// This peer stopped and can resume later.
    Stopped,
}
