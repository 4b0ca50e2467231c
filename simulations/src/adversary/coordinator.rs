//! What a dishonest sole voter can do: certify any valid block, show it to any sites, and contribute under its own keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use driftless_protocol::agreed::block::{
    Announcement, Block, Certificate, CertifiedBlock, Closing, Counted, Evidence, Item, Payload, Revocation,
    Roster, RoundKey, Slot, Step, Unmasking, Vote, Work,
};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::agreed::state::State;
use driftless_protocol::agreed::transition::{self, CandidateJob, Invalid, Parent};
use driftless_protocol::basics::identity::{Domain, Hash, PeerKey, Scope, Signed, Signer};
use driftless_protocol::method::masking::{self, Keyring, Masked, Round};
use driftless_protocol::session::message::Message;

use super::site::{Blobs, Site, read};
use crate::checkers::Secrecy;
use crate::random::Random;

/// One version of the chain, and the honest sites that are shown it.
#[derive(Clone)]
pub(super) struct Chain {
    pub state: State,
    pub head: Hash,
    pub audience: Vec<PeerKey>,
}

impl Chain {
    pub(super) fn members(&self) -> Vec<PeerKey> {
        self.state.control.members.iter().map(|member| member.key).collect()
    }

    pub(super) fn slot(&self) -> Slot {
        self.state.control.next_slot()
    }
}

pub(super) struct Coordinator {
    pub charter: Arc<Charter>,
    /// Its keys. The first is the sole voter's.
    pub own: Vec<Signer>,
    pub sites: Vec<Site>,
    pub secrecy: Secrecy,
    pub announcements: BTreeMap<(Slot, PeerKey), Signed<Announcement>>,
    round_keys: BTreeMap<(Slot, PeerKey), Signed<RoundKey>>,
    /// The shares that it was sent, by the head that they answer.
    shares: BTreeMap<(Hash, PeerKey), Signed<Unmasking>>,
    blobs: Blobs,
}

impl Coordinator {
    pub(super) fn new(charter: Arc<Charter>, own: Vec<Signer>, sites: Vec<Site>) -> Coordinator {
        Coordinator {
            secrecy: Secrecy::new(own.iter().map(Signer::key).collect()),
            charter,
            own,
            sites,
            announcements: BTreeMap::new(),
            round_keys: BTreeMap::new(),
            shares: BTreeMap::new(),
            blobs: Blobs::new(),
        }
    }

    pub(super) fn scope(&self) -> Scope {
        Scope { session: self.charter.session, generation: 0 }
    }

    pub(super) fn round(&self, slot: Slot) -> Round {
        Round { session: self.charter.session, slot }
    }

    /// Certifies a block and shows it to the chain's audience. Fails if the sites would refuse it.
    pub(super) fn certify(&mut self, chain: &mut Chain, items: Vec<Item>) -> Result<(), Invalid> {
        let plan =
            transition::check(&self.charter, Parent { state: &chain.state, hash: chain.head }, &items)?;
        let job = CandidateJob::new(0, self.charter.clone(), chain.state.clone(), plan);
        let state = job.run(&mut |root| read(&self.blobs, root)).expect("all blobs are well-formed");
        let height = state.control.height;
        let block = Block { height, generation: 0, parent: chain.head, items, digest: state.digest() };
        (chain.state, chain.head) = (state, block.hash());
        let vote = Vote { height, attempt: 0, step: Step::Precommit, block: Some(chain.head) };
        let precommits = vec![(0, self.own[0].sign(Domain::Vote, self.scope(), &vote))];
        let certified = CertifiedBlock { block, certificate: Certificate { attempt: 0, precommits } };
        for index in 0..self.sites.len() {
            let site = &mut self.sites[index];
            if chain.audience.contains(&site.signer.key()) {
                let sent = site.receive(Message::Block(certified.clone()), &mut self.blobs);
                assert_eq!(site.session.status().head, chain.head, "a site did not apply a valid block");
                let update = site.update;
                sent.into_iter().for_each(|message| self.hear(chain, message, update));
            }
        }
        Ok(())
    }

    fn hear(&mut self, chain: &Chain, message: Message, update: Hash) {
        match message {
            Message::RoundKey(key) => {
                self.round_keys.insert((key.content.slot, key.by), key);
            }
            Message::Announce { announcement, .. } => {
                let masked = masked(announcement.by, &announcement.content.payload);
                self.secrecy.observe_contribution(masked, update);
                for own in &self.own {
                    // A sum of one contribution selects all shares that a key holds of it.
                    let shares = self.with_keyring(chain, own, |keyring| keyring.reveal(&[masked]));
                    self.secrecy.observe_shares(own.key(), &[masked], &shares.unwrap_or_default());
                }
                self.announcements.insert((announcement.content.slot, announcement.by), announcement);
            }
            Message::Unmask(shares) => {
                self.secrecy.observe_shares(
                    shares.by,
                    &gathered(&chain.state.control),
                    &shares.content.parts,
                );
                self.shares.insert((chain.head, shares.by), shares);
            }
            _ => {}
        }
    }

    fn with_keyring<T>(&self, chain: &Chain, own: &Signer, then: impl FnOnce(Keyring<'_>) -> T) -> T {
        let (round, secret) = (self.round(chain.slot()), round_secret(own, chain.slot()));
        then(match chain.state.control.roster() {
            Some(roster) => roster.keyring(round, own.key(), &secret),
            None => round.with_identity_keys(own),
        })
    }

    /// Takes the open round as far as the contributions, as an honest coordinator would.
    pub(super) fn collect(&mut self, chain: &mut Chain) -> Result<(), Invalid> {
        let (slot, mut sites) = (chain.slot(), chain.members());
        if self.charter.features.round_keys {
            for own in &self.own {
                let key = RoundKey { slot, key: round_secret(own, slot).key() };
                self.round_keys.insert((slot, own.key()), own.seal(Domain::RoundKey, self.scope(), key));
            }
            let keys = sites.iter().filter_map(|site| self.round_keys.get(&(slot, *site))).cloned().collect();
            let roster = Roster { keys, threshold: masking::threshold(sites.len()) as u8 };
            sites = roster.sites();
            self.certify(chain, vec![Item::Roster(roster)])?;
        }
        for own in self.own.clone() {
            let mut bytes =
                vec![0; self.charter.manifest.method.blob_bytes(self.charter.lengths[0]) as usize];
            let sealed = self.with_keyring(chain, &own, |keyring| keyring.mask(&sites, 1, &mut bytes));
            let (root, length) = (Hash::of(&bytes), bytes.len() as u64);
            let payload = Payload::Masked { root, length, sealed: sealed.expect("it is a site").into() };
            let work = Work { steps: 1, tokens: 1, ..Work::default() };
            let announcement = Announcement { slot, base: chain.state.outer(0).digest(), payload, work };
            self.announcements
                .insert((slot, own.key()), own.seal(Domain::Announcement, self.scope(), announcement));
            self.blobs.insert(root, bytes);
        }
        Ok(())
    }

    /// Certifies a sum of the contributions of the chosen members.
    pub(super) fn gather(
        &mut self,
        chain: &mut Chain,
        chosen: impl Fn(&PeerKey) -> bool,
    ) -> Result<(), Invalid> {
        let slot = chain.slot();
        let counted =
            (0..).zip(chain.members()).filter(|(_, key)| chosen(key)).filter_map(|(member, key)| {
                let Signed { content, signature, .. } = self.announcements.get(&(slot, key))?.clone();
                Some(Counted { member, payload: content.payload, work: content.work, signature })
            });
        let closing = Closing { slot, counted: counted.collect() };
        self.certify(chain, vec![Item::Gather(closing)])
    }

    /// The item with all shares that it has for the gathered sum.
    pub(super) fn unmask(&self, chain: &Chain) -> Item {
        let (height, sum) = (chain.state.control.height, gathered(&chain.state.control));
        let own = self.own.iter().filter_map(|own| {
            let parts = self.with_keyring(chain, own, |keyring| keyring.reveal(&sum))?;
            Some(own.seal(Domain::Unmasking, self.scope(), Unmasking { height, parts }))
        });
        let honest = chain.audience.iter().filter_map(|site| self.shares.get(&(chain.head, *site)));
        let mut shares: Vec<Signed<Unmasking>> = own.chain(honest.cloned()).collect();
        shares.sort_by_key(|shares| shares.by);
        Item::Unmask(shares)
    }

    /// The item that removes a member.
    pub(super) fn revoke(&self, key: PeerKey) -> Item {
        Item::Convict(Evidence::Revoked(self.own[0].seal(
            Domain::Revocation,
            self.scope(),
            Revocation { key },
        )))
    }

    /// Unmasks the gathered sum and closes its slot.
    pub(super) fn close(&mut self, chain: &mut Chain) -> Result<(), Invalid> {
        let closing = chain.state.control.gathered().cloned().map(Item::Close);
        let items = std::iter::once(self.unmask(chain)).chain(closing).collect();
        self.certify(chain, items)
    }
}

fn round_secret(own: &Signer, slot: Slot) -> Signer {
    Signer::from_seed(Random::key(slot.ordinal.into(), &format!("round key of {}", own.key())))
}

pub(super) fn masked(site: PeerKey, payload: &Payload) -> Masked<'_> {
    match payload {
        Payload::Masked { root, sealed, .. } => Masked { site, root: *root, sealed },
        _ => panic!("site {site} sent an update without masks"),
    }
}

/// The gathered contributions whose member index is still in range.
pub(super) fn gathered(control: &ControlPage) -> Vec<Masked<'_>> {
    let counted = control.gathered().into_iter().flat_map(|closing| &closing.counted);
    let sum = counted.filter_map(|counted| {
        Some(masked(control.members.get(usize::from(counted.member))?.key, &counted.payload))
    });
    sum.collect()
}
