use super::*;
use crate::agreed::block::{Block, Certificate, Item, Seating, Step, Vote};
use crate::agreed::charter::Charter;
use crate::agreed::committee::Committee;
use crate::agreed::manifest::{Data, Manifest};
use crate::agreed::state::state_digest;
use crate::basics::identity::{Domain, Scope, Signer};

fn seats(keys: &[u8]) -> Vec<PeerKey> {
    keys.iter().map(|n| PeerKey([*n; 32])).collect()
}

/// A block that seats these, or leaves the seats as they are.
fn block(height: Height, seated: Option<&[u8]>) -> CertifiedBlock {
    let items = seated.map(|keys| Item::Seats(Seating { before: 0, seats: seats(keys) }));
    let items = items.into_iter().collect();
    let block = Block { height, generation: 0, parent: Hash([0; 32]), items, digest: Hash([0; 32]) };
    CertifiedBlock { block, certificate: Certificate { attempt: 0, precommits: Vec::new() } }
}

fn offer(block: CertifiedBlock, seatings: Vec<CertifiedBlock>) -> SnapshotOffer {
    SnapshotOffer { block, control: Vec::new(), pages: Vec::new(), seatings }
}

/// A certificate's votes are indexed by seat, so their authors are the voters before that block.
#[test]
fn who_certified_a_snapshot_sat_before_its_block() {
    let known = seats(&[1, 2, 3, 4]);
    let unchanged = offer(block(9, None), Vec::new());
    assert_eq!(certifiers(&unchanged, &known), known);
    let (fifth, seventh) = (block(5, Some(&[1, 3, 4])), block(7, Some(&[3, 4, 5])));
    let changed = offer(block(9, None), vec![fifth.clone(), seventh.clone()]);
    assert_eq!(certifiers(&changed, &known), seats(&[3, 4, 5]));
    let by_itself = offer(seventh.clone(), vec![fifth, seventh]);
    assert_eq!(certifiers(&by_itself, &known), seats(&[1, 3, 4]));
}

/// A peer stores the blocks that lead to a snapshot's committee, so forged ones must be filtered out.
#[test]
fn seats_that_no_quorum_signed_are_left_out_of_an_offer() {
    let (committee, data) =
        (Committee::Elected { creator: PeerKey([1; 32]) }, Data::Private { max_tokens_per_slot: 1 });
    let manifest = Manifest::preset("gpt:tiny").unwrap().manifest(committee, data);
    let charter = Charter::new(Manifest { name: "seats".into(), ..manifest }).unwrap();
    let mut made_up = vec![block(1, Some(&[2])), block(2, None)];
    Sitting::initial(&charter).keep_leading(&charter, &mut made_up);
    assert_eq!(made_up, []);
}

#[test]
fn a_certified_snapshot_with_an_unknown_extension_names_the_version_that_it_needs() {
    let voter = Signer::from_seed([1; 32]);
    let (committee, data) =
        (Committee::SoleVoter { key: voter.key() }, Data::Private { max_tokens_per_slot: 1 });
    let manifest = Manifest::preset("gpt:tiny").unwrap().manifest(committee, data);
    let charter = Charter::new(Manifest { name: "later".into(), rules: 7, ..manifest }).unwrap();
    let mut control = charter.genesis_control().to_bytes();
    // Replace the empty list by one with the entry `end` of version 7.1.2.
    assert_eq!(control.pop(), Some(0));
    control.extend(b"\x01\x03end\x07\x01\x02\x01\x01");
    let mut certified = block(9, None);
    certified.block.digest = state_digest(&control, std::iter::empty());
    let vote = Vote { height: 9, attempt: 0, step: Step::Precommit, block: Some(certified.block.hash()) };
    let signed = voter.seal(Domain::Vote, Scope { session: charter.session, generation: 0 }, vote);
    certified.certificate.precommits.push((0, signed.signature));
    let mut offer = SnapshotOffer { control, ..offer(certified, Vec::new()) };
    let check = |offer: &SnapshotOffer| check_offer(&charter, &mut Sitting::initial(&charter), 0, offer);
    let error = check(&offer).unwrap_err().to_string();
    assert!(error.starts_with("it needs Driftless 7.1.2 or later"), "{error}");
    offer.control[0] ^= 1;
    assert_eq!(check(&offer), Err(OfferError::Digest));
}

/// Otherwise a peer that claims a false head could keep the creator from resetting a dead committee.
#[test]
fn a_peer_that_never_proves_its_head_is_not_believed_for_long() {
    let (liar, honest) = (PeerKey([1; 32]), PeerKey([2; 32]));
    let mut catch_up = CatchUp::default();
    catch_up.told_head(liar, u64::MAX);
    for second in 0..28 {
        assert_eq!(catch_up.credible(), u64::MAX, "after {second} s");
        assert_eq!(catch_up.credible_to(|peer| *peer == honest), 0, "a stranger is not listened to");
        catch_up.ask(Time(0) + Span::seconds(second), 7, 100);
    }
    assert_eq!(catch_up.credible(), 0);
    catch_up.told_head(honest, 9);
    assert_eq!(catch_up.credible(), 9);
}

#[test]
fn a_snapshot_is_requested_again_once_the_blocks_turn_out_to_be_deleted() {
    let (mut catch_up, [a, b]) = (CatchUp::default(), [1, 2].map(|n| PeerKey([n; 32])));
    catch_up.told_head(a, 900);
    catch_up.told_head(b, 900);
    catch_up.no_snapshot();
    assert_eq!(catch_up.ask(Time(0), 5, 16), Some(Ask::Blocks { of: a, from: 6 }));
    catch_up.lacks_blocks(a, 5);
    assert!(!catch_up.are_blocks_gone(5));
    assert_eq!(catch_up.ask(Time(0) + REQUEST_TIMEOUT, 5, 16), Some(Ask::Snapshot { of: b }));
    catch_up.lacks_blocks(b, 5);
    assert!(catch_up.are_blocks_gone(5) && !catch_up.are_blocks_gone(6));
}
