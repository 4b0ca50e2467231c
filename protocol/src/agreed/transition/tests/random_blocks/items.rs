//! Random items with valid signatures.

use std::collections::BTreeMap;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::agreed::block::{
    Announcement, Arrival, Closing, Counted, Evidence, Item, Join, Leave, Payload, Presence, Reset,
    Revocation, Roll, Roster, RoundKey, Slot, Stand, Step, Unmasking, Vote, Work,
};
use crate::agreed::charter::Charter;
use crate::agreed::coordination::base;
use crate::agreed::invitation::Ticket;
use crate::agreed::state::State;
use crate::agreed::transition::masked::summed;
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signed, Signer};
use crate::basics::positions::Positions;
use crate::basics::time::Span;
use crate::method::masking::{Keyring, Round, threshold};

pub(super) struct Generator<'a> {
    pub state: State,
    pub head: Hash,
    charter: &'a Charter,
    /// In ascending order of key. The first is the creator's.
    signers: &'a [Signer],
    blobs: BTreeMap<Hash, Vec<u8>>,
    rng: ChaCha8Rng,
}

impl<'a> Generator<'a> {
    pub(super) fn new(charter: &'a Charter, signers: &'a [Signer], seed: u8) -> Generator<'a> {
        let (state, rng) = (charter.genesis_state(), ChaCha8Rng::from_seed([seed; 32]));
        Generator { state, head: charter.session, charter, signers, blobs: BTreeMap::new(), rng }
    }

    pub(super) fn blob(&self, root: &Hash) -> Result<Vec<u8>, String> {
        self.blobs.get(root).cloned().ok_or_else(|| "no such blob".into())
    }

    pub(super) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.rng.next_u64() % bound
    }

    /// Usually `value`, and otherwise an extreme that remains one when it is cast to a narrower type.
    fn about(&mut self, value: u64) -> u64 {
        let extremes = [0, 1, value.wrapping_add(1), u64::from(u32::MAX), u64::MAX - 1, u64::MAX];
        extremes.get(self.below(120) as usize).copied().unwrap_or(value)
    }

    fn anybody(&mut self) -> &'a Signer {
        &self.signers[self.below(self.signers.len() as u64) as usize]
    }

    fn members(&self) -> Vec<&'a Signer> {
        self.signers.iter().filter(|signer| self.state.control.index_of(&signer.key()).is_some()).collect()
    }

    fn scope(&self) -> Scope {
        Scope { session: self.charter.session, generation: self.state.control.generation }
    }

    /// The items of one block: usually what is due next, and now and then anything else.
    pub(super) fn items(&mut self) -> Vec<Item> {
        let control = self.state.control.clone();
        let outsider = self.signers.iter().find(|signer| {
            control.index_of(&signer.key()).is_none() && !control.convicted.contains(&signer.key())
        });
        let mut items = match (control.gathered(), outsider) {
            _ if self.one_in(6) => Vec::new(),
            (Some(_), _) if self.one_in(4) => vec![self.unmask(), self.leave()],
            (Some(closing), _) => vec![self.unmask(), Item::Close(closing.clone())],
            (None, Some(outsider)) if !self.one_in(4) => vec![self.join(outsider)],
            _ if self.charter.features.round_keys && control.roster().is_none() => vec![self.roster()],
            _ if self.charter.is_masked() => vec![Item::Gather(self.closing())],
            _ if control.coordination().is_some() => vec![self.arrive()],
            _ => vec![Item::Close(self.closing())],
        };
        while items.is_empty() || self.one_in(4) {
            items.push(self.any_item());
        }
        items
    }

    fn any_item(&mut self) -> Item {
        let (signer, height) = (self.anybody(), self.about(self.state.control.height));
        match self.below(13) {
            0 => self.join(signer),
            1 => self.leave(),
            2 if self.one_in(2) => self.convict(signer),
            3 => Item::Stand(signer.seal(
                Domain::Stand,
                self.scope(),
                Stand { height, stands: self.one_in(2) },
            )),
            4 => self.roll(),
            5 => self.reset(height),
            6 => self.arrive(),
            7 => Item::Clock(self.time()),
            8 => self.roster(),
            9 => Item::Gather(self.closing()),
            10 => self.unmask(),
            11 => Item::Close(self.closing()),
            _ => Item::Close(Closing { slot: self.slot(), counted: Vec::new() }),
        }
    }

    fn join(&mut self, signer: &Signer) -> Item {
        let (session, height) = (self.charter.session, self.about(self.state.control.height));
        let ticket =
            self.charter.token_issuer().map(|_| Ticket::issue(&self.signers[0], session, self.below(4)));
        let admittance = ticket.map(|ticket| ticket.admit(session, signer.key()));
        Item::Join(signer.seal(Domain::Join, self.scope(), Join { height, admittance }))
    }

    fn leave(&mut self) -> Item {
        let height = self.about(self.state.control.height);
        Item::Leave(self.anybody().seal(Domain::Leave, self.scope(), Leave { height }))
    }

    fn convict(&mut self, signer: &Signer) -> Item {
        let scope = self.scope();
        let vote = |block| {
            signer.seal(Domain::Vote, scope, Vote { height: 1, attempt: 0, step: Step::Prevote, block })
        };
        Item::Convict(match self.one_in(2) {
            true => Evidence::Votes(Box::new([vote(None), vote(Some(self.head))])),
            false => Evidence::Revoked(self.signers[0].seal(
                Domain::Revocation,
                scope,
                Revocation { key: signer.key() },
            )),
        })
    }

    fn roll(&mut self) -> Item {
        let (control, scope) = (self.state.control.clone(), self.scope());
        let presence = Presence { height: control.height, block: self.head };
        let mut present = Vec::new();
        for (seat, key) in (0..).zip(&control.seats) {
            let voter = self.signers.iter().find(|signer| signer.key() == *key).filter(|_| self.one_in(2));
            present.extend(voter.map(|voter| (seat, voter.sign(Domain::Presence, scope, &presence))));
        }
        let author = self.signers.iter().find(|signer| control.seat_of(&signer.key()).is_some());
        let roll = Roll { height: self.about(control.height + 1), present };
        Item::Roll(author.unwrap_or(&self.signers[0]).seal(Domain::Roll, scope, roll))
    }

    fn reset(&mut self, height: u64) -> Item {
        let generation = self.about(u64::from(self.state.control.generation) + 1) as u32;
        let seats = self.signers.iter().map(Signer::key).filter(|_| !self.one_in(3)).collect();
        let (scope, parent) = (Scope { generation, ..self.scope() }, self.head);
        Item::Reset(self.signers[0].seal(Domain::Reset, scope, Reset { generation, height, parent, seats }))
    }

    fn time(&mut self) -> Span {
        let now = self.state.control.coordination().map_or(0, |coordination| coordination.time.0);
        let later = now.saturating_add(self.below(4) * 700_000);
        Span(self.about(later))
    }

    fn arrive(&mut self) -> Item {
        let signer = self.anybody();
        let client = self.state.control.coordination().and_then(|known| known.schedule.client(&signer.key()));
        let (ordinal, version, steps) =
            client.map_or((0, 0, 1), |client| (client.next_update, client.base, client.steps));
        let update = self.announce(signer, Slot { stream: 0, ordinal }, base(version), steps);
        Item::Arrive(Arrival { at: self.time(), update })
    }

    fn slot(&mut self) -> Slot {
        let closed = self.state.control.closed.clone();
        let stream = self.below(closed.len() as u64);
        Slot { stream: self.about(stream) as u16, ordinal: self.about(closed[stream as usize].into()) as u32 }
    }

    fn closing(&mut self) -> Closing {
        let (slot, control) = (self.slot(), self.state.control.clone());
        let is_open = control.closed.get(usize::from(slot.stream)) == Some(&slot.ordinal);
        let base =
            if is_open { self.state.base(&self.charter.manifest.method, slot).digest() } else { self.head };
        let selected = self.sites(slot);
        let mut counted = Vec::new();
        for (member, signer) in (0..).zip(self.members()) {
            if selected.contains(&signer.key()) != self.one_in(12) {
                let Signed { content, signature, .. } = self.announce(signer, slot, base, 1);
                counted.push(Counted { member, payload: content.payload, work: content.work, signature });
            }
        }
        Closing { slot, counted }
    }

    fn sites(&self, slot: Slot) -> Vec<PeerKey> {
        let control = &self.state.control;
        control.roster().map_or_else(|| control.drawn(slot.ordinal, self.head, 10), Roster::sites)
    }

    fn announce(&mut self, signer: &Signer, slot: Slot, base: Hash, steps: u32) -> Signed<Announcement> {
        let member = self.state.control.member(&signer.key()).cloned();
        let batch = u64::from(self.charter.manifest.training.batch);
        let samples = match &member {
            _ if self.one_in(30) => Positions::range(self.about(u64::MAX - 1), self.about(1) as u32),
            _ if self.charter.manifest.data.site_settings().is_some() => {
                Positions::range(0, self.about(100) as u32)
            }
            Some(member) if slot.stream == 0 => member.positions().first(batch).joined(),
            _ => Positions::default(),
        };
        let speed = [0, 1, 1000, u32::MAX][self.below(4) as usize];
        let work = Work { steps: self.about(steps.into()) as u32, tokens: self.about(batch), samples, speed };
        let mut bytes = self.update(slot, member.map_or(0, |member| member.counted));
        let sites = self.sites(slot);
        let sealed = self.charter.is_masked().then(|| self.keyring(signer, slot).mask(&sites, 1, &mut bytes));
        let (root, length) = (Hash::of(&bytes), self.about(bytes.len() as u64));
        let payload = match sealed.flatten() {
            _ if self.one_in(60) => Payload::Inline(vec![1]),
            Some(sealed) => Payload::Masked { root, length, sealed: sealed.into() },
            None => Payload::Blob { root, length },
        };
        self.blobs.insert(root, bytes);
        signer.seal(Domain::Announcement, self.scope(), Announcement { slot, base, payload, work })
    }

    /// A blob of the right length: usually an encoded update, and otherwise random bytes.
    fn update(&mut self, slot: Slot, counted: u32) -> Vec<u8> {
        let (method, lengths) = (&self.charter.manifest.method, &self.charter.lengths);
        let values = lengths[usize::from(slot.stream) % lengths.len()];
        let mut bytes = Vec::new();
        match method.codec_after(counted) {
            Some(codec) => {
                let update = vec![[0.0, 0.01, -1.0e4][self.below(3) as usize]; values];
                codec.encode(&update, 0, &mut bytes).unwrap();
            }
            None => {
                let length = (0..4096).find(|length| method.one_byte().unwrap().steps_of(*length) == Some(1));
                bytes.resize(length.unwrap() as usize, 0);
            }
        }
        if self.one_in(12) {
            self.rng.fill_bytes(&mut bytes);
        }
        bytes
    }

    /// Every site uses its identity as its round key, which nothing forbids.
    fn keyring<'b>(&self, signer: &'b Signer, slot: Slot) -> Keyring<'b> {
        let round = Round { session: self.charter.session, slot };
        match self.state.control.roster() {
            Some(roster) => roster.keyring(round, signer.key(), signer),
            None => round.with_identity_keys(signer),
        }
    }

    fn roster(&mut self) -> Item {
        let (slot, scope) = (self.slot(), RoundKey::scope(self.charter.session));
        let selected = self.sites(slot);
        let sites = self.signers.iter().filter(|signer| selected.contains(&signer.key()) != self.one_in(12));
        let keys = sites
            .map(|site| site.seal(Domain::RoundKey, scope, RoundKey { slot, key: site.key() }))
            .collect();
        Item::Roster(Roster { keys, threshold: self.about(threshold(selected.len()) as u64) as u8 })
    }

    fn unmask(&mut self) -> Item {
        let control = self.state.control.clone();
        let sum = control.gathered().map(|closing| summed(&control, closing)).unwrap_or_default();
        let mut revealed = Vec::new();
        for signer in self.members() {
            let mut parts = self.keyring(signer, control.next_slot()).reveal(&sum).unwrap_or_default();
            parts.truncate(self.about(100) as usize);
            revealed.push(signer.seal(
                Domain::Unmasking,
                self.scope(),
                Unmasking { height: control.height, parts },
            ));
        }
        Item::Unmask(revealed)
    }
}
