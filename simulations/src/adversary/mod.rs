//! A dishonest coordinator that attacks secure aggregation.
//!
//! The honest sites run the product's session. The coordinator is a script that is the sole voter, controls all
//! messages, and holds some of the members' keys. It runs outside a [`World`](crate::World), whose checkers assume a single
//! chain. `checkers/secrecy.rs` decides what it has learned in the end.

mod coordinator;
mod site;

use std::collections::BTreeSet;
use std::sync::Arc;

use driftless_protocol::agreed::block::{Closing, Item, Join, Slot};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::invitation::Ticket;
use driftless_protocol::agreed::manifest::{Admission, Data, Manifest};
use driftless_protocol::agreed::transition::Invalid;
use driftless_protocol::basics::identity::{Domain, PeerKey, Signer};
use driftless_protocol::method::MethodName;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::masking::MOST_WITH_SHARES;
use driftless_protocol::session::ReleaseRule;

use crate::Setup;
use crate::engine::Landscape;
use coordinator::{Chain, Coordinator, gathered, masked};
use site::Site;

/// What the coordinator tries. Its victim is the member with the highest key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attack {
    /// It follows the protocol for two rounds.
    None,
    /// It collects the shares of a sum, abandons the round, and sums the next round without the victim.
    RepeatSum,
    /// It collects the shares of a sum, and removes the victim from the members without closing the slot.
    RemoveFromSum,
    /// It sums the victim's update with only its own.
    SumWithOwnKeys,
    /// It removes all but two of the honest sites from the session, and then follows the protocol.
    ShrinkSession,
    /// It shows a sum of all to half of the honest sites, and a sum without the victim to the others.
    TwoChains,
    /// It follows the protocol, and later obtains the identity keys of all sites.
    StealKeys,
}

/// How the honest sites behave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sites {
    /// As the product does by default.
    Default,
    /// They expect only each other's keys and the sole voter's.
    PinKeys,
    /// A seeded fault: the same parameters give the same update, as if the sites resent uncounted work.
    RepeatUpdates,
    /// A seeded fault under rules 5: they reveal shares for whatever sum their state has.
    RevealAgain,
}

/// A session under attack.
#[derive(Debug, Clone, Copy)]
pub struct Trial {
    /// The manifest's rules.
    pub rules: u32,
    /// The number of honest sites.
    pub honest: usize,
    /// The number of keys that the coordinator holds, including the sole voter's.
    pub corrupt: usize,
    /// How the honest sites behave.
    pub sites: Sites,
}

/// The result of an attack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// How many honest sites have an update that the coordinator can derive.
    pub exposed: usize,
    /// How many updates the honest sites sent in the rounds of the attack.
    pub sent: usize,
    /// Why the sites refuse the block at which the attack ended, if they do.
    pub refused: Option<Invalid>,
}

impl Trial {
    /// Runs an attack.
    ///
    /// # Panics
    /// If the configuration is invalid, or an honest site fails to follow the chain.
    #[must_use]
    pub fn run(self, attack: Attack) -> Outcome {
        let (mut coordinator, mut chain) = self.start();
        let refused = self.attack(attack, &mut coordinator, &mut chain).err();
        // Under rules 5 the sites also contribute to the slot that opens after the attack's last block.
        let (sent, voter) = (&coordinator.announcements, coordinator.own[0].key());
        let is_attacked = |slot: &Slot| sent.contains_key(&(*slot, voter));
        let honest = sent.keys().filter(|(slot, site)| is_attacked(slot) && chain.audience.contains(site));
        Outcome { exposed: coordinator.secrecy.exposed().len(), sent: honest.count(), refused }
    }

    /// Creates the session and admits all members.
    fn start(self) -> (Coordinator, Chain) {
        let mut setup = Setup::small(0, self.honest + self.corrupt);
        let mut signers = setup.signers();
        signers.sort_by_key(Signer::key);
        let (voter, own, honest) = (&signers[0], &signers[..self.corrupt], &signers[self.corrupt..]);
        setup.set_method(MethodName::FedAvg);
        (setup.method().period, setup.method().codec) = (2, Codec::Masked);
        let manifest = Manifest {
            rules: self.rules,
            committee: Committee::SoleVoter { key: voter.key() },
            admission: Admission::Invitation { issuer: voter.key() },
            data: Data::Private { max_tokens_per_slot: 1 << 20 },
            max_contributors: MOST_WITH_SHARES as u16,
            ..setup.manifest
        };
        let charter = Arc::new(Charter::new(manifest).expect("the terms are valid"));
        let audience: Vec<PeerKey> = honest.iter().map(Signer::key).collect();
        let pinned: Vec<PeerKey> = audience.iter().copied().chain([voter.key()]).collect();
        let site = |signer: &Signer| {
            let landscape =
                if self.sites == Sites::RepeatUpdates { Landscape::Slope } else { Landscape::Bowl };
            let mut site = Site::new(&charter, signer.clone(), voter.key(), landscape);
            if self.sites == Sites::PinKeys {
                site.session.set_release_rule(ReleaseRule::new(false, Some(&pinned)));
            }
            site
        };
        let mut coordinator =
            Coordinator::new(charter.clone(), own.to_vec(), honest.iter().map(site).collect());
        let mut chain = Chain { state: charter.genesis_state(), head: charter.session, audience };
        let ticket = Ticket::issue(voter, charter.session, 0);
        let join = |signer: &Signer| {
            let join = Join { height: 0, admittance: Some(ticket.admit(charter.session, signer.key())) };
            Item::Join(signer.seal(Domain::Join, coordinator.scope(), join))
        };
        let joins = signers[1..].iter().map(join).collect();
        coordinator.certify(&mut chain, joins).expect("all were invited");
        (coordinator, chain)
    }

    fn attack(self, attack: Attack, coordinator: &mut Coordinator, chain: &mut Chain) -> Result<(), Invalid> {
        let victim = chain.audience[self.honest - 1];
        if attack == Attack::ShrinkSession {
            let removals =
                chain.audience[..self.honest - 2].iter().map(|site| coordinator.revoke(*site)).collect();
            coordinator.certify(chain, removals)?;
        }
        coordinator.collect(chain)?;
        match attack {
            Attack::None | Attack::ShrinkSession => {
                coordinator.gather(chain, |_| true)?;
                coordinator.close(chain)?;
                coordinator.collect(chain)?;
                coordinator.gather(chain, |_| true)?;
                coordinator.close(chain)
            }
            Attack::RepeatSum => {
                coordinator.gather(chain, |_| true)?;
                let nothing = Closing { slot: chain.slot(), counted: Vec::new() };
                coordinator.certify(chain, vec![Item::Close(nothing)])?;
                coordinator.collect(chain)?;
                coordinator.gather(chain, |site| *site != victim)?;
                coordinator.close(chain)
            }
            Attack::RemoveFromSum => self.remove_from_sum(victim, coordinator, chain),
            Attack::SumWithOwnKeys => {
                let own: BTreeSet<PeerKey> = coordinator.own.iter().map(Signer::key).collect();
                coordinator.gather(chain, |site| *site == victim || own.contains(site))?;
                coordinator.close(chain)
            }
            Attack::TwoChains => {
                let (without, with) = chain.audience.split_at(self.honest / 2);
                coordinator.gather(&mut Chain { audience: with.to_vec(), ..chain.clone() }, |_| true)?;
                coordinator.gather(&mut Chain { audience: without.to_vec(), ..chain.clone() }, |site| {
                    *site != victim
                })
            }
            Attack::StealKeys => {
                coordinator.gather(chain, |_| true)?;
                coordinator.close(chain)?;
                steal_keys(coordinator);
                Ok(())
            }
        }
    }

    fn remove_from_sum(
        self,
        victim: PeerKey,
        coordinator: &mut Coordinator,
        chain: &mut Chain,
    ) -> Result<(), Invalid> {
        coordinator.gather(chain, |_| true)?;
        let items = vec![coordinator.unmask(chain), coordinator.revoke(victim)];
        coordinator.certify(chain, items)?;
        if self.sites == Sites::RevealAgain {
            let (round, sum) = (coordinator.round(chain.slot()), gathered(&chain.state.control));
            for site in &coordinator.sites {
                let shares = round.tell(&site.signer, &sum).unwrap_or_default();
                coordinator.secrecy.observe_shares(site.signer.key(), &sum, &shares);
            }
        }
        Ok(())
    }
}

/// Derives the pairwise seeds of all past contributions from their authors' identity keys.
fn steal_keys(coordinator: &mut Coordinator) {
    for site in &coordinator.sites {
        let own = coordinator.announcements.iter().filter(|((_, author), _)| *author == site.signer.key());
        for ((slot, author), announcement) in own {
            let sites = &masked(*author, &announcement.content.payload).sealed.sites;
            let again = coordinator.round(*slot).mask(&site.signer, sites, 1, &mut []);
            coordinator.secrecy.observe_seeds(&again.map(|sealed| sealed.secrets).unwrap_or_default());
        }
    }
}
