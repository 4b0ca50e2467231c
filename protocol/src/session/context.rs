//! The state that all parts of a session share: this peer's identity and options, the certified head,
//! the reachable peers, and the output queue.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::event::{Event, Output, Record};
use super::ground::Ground;
use super::machines::consensus::Seats;
use super::machines::writes::Writes;
use super::message::Message;
use crate::agreed::block::{Block, CertifiedBlock, Closing, Height, Item, Reset};
use crate::agreed::charter::Charter;
use crate::agreed::committee::{Committee, MAX_SEATS};
use crate::agreed::election::{self, Sitting};
use crate::agreed::invitation::Ticket;
use crate::agreed::limits;
use crate::agreed::membership::MAX_MEMBERS;
use crate::agreed::state::{Page, State};
use crate::agreed::transition::{self, Parent, Plan};
use crate::basics::holdings::{Tell, report_size};
use crate::basics::identity::{Hash, PeerKey, Scope, Signed, Signer};
use crate::basics::mutant::Mutant;
use crate::basics::time::{Span, Time};

/// The limit on reachable peers that are tracked: all members, and as many non-members.
pub(super) const MAX_IN_REACH: usize = 2 * MAX_MEMBERS;
/// The most blobs of queued blocks that are fetched at a time.
pub(super) const MAX_BLOBS_AHEAD: usize = 128;
/// A voter that sends nothing for this long, not even its head, is considered absent.
pub(super) const SILENT: Span = Span::seconds(25);
/// The limit on joins, leaves and bans that wait for a block.
pub(super) const MAX_PENDING: usize = 256;
/// The most proposals that wait to be checked: one for each attempt whose proposal consensus keeps.
pub(super) const MAX_CHECKING: usize = 32;

/// Outputs of one call beside fetches: records, statements and events.
const FEW: usize = 1024;

/// A peer's local options for a session.
#[derive(Debug, Clone)]
pub struct Options {
    /// Contribute (ask for membership); a follower only applies blocks.
    pub contribute: bool,
    /// Whether to be a candidate for a seat, which requires being dialable and staying online. `None`
    /// while that is unknown; this peer's earlier statement then stays in force.
    pub stand: Option<bool>,
    /// The invitation's height and the voters at that height. A chain that disagrees is a different
    /// chain.
    pub invited: Option<(Height, Vec<PeerKey>)>,
    /// The invitation's ticket, where admission asks for one.
    pub ticket: Option<Ticket>,
    /// Never forget a blob, so that `verify --replay` goes back to genesis.
    pub keep_history: bool,
    /// Stream-0 slots between two checkpoints.
    pub checkpoint_every: u32,
    /// Bytes that may be written in a day; snapshots and checkpoints are as rare as it takes.
    pub writes_per_day: u64,
    /// Run on after the last block, for peers that were offline then, until a command ends the session.
    pub keeps_serving: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            contribute: true,
            stand: None,
            invited: None,
            ticket: None,
            keep_history: false,
            checkpoint_every: 4,
            writes_per_day: WRITES_PER_DAY,
            keeps_serving: false,
        }
    }
}

/// The default daily write budget, chosen to spare a home machine's disk: 20 GB.
pub const WRITES_PER_DAY: u64 = 20_000_000_000;

/// Absent voters that are needed for a quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Absence {
    /// The absent voters, and when each was last heard; `None` if not since this peer started.
    pub away: Vec<(PeerKey, Option<Time>)>,
    /// How many vote, this peer included if it does.
    pub voters: usize,
    /// The quorum.
    pub needed: usize,
}

/// The shared state that every part receives.
pub(super) struct Context {
    pub charter: Arc<Charter>,
    pub signer: Signer,
    pub me: PeerKey,
    pub options: Options,
    /// The certified head: the state and the hash of the block that led to it. Only `Session::adopt` moves it.
    pub state: State,
    pub head: Hash,
    /// When the head was applied here.
    pub head_at: Time,
    /// The creator's latest reset of the committee.
    pub reset: Option<Signed<Reset>>,
    pub connected: BTreeSet<PeerKey>,
    /// When each voter last sent a message. A connection can outlive the process behind it.
    heard_at: BTreeMap<PeerKey, Time>,
    /// The disk's daily budget.
    pub writes: Writes,
    pub outputs: VecDeque<Output>,
    /// The outputs that follow all others.
    pub notices: VecDeque<Output>,
}

impl Context {
    pub(super) fn new(
        now: Time,
        charter: Arc<Charter>,
        signer: Signer,
        options: Options,
        state: State,
        head: Hash,
    ) -> Context {
        let me = signer.key();
        let issuer = charter.token_issuer().unwrap_or_default();
        // An invitation that only allows following is treated as none.
        let ticket = options.ticket.filter(|ticket| ticket.lets_contribute(charter.session, issuer, me));
        Context {
            charter,
            signer,
            me,
            state,
            head,
            head_at: now,
            reset: None,
            connected: BTreeSet::new(),
            heard_at: BTreeMap::new(),
            writes: Writes::new(now, options.writes_per_day),
            options: Options { ticket, ..options },
            outputs: VecDeque::new(),
            notices: VecDeque::new(),
        }
    }

    pub(super) fn ground(&self) -> Ground<'_> {
        Ground { charter: &self.charter, state: &self.state, head: self.head }
    }

    pub(super) fn scope(&self) -> Scope {
        self.ground().scope()
    }

    fn parent(&self) -> Parent<'_> {
        Parent { state: &self.state, hash: self.head }
    }

    pub(super) fn height(&self) -> Height {
        self.state.control.height
    }

    /// Whether the head is the session's last block.
    pub(super) fn is_complete(&self) -> bool {
        self.charter.is_complete(&self.state.control)
    }

    /// Whether a coordinator accepts updates asynchronously (FedCompass).
    pub(super) fn is_federated(&self) -> bool {
        self.state.control.coordination().is_some()
    }

    pub(super) fn is_elected(&self) -> bool {
        matches!(self.charter.manifest.committee, Committee::Elected { .. })
    }

    pub(super) fn is_member(&self) -> bool {
        self.state.control.index_of(&self.me).is_some()
    }

    pub(crate) fn counts_me(&self, closing: &Closing) -> bool {
        let me = self.state.control.index_of(&self.me);
        closing.counted.iter().any(|counted| Some(usize::from(counted.member)) == me)
    }

    /// Plans a new block on the head.
    pub(crate) fn compose(&self, items: &mut Vec<Item>) -> Result<Plan, transition::Invalid> {
        transition::compose(&self.charter, self.parent(), items)
    }

    /// Checks a block's place and items on the head.
    pub(super) fn plan(&self, block: &Block) -> Result<Plan, transition::Invalid> {
        transition::continues(self.parent(), block)?;
        transition::check(&self.charter, self.parent(), &block.items)
    }

    pub(super) fn is_voter(&self) -> bool {
        match self.adopted_reset() {
            Some(reset) => reset.content.seats.contains(&self.me),
            None => self.state.control.seat_of(&self.me).is_some(),
        }
    }

    /// The voters of the next height.
    pub(super) fn voters(&self) -> &[PeerKey] {
        self.adopted_reset().map_or(&self.state.control.seats, |reset| &reset.content.seats)
    }

    pub(super) fn seats(&self) -> Seats {
        let quorum = self.charter.manifest.committee.quorum_rule();
        let control = &self.state.control;
        let keys = self.voters().to_vec();
        if self.adopted_reset().is_some() {
            return Seats { keys, quorum, unheard: control.convicted.clone(), silent: Vec::new() };
        }
        let left = keys.iter().filter(|key| control.seat_of(key).is_none());
        let unheard = control.convicted.iter().chain(left).copied().collect();
        let silent = self.silent_voters();
        Seats { keys, quorum, unheard, silent }
    }

    /// Voters that have not been there lately.
    fn silent_voters(&self) -> Vec<PeerKey> {
        let control = &self.state.control;
        election::silent_seats(control).map(|seat| control.seats[seat]).collect()
    }

    /// The reset that the next block begins with.
    pub(crate) fn adopted_reset(&self) -> Option<&Signed<Reset>> {
        self.reset.as_ref().filter(|reset| {
            let Reset { generation, height, parent, .. } = reset.content;
            generation > self.state.control.generation
                && (height, parent) == (self.height(), self.head)
                && self.may_reset(reset.by)
        })
    }

    pub(crate) fn may_reset(&self, key: PeerKey) -> bool {
        self.charter.resetter(&self.state.control) == Some(key)
    }

    /// The voters of the next height that have neither left nor been banned.
    pub(super) fn remaining_voters(&self) -> Vec<PeerKey> {
        let remains =
            |key: &PeerKey| self.adopted_reset().is_some() || self.state.control.seat_of(key).is_some();
        self.voters().iter().copied().filter(remains).collect()
    }

    /// The generation of votes on the next height.
    pub(super) fn generation(&self) -> u32 {
        let control = &self.state.control;
        self.adopted_reset().map_or(control.generation, |reset| reset.content.generation)
    }

    pub(crate) fn vote_scope(&self) -> Scope {
        Scope { session: self.charter.session, generation: self.generation() }
    }

    /// Whether a quorum of the head's voters certified a later block.
    pub(super) fn is_certified(&self, certified: &CertifiedBlock) -> bool {
        Mutant::BelievesCertificates.lives()
            || Sitting::of(&self.state.control).certifies(&self.charter, certified)
    }

    /// The voters that sign the certificate of the block after the head.
    pub(crate) fn certifiers<'a>(&'a self, certified: &'a CertifiedBlock) -> &'a [PeerKey] {
        let seats = &self.state.control.seats;
        certified.block.reset().map_or(seats, |reset| &reset.content.seats)
    }

    /// Records a message from a voter. Former voters are forgotten.
    pub(super) fn hear(&mut self, now: Time, voter: PeerKey) {
        if self.heard_at.len() >= MAX_SEATS && !self.heard_at.contains_key(&voter) {
            let voters: BTreeSet<PeerKey> = self.voters().iter().copied().collect();
            self.heard_at.retain(|key, _| voters.contains(key));
        }
        self.heard_at.insert(voter, now);
    }

    /// Whether a voter sent a message recently.
    pub(crate) fn speaks(&self, now: Time, key: &PeerKey) -> bool {
        let heard = self.heard_at.get(key).is_some_and(|at| now.since(*at) < SILENT);
        heard && self.connected.contains(key)
    }

    /// The other voters that can be reached.
    pub(crate) fn other_voters(&self) -> Vec<PeerKey> {
        self.voters().iter().filter(|key| **key != self.me && self.connected.contains(key)).copied().collect()
    }

    /// A pseudorandom number for a key and a topic. It differs between peers, so that they make different choices.
    pub(super) fn rank(&self, key: &PeerKey, topic: &Hash) -> Hash {
        Hash::of([self.me.0, key.0, topic.0].as_flattened())
    }

    /// Puts keys into the order of their ranks.
    pub(super) fn shuffle(&self, keys: &mut [PeerKey], topic: &Hash) {
        keys.sort_by_cached_key(|key| self.rank(key, topic));
    }

    /// Whether voters download an update from those that it was pushed to, and not from its author.
    pub(crate) fn voters_forward(&self) -> bool {
        self.charter.manifest.forwarding || self.state.control.has_fast_voters()
    }

    /// The other voters that can be reached, in the order of their ranks.
    pub(crate) fn shuffled_voters(&self, topic: &Hash) -> Vec<PeerKey> {
        let mut voters = self.other_voters();
        self.shuffle(&mut voters, topic);
        voters
    }

    /// The silent voters, if the others do not form a quorum.
    pub(super) fn absence(&self, now: Time) -> Option<Absence> {
        let (voters, needed) = (self.remaining_voters(), self.charter.quorum(self.voters().len()));
        let away = voters.iter().filter(|key| **key != self.me && !self.speaks(now, key));
        let away: Vec<_> = away.map(|key| (*key, self.heard_at.get(key).copied())).collect();
        (voters.len() - away.len() < needed).then_some(Absence { away, voters: voters.len(), needed })
    }

    /// Whether a quorum of voters sent messages recently.
    pub(crate) fn hears_quorum(&self, now: Time) -> bool {
        // What was certified a moment ago was decided by a quorum.
        now.since(self.head_at) < SILENT || self.absence(now).is_none()
    }

    /// Queues an output.
    pub(super) fn output(&mut self, output: Output) {
        if output.is_notice() { &mut self.notices } else { &mut self.outputs }.push_back(output);
    }

    pub(super) fn event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    pub(super) fn warn(&mut self, text: String) {
        self.event(Event::Warning(text));
    }

    pub(super) fn send(&mut self, to: Vec<PeerKey>, message: Message) {
        if !to.is_empty() {
            self.output(Output::Send { to, message });
        }
    }

    /// Has a record written, durably before anything that follows.
    pub(super) fn persist(&mut self, record: Record) {
        self.outputs.push_back(Output::Persist { sync: true, record });
    }

    /// The download time of these pages at the session's minimum bandwidth.
    pub(crate) fn longest_download<'a>(&self, pages: impl Iterator<Item = &'a Page>) -> Span {
        Span::seconds(page_bytes(pages) / self.charter.manifest.slowest_link.max(1) + 1)
    }

    pub(super) fn holdings(&self, to: Tell<'_>) {
        report_size(to, "reachable peers", self.connected.len(), MAX_IN_REACH);
        report_size(to, "voters heard", self.heard_at.len(), MAX_SEATS);
        report_size(
            to,
            "outputs of one call",
            self.outputs.len() + self.notices.len(),
            self.fetched_at_most() + FEW,
        );
        self.charter.cache.holdings(to);
    }

    /// Slots that are open at one time.
    pub(crate) fn slots_at_most(&self) -> usize {
        let method = &self.charter.manifest.method;
        // Without slots, an update is announced like a contribution.
        usize::from(method.fragments()) * method.window().max(1) as usize
    }

    /// Contributions to open slots, twice while a state is rebuilt from an older one.
    fn announced_at_most(&self) -> usize {
        2 * self.slots_at_most() * usize::from(self.charter.manifest.max_contributors)
    }

    /// Blobs that are known to be in the store: as many were pushed here before they are announced.
    pub(crate) fn held_at_most(&self) -> usize {
        2 * self.announced_at_most() + MAX_PENDING + MAX_BLOBS_AHEAD
    }

    /// Blobs that may be asked for at one time.
    pub(crate) fn fetched_at_most(&self) -> usize {
        let of_blocks = (MAX_CHECKING + 1) * limits::BLOBS;
        self.announced_at_most() + self.charter.shape().most_pages() + of_blocks + MAX_BLOBS_AHEAD
    }
}

/// The total size of pages, in bytes.
pub(super) fn page_bytes<'a>(pages: impl Iterator<Item = &'a Page>) -> u64 {
    pages.map(|page| page.bytes().len() as u64).sum()
}
