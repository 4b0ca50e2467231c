//! Tests of the messages' golden bytes, and of rejected input.

use crate::agreed::block::{Defect, Finding};
use crate::agreed::membership::{Declaration, Noise};
use crate::session::credit::{Credit, DisplayName};
use proptest::prelude::*;

use super::{BlockReply, DownloadState, Introduction, Message, SnapshotOffer, Statements};
use crate::agreed::block::{
    Admittance, Announcement, Arrival, Block, Certificate, CertifiedBlock, Closing, Counted, Evidence, Item,
    Join, Leave, Merged, Payload, Presence, Proposal, Reset, Revocation, Roll, Seating, Slot, Stand, Step,
    Vote, Work,
};
use crate::agreed::circle::Circle;
use crate::agreed::limits::{self, check_block};
use crate::basics::identity::{Hash, PeerKey, Signature, Signed};
use crate::basics::positions::Positions;
use crate::basics::time::Span;
use crate::basics::wire::{WireError, encode};

fn block(items: Vec<Item>) -> Block {
    Block { height: 1, generation: 0, parent: Hash([1; 32]), items, digest: Hash([2; 32]) }
}

fn counted(member: u16) -> Counted {
    let payload = Payload::Blob { root: Hash([3; 32]), length: 7 };
    Counted { member, payload, work: Work::default(), signature: Signature([4; 64]) }
}

/// Laid out by hand from bincode's rules: tags and integers as varints (251, 252 and 253 announce
/// two, four and eight bytes), arrays as they are.
#[test]
fn golden_bytes() {
    assert_eq!(Message::Head { height: 300 }.to_bytes(), [7, 251, 44, 1]);
    assert_eq!(Message::GetBlocks { from: 1 << 20 }.to_bytes(), [8, 252, 0, 0, 16, 0]);
    assert_eq!(Message::GetSnapshot { since: 300 }.to_bytes(), [10, 251, 44, 1]);
    assert_eq!(Message::GetManifest.to_bytes(), [12]);
    let vote = Vote { height: 5, attempt: 1, step: Step::Precommit, block: Some(Hash([9; 32])) };
    let signed = Signed { by: PeerKey([8; 32]), content: vote, signature: Signature([7; 64]) };
    let golden = [&[2][..], &[8; 32], &[5, 1, 1, 1], &[9; 32], &[7; 64]].concat();
    assert_eq!(Message::Vote(signed).to_bytes(), golden);
    let (slot, step) = (Slot { stream: 0, ordinal: 300 }, 5);
    let samples = Message::Samples { slot, step, bytes: vec![64, 192] };
    assert_eq!(samples.to_bytes(), [22, 0, 251, 44, 1, 5, 2, 64, 192]);
    let list = Message::List { slot, step, listed: 0b101, bytes: vec![64, 192, 7] };
    assert_eq!(list.to_bytes(), [23, 0, 251, 44, 1, 5, 5, 3, 64, 192, 7]);
    let admittance =
        Admittance { ticket: PeerKey([1; 32]), word: Signature([2; 64]), signature: Signature([3; 64]) };
    let golden = [&[24][..], &[1; 32], &[2; 64], &[3; 64]].concat();
    assert_eq!((Message::Show(admittance).to_bytes(), Message::Refused.to_bytes()), (golden, vec![25]));
    let hello = Message::Hello { data: vec!["a:1".into()], known: true };
    assert_eq!(hello.to_bytes(), [&[6, 1, 3][..], b"a:1", &[1]].concat());
}

#[test]
fn tags_from_40_on_take_two_bytes() {
    let state = DownloadState { addresses: vec!["a".into()], held: vec![5], claimed: vec![1] };
    for (message, bytes) in [
        (Message::Skip(Slot { stream: 1, ordinal: 7 }), vec![40, 0, 1, 7]),
        (Message::Changes(Vec::new()), vec![40, 1, 0]),
        (Message::TooSlow(PeerKey([9; 32])), [&[40, 2][..], &[9; 32]].concat()),
        (Message::Downloading(state.clone()), vec![40, 3, 1, 1, b'a', 1, 5, 1, 1]),
        (Message::Downloaders(Vec::new()), vec![40, 4, 0]),
        (Message::GetUnreached, vec![40, 5]),
        (Message::Follower(PeerKey([3; 32])), [&[40, 7][..], &[3; 32]].concat()),
        (Message::Unreached(Vec::new()), vec![40, 6, 0]),
        (Message::GetLabels, vec![40, 8]),
        (Message::Labels(Some(vec![7])), vec![40, 9, 1, 1, 7]),
    ] {
        assert_eq!(message.to_bytes(), bytes);
        assert_eq!(Message::from_bytes(&bytes), Ok(message));
    }
    let too_long = Message::Downloading(DownloadState { held: vec![0; 1025], ..state }).to_bytes();
    for bytes in [&too_long[..], &[40], &[45], &[40, 7], &[40, 255]] {
        assert!(Message::from_bytes(bytes).is_err(), "{bytes:?}");
    }
}

/// The rest of the messages, and everything that is signed inside them, by the same rules.
#[test]
fn golden_bytes_of_statements_and_blocks() {
    let signed = |content: &[u8]| [&[8; 32][..], content, &[7; 64]].concat();
    let (by, signature) = (PeerKey([8; 32]), Signature([7; 64]));
    let work = Work { steps: 15, tokens: 11_520, samples: Positions::range(70_000, 180), speed: 300 };
    let work_bytes = [15, 251, 0, 45, 1, 252, 112, 17, 1, 0, 180, 251, 44, 1];
    let payload = Payload::Blob { root: Hash([3; 32]), length: 251 };
    let payload_bytes = [&[0][..], &[3; 32], &[251, 251, 0]].concat();
    let slot = Slot { stream: 2, ordinal: 9 };

    let content = Announcement { slot, base: Hash([5; 32]), payload: payload.clone(), work: work.clone() };
    let announcement = Signed { by, content, signature };
    let mirrors = vec![PeerKey([6; 32])];
    let announce = Message::Announce { announcement: announcement.clone(), mirrors, relay: true };
    let announced = signed(&[&[2, 9][..], &[5; 32], &payload_bytes, &work_bytes].concat());
    let golden = [&[0][..], &announced, &[1], &[6; 32], &[1]].concat();
    assert_eq!(announce.to_bytes(), golden);

    let admittance =
        Admittance { ticket: PeerKey([1; 32]), word: Signature([2; 64]), signature: Signature([3; 64]) };
    let join = Signed { by, content: Join { height: 4, admittance: Some(admittance) }, signature };
    let join_bytes = signed(&[&[4, 1][..], &[1; 32], &[2; 64], &[3; 64]].concat());
    assert_eq!(Message::Join(join.clone()).to_bytes(), [&[4][..], &join_bytes].concat());
    let leave = Signed { by, content: Leave { height: 6 }, signature };
    assert_eq!(Message::Leave(leave.clone()).to_bytes(), [&[5][..], &signed(&[6])].concat());

    let vote = |block| Vote { height: 1, attempt: 0, step: Step::Prevote, block };
    let votes = [vote(None), vote(Some(Hash([9; 32])))];
    let evidence = Evidence::Votes(Box::new(votes.map(|content| Signed { by, content, signature })));
    let for_block = signed(&[&[1, 0, 0, 1][..], &[9; 32]].concat());
    let evidence_bytes = [&[1][..], &signed(&[1, 0, 0, 0]), &for_block].concat();

    let counted = Counted { member: 300, payload, work, signature };
    let closing = Closing { slot, counted: vec![counted] };
    let closing_bytes = [&[2, 9, 1, 251, 44, 1][..], &payload_bytes, &work_bytes, &[7; 64]].concat();
    let block =
        block(vec![Item::Close(closing), Item::Join(join), Item::Leave(leave), Item::Convict(evidence)]);
    let items = [&[4, 0][..], &closing_bytes, &[1], &join_bytes, &[2], &signed(&[6]), &[3], &evidence_bytes];
    let block_bytes = [&[1, 0][..], &[1; 32], &items.concat(), &[2; 32]].concat();

    let content = Proposal { height: 1, attempt: 3, valid_attempt: Some(2), block: Hash([9; 32]) };
    let proposal = Signed { by, content, signature };
    let proposal_bytes = signed(&[&[1, 3, 1, 2][..], &[9; 32]].concat());
    let propose = Message::Propose { proposal: proposal.clone(), block: block.clone() };
    assert_eq!(propose.to_bytes(), [&[1][..], &proposal_bytes, &block_bytes].concat());

    let certificate = Certificate { attempt: 3, precommits: vec![(0, signature), (15, signature)] };
    let certified = CertifiedBlock { block: block.clone(), certificate };
    let certificate_bytes = [&[3, 2, 0][..], &[7; 64], &[15], &[7; 64]].concat();
    let certified_bytes = [&block_bytes[..], &certificate_bytes].concat();
    assert_eq!(Message::Block(certified.clone()).to_bytes(), [&[3][..], &certified_bytes].concat());
    let reply = BlockReply { blocks: vec![certified.clone()], head: 77 };
    assert_eq!(Message::Blocks(reply).to_bytes(), [&[9, 1][..], &certified_bytes, &[77]].concat());
    let offer = SnapshotOffer {
        block: certified.clone(),
        control: vec![1, 2, 3],
        pages: vec![Hash([4; 32])],
        seatings: vec![certified],
    };
    let list = [&[3, 1, 2, 3, 1][..], &[4; 32], &[1]].concat();
    let golden = [&[11, 1][..], &certified_bytes, &list, &certified_bytes].concat();
    assert_eq!(Message::Snapshot(Some(offer)).to_bytes(), golden);
    assert_eq!(Message::Snapshot(None).to_bytes(), [11, 0]);
    assert_eq!(Message::Manifest(vec![5, 6]).to_bytes(), [13, 2, 5, 6]);
    let presence = Signed { by, content: Presence { height: 9, block: Hash([1; 32]) }, signature };
    let golden = [&[16][..], &signed(&[&[9][..], &[1; 32]].concat())].concat();
    assert_eq!(Message::Presence(presence).to_bytes(), golden);
    let stand = Signed { by, content: Stand { height: 9, stands: true }, signature };
    let stand_bytes = signed(&[9, 1]);
    assert_eq!(Message::Stand(stand.clone()).to_bytes(), [&[17][..], &stand_bytes].concat());
    let seats = vec![PeerKey([5; 32])];
    let reset = Reset { generation: 1, height: 9, parent: Hash([1; 32]), seats: seats.clone() };
    let reset = Signed { by, content: reset, signature };
    let reset_bytes = signed(&[&[1, 9][..], &[1; 32], &[1], &[5; 32]].concat());
    assert_eq!(Message::Reset(reset.clone()).to_bytes(), [&[18][..], &reset_bytes].concat());
    assert_eq!(Message::GetPeers.to_bytes(), [19]);
    assert_eq!(Message::DialBack.to_bytes(), [21]);
    let peers = vec![Introduction { peer: by, addresses: vec!["a".into()] }];
    assert_eq!(Message::Peers(peers).to_bytes(), [&[20, 1][..], &[8; 32], &[1, 1, b'a']].concat());
    let roll = Signed { by, content: Roll { height: 9, present: vec![(3, signature)] }, signature };
    let roll_bytes = signed(&[&[9, 1, 3][..], &[7; 64]].concat());
    let seating = Seating { seats, before: 4 };
    let items = [Item::Stand(stand), Item::Roll(roll), Item::Seats(seating), Item::Reset(reset)];
    let golden = [&[4][..], &stand_bytes, &[5], &roll_bytes, &[6, 1], &[5; 32], &[4, 7], &reset_bytes];
    assert_eq!(items.map(|item| encode(&item)).concat(), golden.concat());
    assert_eq!(Message::GetStatements.to_bytes(), [14]);
    let statements = Statements {
        head: 77,
        votes: vec![Signed { by, content: vote(None), signature }],
        proposal: Some((proposal, block)),
        announcements: vec![announcement],
    };
    let vote_bytes = signed(&[1, 0, 0, 0]);
    let golden = [&[15, 77, 1][..], &vote_bytes, &[1], &proposal_bytes, &block_bytes, &[1], &announced];
    assert_eq!(Message::Statements(Box::new(statements)).to_bytes(), golden.concat());
}

#[test]
fn golden_bytes_of_a_round_of_secure_aggregation() {
    use crate::agreed::block::{Roster, RoundKey};

    let slot = Slot { stream: 0, ordinal: 2 };
    let content = RoundKey { slot, key: PeerKey([4; 32]) };
    let key = Signed { by: PeerKey([8; 32]), content, signature: Signature([7; 64]) };
    let signed = [&[8; 32][..], &[0, 2], &[4; 32], &[7; 64]].concat();
    assert_eq!(Message::RoundKey(key.clone()).to_bytes(), [&[30][..], &signed].concat());
    assert_eq!(Message::DropOut { slot }.to_bytes(), [31, 0, 2]);
    let roster = Item::Roster(Roster { keys: vec![key], threshold: 3 });
    assert_eq!(encode(&roster), [&[13, 1][..], &signed, &[3]].concat());
}

#[test]
fn golden_bytes_of_federated_items() {
    let payload = Payload::Inline(vec![7, 8]);
    let slot = Slot { stream: 0, ordinal: 2 };
    let content = Announcement { slot, base: Hash([5; 32]), payload: payload.clone(), work: Work::default() };
    let update = Signed { by: PeerKey([8; 32]), content, signature: Signature([7; 64]) };
    let announced = encode(&update);
    let arrive = Item::Arrive(Arrival { at: Span(300), update });
    assert_eq!(encode(&arrive), [&[8, 251, 44, 1][..], &announced].concat());
    assert_eq!(encode(&Item::Clock(Span(9))), [9, 9]);
    let revocation = Signed {
        by: PeerKey([8; 32]),
        content: Revocation { key: PeerKey([4; 32]) },
        signature: Signature([7; 64]),
    };
    let revoked = [&[8; 32][..], &[4; 32], &[7; 64]].concat();
    assert_eq!(
        encode(&Item::Convict(Evidence::Revoked(revocation.clone()))),
        [&[3, 3][..], &revoked].concat()
    );
    assert_eq!(Message::Revoke(revocation).to_bytes(), [&[26][..], &revoked].concat());
    let circle = Signed { by: PeerKey([8; 32]), content: Circle { out: 3 }, signature: Signature([7; 64]) };
    let golden = [&[29][..], &[8; 32], &[3], &[7; 64]].concat();
    assert_eq!(Message::Circle(circle).to_bytes(), golden);
    let redeemed = Message::Redeemed { ticket: PeerKey([4; 32]), guest: PeerKey([8; 32]) };
    assert_eq!(redeemed.to_bytes(), [&[32][..], &[4; 32], &[8; 32]].concat());
    assert_eq!(Message::Pieces { height: 9, missing: vec![0, 300] }.to_bytes(), [33, 9, 2, 0, 251, 44, 1]);
    assert_eq!(encode(&Item::Result(vec![Hash([6; 32])])), [&[14, 1][..], &[6; 32]].concat());
    let content = Finding {
        member: PeerKey([4; 32]),
        slot: Slot { stream: 1, ordinal: 2 },
        defect: Some(Defect::RaisesLoss),
    };
    let finding = Signed { by: PeerKey([8; 32]), content, signature: Signature([7; 64]) };
    let found = [&[8; 32][..], &[4; 32], &[1, 2, 1, 2], &[7; 64]].concat();
    assert_eq!(Message::Finding(finding.clone()).to_bytes(), [&[34][..], &found].concat());
    let content = DisplayName { serial: 9, text: "a".into() };
    let name = Signed { by: PeerKey([8; 32]), content, signature: Signature([7; 64]) };
    let named = [&[35, 1][..], &[8; 32], &[9, 1, b'a'], &[7; 64]].concat();
    assert_eq!(Message::GetCredit(Some(name)).to_bytes(), named);
    let content = Declaration {
        height: 9,
        noise: Some(Noise { per_record: true, epsilon: 5 }),
        convergence: Default::default(),
    };
    let declared = Signed { by: PeerKey([8; 32]), content, signature: Signature([7; 64]) };
    assert_eq!(
        Message::Declare(declared).to_bytes(),
        [&[37][..], &[8; 32], &[9, 1, 1, 5, 0], &[7; 64]].concat()
    );
    let content =
        super::ChangeRequest { number: 3, height: 9, change: crate::agreed::block::Change::Period(20) };
    let change = Signed { by: PeerKey([8; 32]), content, signature: Signature([7; 64]) };
    assert_eq!(Message::Change(change).to_bytes(), [&[39][..], &[8; 32], &[3, 9, 2, 20], &[7; 64]].concat());
    let metrics = super::Validation {
        height: 9,
        rows: 40,
        loss: 1,
        accuracy: Some(2),
        balanced_accuracy: None,
        auc: Some(3),
    };
    assert_eq!(
        Message::Validation(metrics, vec![("f1".into(), 7)]).to_bytes(),
        [38, 9, 40, 1, 1, 2, 0, 1, 3, 1, 2, b'f', b'1', 7]
    );
    let mut credit = Credit { height: 9, ..Credit::default() };
    credit.totals.entry(PeerKey([8; 32])).or_default().tokens = 5;
    assert_eq!(Message::Credit(credit).to_bytes(), [&[36, 9, 1][..], &[8; 32], &[0, 5, 0]].concat());
    assert_eq!(encode(&Evidence::FailedChecks(vec![finding])), [&[4, 1][..], &found].concat());
    let merged =
        Merged { member: PeerKey([8; 32]), number: 2, base: 6, steps: 15, rate: 0.5_f32.to_bits(), payload };
    let golden = [&[10, 1][..], &[8; 32], &[2, 6, 15, 252, 0, 0, 0, 63, 1, 2, 7, 8]].concat();
    assert_eq!(encode(&Item::Merge(vec![merged])), golden);
}

#[test]
fn a_block_beyond_the_fixed_maxima_is_refused() {
    let close = |members: u16| {
        let slot = Slot { stream: 0, ordinal: 0 };
        Item::Close(Closing { slot, counted: (0..members).map(counted).collect() })
    };
    let field = |items| match check_block("block", &block(items)) {
        Err(WireError::OutOfBounds { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    assert_eq!(check_block("block", &block(vec![close(256)])), Ok(()));
    assert_eq!(field(vec![close(257)]), "counted");
    assert_eq!(field(vec![close(0); limits::ITEMS + 1]), "items");
    assert_eq!(field(vec![close(250); 2]), "block length");
}

#[test]
fn long_trailing_and_non_canonical_bytes_are_refused() {
    let long = vec![0; limits::MESSAGE + 1];
    assert!(matches!(Message::from_bytes(&long), Err(WireError::TooLong { .. })));
    assert!(matches!(Message::from_bytes(&[12, 0]), Err(WireError::Malformed { .. })));
    // 5 written in three bytes decodes to 5, but is not how 5 is written.
    assert!(matches!(Message::from_bytes(&[7, 251, 5, 0]), Err(WireError::NotCanonical { .. })));
    // A list of 2^60 addresses in a dozen bytes.
    let hostile = [6, 253, 0, 0, 0, 0, 0, 0, 0, 16];
    assert!(matches!(Message::from_bytes(&hostile), Err(WireError::Malformed { .. })));
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic_and_what_decodes_is_canonical(
        bytes in proptest::collection::vec(any::<u8>(), 0..512),
    ) {
        if let Ok(message) = Message::from_bytes(&bytes) {
            prop_assert_eq!(message.to_bytes(), bytes);
        }
    }

    #[test]
    fn a_flipped_byte_of_a_block_changes_its_hash_or_is_refused(at in 0usize..200, by in 1u8..=255) {
        let certified = CertifiedBlock {
            block: block(vec![Item::Close(Closing {
                slot: Slot { stream: 0, ordinal: 3 },
                counted: vec![counted(0)],
            })]),
            certificate: crate::agreed::block::Certificate { attempt: 0, precommits: Vec::new() },
        };
        let hash = certified.block.hash();
        let mut bytes = Message::Block(certified.clone()).to_bytes();
        let at = at % bytes.len();
        bytes[at] ^= by;
        if let Ok(Message::Block(other)) = Message::from_bytes(&bytes) {
            prop_assert!(other.block.hash() != hash || other.certificate != certified.certificate);
        }
    }
}
