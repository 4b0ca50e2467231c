//! The changes of a session's owner.

use super::*;
use crate::agreed::block::{Change, ChangeRequest};
use crate::agreed::manifest::EXTENSIBLE_RULES;

/// The signers: the creator, two members, and a stranger.
const CREATOR: usize = 0;
const STRANGER: usize = 3;

struct Steered {
    charter: Charter,
    state: State,
    signers: [Signer; 4],
}

impl Steered {
    /// A session of private texts with a period of 15, which the members have joined with the invitation `ticket(CREATOR)`.
    fn new() -> Steered {
        Steered::with_recovery(false)
    }

    fn with_recovery(has_recovery: bool) -> Steered {
        Steered::with(has_recovery, |_| {})
    }

    fn with(has_recovery: bool, adjust: fn(&mut Manifest)) -> Steered {
        let signers = [1, 2, 3, 4].map(|n| Signer::from_seed([n; 32]));
        let (creator, mut preset) = (signers[CREATOR].key(), Manifest::preset("gpt:tiny").unwrap());
        preset.model = Model::Gpt(GptShape { layers: 4, heads: 1, width: 4, context: 4, vocabulary: 256 });
        let manifest =
            preset.manifest(Committee::Elected { creator }, Data::Private { max_tokens_per_slot: 1 << 20 });
        let admission = Admission::Invitation { issuer: creator };
        let mut manifest =
            Manifest { name: "steered".into(), rules: EXTENSIBLE_RULES, admission, ..manifest };
        (manifest.owner, manifest.recovery) = (Some(creator), has_recovery);
        adjust(&mut manifest);
        let charter = Charter::new(manifest).unwrap();
        let mut session = Steered { state: charter.genesis_state(), charter, signers };
        (1..=2).for_each(|member| session.join(member, CREATOR).unwrap());
        session
    }

    fn key(&self, signer: usize) -> PeerKey {
        self.signers[signer].key()
    }

    fn apply(&mut self, item: Item) -> Result<(), &'static str> {
        match check(&self.charter, Parent { state: &self.state, hash: Hash::of(b"the parent") }, &[item]) {
            Ok(plan) => self.state.control = plan.control,
            Err(Invalid::Statement { reason, .. }) => return Err(reason),
            Err(Invalid::SlotNotOpen(_)) => return Err("no slot is open"),
            Err(other) => panic!("{other}"),
        }
        Ok(())
    }

    fn ticket(&self, issuer: usize) -> Ticket {
        Ticket::issue(&self.signers[issuer], self.charter.session, 0)
    }

    fn join(&mut self, joiner: usize, issuer: usize) -> Result<(), &'static str> {
        let admittance = Some(self.ticket(issuer).admit(self.charter.session, self.key(joiner)));
        let join = Join { height: self.state.control.height, admittance };
        self.apply(Item::Join(self.signers[joiner].seal(Domain::Join, change_scope(&self.charter), join)))
    }

    fn signed(&self, by: usize, change: Change) -> Item {
        let (number, height) = (self.state.control.changes().len() as u32, self.state.control.height);
        Item::Change(self.signers[by].seal(
            Domain::Change,
            change_scope(&self.charter),
            ChangeRequest { number, height, change },
        ))
    }

    fn change(&mut self, by: usize, change: Change) -> Result<(), &'static str> {
        self.apply(self.signed(by, change))
    }

    fn close(&mut self) -> Result<(), &'static str> {
        self.apply(Item::Close(Closing { slot: self.state.control.next_slot(), counted: Vec::new() }))
    }
}

#[test]
fn a_forged_altered_or_replayed_change_is_rejected() {
    let mut session = Steered::new();
    assert_eq!(session.change(1, Change::Pause), Err("only the session's owner can change it"));
    let (Item::Change(mut forged), Item::Change(mut altered)) =
        (session.signed(1, Change::Pause), session.signed(CREATOR, Change::End(9000)))
    else {
        unreachable!()
    };
    (forged.by, altered.content.change) = (session.key(CREATOR), Change::End(1));
    for request in [forged, altered] {
        assert_eq!(session.apply(Item::Change(request)), Err("the signature is invalid"));
    }
    let pause = session.signed(CREATOR, Change::Pause);
    session.apply(pause.clone()).unwrap();
    assert_eq!(session.close(), Err("no slot is open"));
    session.change(CREATOR, Change::Resume).unwrap();
    assert_eq!(session.apply(pause), Err("the change is not the next one, or is too old"));
    session.close().unwrap();
    assert_eq!(session.state.control.changes(), [(3, Change::Pause), (4, Change::Resume)]);
}

#[test]
fn a_lifted_ban_lets_a_member_return_and_no_old_revocation_bans_it_again() {
    let mut session = Steered::new();
    let key = session.key(1);
    session.change(CREATOR, Change::Ban(key)).unwrap();
    assert!(session.state.control.member(&key).is_none() && session.join(1, CREATOR).is_err());
    session.change(CREATOR, Change::Unban(key)).unwrap();
    session.join(1, CREATOR).unwrap();
    let revocation =
        session.signers[CREATOR].seal(Domain::Revocation, change_scope(&session.charter), Revocation { key });
    assert_eq!(
        session.apply(Item::Convict(Evidence::Revoked(revocation))),
        Err("an owner bans with a change")
    );
    assert_eq!(session.state.control.bans(), 1, "the next ban must rotate the gossip key again");
}

#[test]
fn a_new_owner_has_the_rights_and_the_old_one_only_invites() {
    let mut session = Steered::new();
    assert_eq!(
        session.change(CREATOR, Change::Owner(session.key(STRANGER))),
        Err("the new owner must be a member")
    );
    assert!(session.join(STRANGER, 1).is_err());
    session.change(CREATOR, Change::Owner(session.key(1))).unwrap();
    assert_eq!(session.change(CREATOR, Change::End(1)), Err("only the session's owner can change it"));
    session.join(STRANGER, 1).unwrap();
    session.change(1, Change::Ban(session.key(2))).unwrap();
    let sole_voter = Change::Ban(session.key(CREATOR));
    assert_eq!(session.change(1, sole_voter), Err("the other voters would have no quorum without that one"));
    assert!(may_invite(&session.charter, &session.state.control, &session.key(CREATOR)));
}

#[test]
fn the_latest_change_of_each_kind_holds_and_none_lets_private_updates_have_fewer_rows() {
    let mut session = Steered::new();
    assert!(session.change(CREATOR, Change::Period(14)).unwrap_err().starts_with("with private data"));
    assert!(session.change(CREATOR, Change::LearningRate(0)).is_err());
    for change in [
        Change::Period(60),
        Change::LearningRate(500_000),
        Change::End(7000),
        Change::Period(30),
        Change::End(5000),
    ] {
        session.change(CREATOR, change).unwrap();
    }
    let (charter, control) = (&session.charter, &session.state.control);
    assert_eq!((charter.period(control), control.rate_factor()), (30, 0.5));
    assert_eq!((charter.stop_at(control), charter.schedule_tokens(control)), (Some(5000), 5000));
    assert_eq!(charter.largest_claim(control), 60 * u64::from(charter.manifest.max_lag + 2));
}

#[test]
fn an_established_member_rejoins_with_a_revoked_invitation_and_a_stranger_does_not() {
    let mut session = Steered::new();
    session.change(CREATOR, Change::Ban(session.ticket(CREATOR).key())).unwrap();
    let mut control = (*session.state.control).clone();
    control.establish(session.key(1));
    control.dismiss(&session.key(1));
    session.state.control = control.into();
    assert_eq!(session.join(STRANGER, CREATOR), Err("the invitation was revoked"));
    session.join(1, CREATOR).unwrap();
}

#[test]
fn with_recovery_members_outlast_the_owner_who_invited_them() {
    let mut session = Steered::with_recovery(true);
    session.state.control.seats = vec![session.key(1)];
    session.change(CREATOR, Change::Owner(session.key(1))).unwrap();
    session.change(1, Change::Ban(session.key(CREATOR))).unwrap();
    while session.state.control.member(&session.key(2)).is_some() {
        session.close().unwrap();
    }
    assert_eq!(session.join(2, CREATOR), Ok(()));
    assert!(session.join(STRANGER, CREATOR).is_err());
}

#[test]
fn a_rollback_needs_the_feature_and_is_made_once() {
    let rollback =
        Change::Rollback(crate::agreed::block::Rollback { height: 1, asked_at: 2, ..Default::default() });
    assert!(Steered::new().change(CREATOR, rollback).unwrap_err().contains("earlier release"));
    let mut session = Steered::with_recovery(true);
    session.change(CREATOR, rollback).unwrap();
    assert_eq!(session.change(CREATOR, rollback), Err("the session has just been rolled back"));
}

#[test]
fn a_member_declares_only_its_own_bandwidth_and_no_statement_can_be_replayed() {
    assert_eq!(Steered::new().change(1, Change::Uplink(5)), Err("this session takes no such statement"));
    let mut session = Steered::with(false, |manifest| {
        manifest.combine = crate::method::Combine::EncodedMean(Default::default());
        manifest.fast_voters = true;
    });
    assert_eq!(session.change(STRANGER, Change::Uplink(5)), Err("the key is not a member"));
    let (first, Item::Change(mut forged)) =
        (session.signed(1, Change::Uplink(5)), session.signed(1, Change::Uplink(9)))
    else {
        unreachable!()
    };
    forged.by = session.key(2);
    assert_eq!(session.apply(Item::Change(forged)), Err("the signature is invalid"));
    session.apply(first.clone()).unwrap();
    session.change(1, Change::Uplink(7)).unwrap();
    assert_eq!(session.apply(first), Err("the statement is too old"));
    let control = &session.state.control;
    assert_eq!(
        ([1, 2].map(|member| control.uplink(&session.key(member))), control.changes().len()),
        ([7, 0], 0)
    );
    assert!(check_change(&session.charter, control, session.key(CREATOR), Change::Uplink(5)).is_err());
}
