//! Members that stand for several ranks.

use super::*;
use crate::model::ExternalShape;

const BATCH: u64 = 16;
const STEPS: u32 = 12;

struct Fixture {
    charter: Charter,
    state: State,
    signers: [Signer; 3],
}

impl Fixture {
    /// The creator and two more members, of whom the last has an invitation for 6 ranks, which is rounded up to 8.
    fn new() -> Fixture {
        let signers = [1, 2, 3].map(|n| Signer::from_seed([n; 32]));
        let creator = signers[0].key();
        let model = Model::External(ExternalShape { parameters: 4, creator_group_size: 1 });
        let data = Data::Indexed { samples_per_epoch: 1 << 20, start_with: 1 };
        let manifest = Manifest::preset_of_rows(model).manifest(Committee::SoleVoter { key: creator }, data);
        let admission = Admission::Invitation { issuer: creator };
        let charter = Charter::new(Manifest { name: "groups".into(), admission, ..manifest }).unwrap();
        let mut fixture = Fixture { state: charter.genesis_state(), charter, signers };
        let (creator, session) = (&fixture.signers[0], fixture.charter.session);
        let tickets =
            [Ticket::issue(creator, session, 1), Ticket::for_group(6, Grant::default(), creator, session, 2)];
        let joins = [fixture.join(1, &tickets[0]), fixture.join(2, &tickets[1])];
        fixture.state.control = fixture.check(&joins).unwrap().control;
        fixture
    }

    fn scope(&self) -> Scope {
        Scope { session: self.charter.session, generation: 0 }
    }

    fn check(&self, items: &[Item]) -> Result<Plan, Invalid> {
        check(&self.charter, Parent { state: &self.state, hash: Hash::of(b"the parent") }, items)
    }

    fn join(&self, peer: usize, ticket: &Ticket) -> Item {
        let admittance = Some(ticket.admit(self.charter.session, self.signers[peer].key()));
        Item::Join(self.signers[peer].seal(Domain::Join, self.scope(), Join { height: 0, admittance }))
    }

    fn close(&self, counted: Vec<Counted>) -> Result<Plan, Invalid> {
        self.check(&[Item::Close(Closing { slot: self.state.control.next_slot(), counted })])
    }

    /// Closes slots without contributions until the new members are selected.
    fn until_selected(mut self) -> Fixture {
        self.state.control = self.close(Vec::new()).unwrap().control;
        self
    }

    /// The weights of one period's work with these numbers of ranks.
    fn weights(&self, ranks: [u64; 3]) -> Result<[u64; 3], Invalid> {
        let (control, slot) = (&self.state.control, self.state.control.next_slot());
        let counted = self.signers.iter().zip(ranks).map(|(signer, ranks)| {
            let tokens = u64::from(STEPS) * BATCH * ranks;
            let samples = control.member(&signer.key()).unwrap().positions().first(tokens);
            let work = Work { steps: STEPS, tokens, samples, speed: 1 };
            let payload = Payload::Blob {
                root: Hash::of(&signer.key().0),
                length: self.charter.manifest.method.blob_bytes(4),
            };
            let base = self.state.outer(0).digest();
            let announcement = Announcement { slot, base, payload: payload.clone(), work: work.clone() };
            let signature = signer.seal(Domain::Announcement, self.scope(), announcement).signature;
            Counted { member: control.index_of(&signer.key()).unwrap() as u16, payload, work, signature }
        });
        let mut counted: Vec<Counted> = counted.collect();
        counted.sort_by_key(|counted| counted.member);
        let parts = self.close(counted)?.aggregations[0].parts.clone();
        Ok(self
            .signers
            .each_ref()
            .map(|signer| parts.iter().find(|part| part.member == signer.key()).unwrap().weight))
    }
}

#[test]
fn a_group_counts_for_the_ranks_that_it_uses_up_to_its_invitation() {
    let (fixture, one) = (Fixture::new().until_selected(), u64::from(STEPS) * BATCH);
    assert_eq!(fixture.weights([1, 1, 8]), Ok([one, one, 8 * one]));
    assert_eq!(fixture.weights([1, 1, 3]), Ok([one, one, 3 * one]));
    for too_many in [[1, 1, 9], [1, 2, 1], [2, 1, 1]] {
        let refused = fixture.weights(too_many).unwrap_err().to_string();
        assert!(refused.contains("more tokens than its steps can contain"), "{refused}");
    }
}

#[test]
fn a_group_size_ends_with_the_membership_and_only_the_creator_grants_one() {
    let mut fixture = Fixture::new();
    let (key, mut control) = (fixture.signers[2].key(), (*fixture.state.control).clone());
    assert_eq!(ControlPage::from_bytes(&control.to_bytes()).unwrap().group_size(&key), 8);
    control.dismiss(&key);
    assert_eq!(control.group_size(&key), 1);
    fixture.state.control = control.into();
    let forged = Ticket::for_group(8, Grant::default(), &fixture.signers[1], fixture.charter.session, 3);
    assert!(fixture.check(&[fixture.join(2, &forged)]).is_err());
}
