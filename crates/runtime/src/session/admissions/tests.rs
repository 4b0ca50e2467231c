use driftless_protocol::agreed::block::Role;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::invitation::Ticket;
use driftless_protocol::agreed::manifest::{Admission, Data, Manifest, TABLE_RULES};
use driftless_protocol::basics::identity::Signer;
use tempfile::TempDir;

use super::*;

const ONCE: InvitationOptions = InvitationOptions { key: None, once: true, role: Role::Follow, until: None };

/// A closed session with a creator and a delegate.
struct Ward {
    charter: Arc<Charter>,
    control: ControlPage,
    creator: Signer,
    delegate: Signer,
    folders: TempDir,
}

fn key(seed: u8) -> PeerKey {
    Signer::from_seed([seed; 32]).key()
}

impl Ward {
    fn new() -> Ward {
        let [creator, delegate] = [1, 2].map(|seed| Signer::from_seed([seed; 32]));
        let committee = Committee::SoleVoter { key: creator.key() };
        let data = Data::Private { max_tokens_per_slot: 1 << 20 };
        let manifest = Manifest::preset("mlp:4-4-2").unwrap().manifest(committee, data);
        let admission = Admission::Invitation { issuer: creator.key() };
        let manifest = Manifest { name: "ward".into(), rules: TABLE_RULES, admission, ..manifest };
        let charter = Arc::new(Charter::new(manifest).unwrap());
        let mut control = charter.genesis_control();
        control.delegates = vec![delegate.key()];
        Ward { charter, control, creator, delegate, folders: tempfile::tempdir().unwrap() }
    }

    fn folder(&self, peer: &Signer) -> SessionFolder {
        let path = self.folders.path().join(peer.key().short());
        std::fs::create_dir_all(&path).unwrap();
        SessionFolder::at(path)
    }

    /// A new process of this peer.
    fn start(&self, peer: &Signer) -> Admissions {
        Admissions::new(self.charter.clone(), peer.key(), self.folder(peer), self.control.clone().into())
    }

    fn invite(&self, issuer: &Signer, restrictions: InvitationOptions, serial: u64) -> Ticket {
        let ticket = Ticket::granting(restrictions.grant(), issuer, self.charter.session, serial);
        InvitationBook::update(&self.folder(issuer), |book| book.issue(ticket.key(), restrictions)).unwrap();
        ticket
    }

    fn presents(&self, admissions: &Admissions, ticket: &Ticket, peer: PeerKey) -> bool {
        admissions.admit(peer, &ticket.admit(self.charter.session, peer))
    }
}

#[test]
fn a_single_use_invitation_admits_one_follower_across_restarts_and_members() {
    let ward = Ward::new();
    let (ticket, first, second) = (ward.invite(&ward.creator, ONCE, 1), key(3), key(4));
    let issuer = ward.start(&ward.creator);
    assert!(ward.presents(&issuer, &ticket, first));
    assert_eq!(issuer.take_unannounced(), [(ticket.key(), first)]);
    let issuer = ward.start(&ward.creator);
    assert!(!ward.presents(&issuer, &ticket, second));
    assert!(ward.presents(&issuer, &ticket, first));

    // The second machine reaches another member before the issuer's message does.
    let member = ward.start(&ward.delegate);
    assert!(ward.presents(&member, &ticket, second));
    member.redemption_received(key(5), (ticket.key(), first));
    assert!(member.includes(&second), "only the issuer is believed");
    issuer.redemptions().into_iter().for_each(|used| member.redemption_received(ward.creator.key(), used));
    assert!(!member.includes(&second));
    let member = ward.start(&ward.delegate);
    assert!(!ward.presents(&member, &ticket, second) && ward.presents(&member, &ticket, first));
}

#[test]
fn a_delegate_revokes_only_its_own_invitations() {
    let ward = Ward::new();
    let [creators, own] =
        [&ward.creator, &ward.delegate].map(|issuer| ward.invite(issuer, InvitationOptions::default(), 1));
    let delegate = ward.start(&ward.delegate);
    assert!(matches!(delegate.revoke(creators.key(), false), Err(RevokeError::NotOwn)));
    assert!(matches!(delegate.revoke(key(3), false), Err(RevokeError::NotOwn)));
    assert!(matches!(delegate.revoke(ward.creator.key(), true), Err(RevokeError::Rules(_))));
    delegate.revoke(own.key(), false).unwrap();
    assert_eq!(delegate.book().unwrap().withdrawn(), [own.key()].into());

    // A delegate that runs another program sends such revocations all the same.
    let creator = ward.start(&ward.creator);
    assert!(ward.presents(&creator, &own, key(3)));
    let allowed =
        [creators.key(), key(3), own.key()].map(|key| creator.allows_revocation(ward.delegate.key(), key));
    assert_eq!(allowed, [false, false, true]);
}

#[tokio::test]
async fn a_revocation_that_no_block_has_survives_a_restart() {
    let ward = Ward::new();
    let ticket = ward.invite(&ward.creator, InvitationOptions::default(), 1);
    ward.start(&ward.creator).revoke(ticket.key(), false).unwrap();
    let restarted = ward.start(&ward.creator);
    assert!(!restarted.is_revoked(ticket.key()) && !ward.presents(&restarted, &ticket, key(3)));
    let (commands, mut received) = mpsc::channel(1);
    tokio::select! {
        () = restarted.submit_revocations(commands.downgrade()) => unreachable!(),
        input = received.recv() => assert!(matches!(input, Some(Input::Revoke(key)) if key == ticket.key())),
    }
}

#[test]
fn removing_a_peer_names_the_invitations_that_would_let_it_back_in() {
    let ward = Ward::new();
    let [ours, delegates] =
        [&ward.creator, &ward.delegate].map(|issuer| ward.invite(issuer, InvitationOptions::default(), 1));
    ward.invite(&ward.creator, ONCE, 2);
    let creator = ward.start(&ward.creator);
    assert!(ward.presents(&creator, &delegates, key(3)));
    assert_eq!(creator.ways_back(key(3)), [ours.key(), delegates.key()].into());
    assert!(creator.ways_back(ours.key()).is_empty());
}

#[test]
fn a_removed_peer_cannot_return_with_a_single_use_or_named_invitation() {
    let mut ward = Ward::new();
    let (removed, new_key) = (key(3), key(4));
    let once = ward.invite(&ward.creator, ONCE, 1);
    let named = InvitationOptions { key: Some(removed), ..InvitationOptions::default() };
    let named = ward.invite(&ward.creator, named, 2);
    assert!(ward.presents(&ward.start(&ward.creator), &once, removed));
    assert!(ward.presents(&ward.start(&ward.creator), &named, removed));
    ward.control.convicted.push(removed);
    let creator = ward.start(&ward.creator);
    for ticket in [&once, &named] {
        assert!(!ward.presents(&creator, ticket, removed) && !ward.presents(&creator, ticket, new_key));
    }
    assert!(open_invitations(&creator.book().unwrap(), &ward.control, ward.creator.key()).is_empty());
}

#[test]
fn expiry_times_in_format_1_still_apply() {
    let ward = Ward::new();
    let (folder, past, future) = (ward.folder(&ward.creator), "07".repeat(32), "08".repeat(32));
    let stored =
        format!(r#"[{{"ticket":"{past}","until":1700000000}},{{"ticket":"{future}","until":99999999999}}]"#);
    folder.put("invitations", stored.as_bytes()).unwrap();
    ward.invite(&ward.creator, InvitationOptions::default(), 1);
    let book = InvitationBook::read(&folder).unwrap();
    assert_eq!((book.issued.len(), book.withdrawn()), (3, [PeerKey([7; 32])].into()));
}
