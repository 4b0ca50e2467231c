//! Tests of forgeries that have valid checksums. The end-to-end tests check that no byte can be changed
//! unnoticed.

use std::fs;
use std::path::Path;

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{Block, Closing, Item, Slot};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::session::event::Record;

use super::{Problem, Verified, verify};
use crate::offline::fixture::{Run, certify};

impl Run {
    fn verified(&self, replay: bool) -> Verified {
        verify(&self.folder(), replay, &mut |_| {}).unwrap()
    }

    /// The only problem.
    fn problem(&self, replay: bool) -> Problem {
        let mut problems = self.verified(replay).problems;
        assert_eq!(problems.len(), 1, "{problems:?}");
        problems.remove(0)
    }
}

#[test]
fn what_is_right_has_no_problem() {
    let mut run = Run::of(6);
    let (last, state) = (run.last(), run.state.clone());
    run.snapshot(last, state);
    run.add_block();
    let verified = run.verified(true);
    assert_eq!(verified.problems, []);
    assert_eq!((verified.session, verified.height), (run.charter.session, 7));
    assert_eq!((verified.replayed_from, verified.unfollowed), (Some(0), 0));
    assert_eq!((verified.digest, verified.contributions), (run.state.digest(), 7));
}

#[test]
fn a_block_signed_by_another_key_is_found() {
    let mut run = Run::of(3);
    let (block, next) = run.block(Vec::new());
    let forged = certify(&Signer::from_seed([2; 32]), run.charter.session, block);
    run.store.persist(&Record::Block(forged.clone()), true).unwrap();
    (run.state, run.head) = (next, forged.block.hash());
    run.add_block();
    let problem = run.problem(false);
    assert_eq!(problem.height, Some(4));
    assert!(problem.reason.contains("quorum"), "{problem}");
}

/// One invalid block is one problem: what follows it cannot be judged until a snapshot is there.
#[test]
fn a_block_that_may_not_follow_is_found_though_it_is_certified() {
    let mut run = Run::of(3);
    let closing = run.closing();
    let again = Closing { slot: Slot { ordinal: closing.slot.ordinal + 1, ..closing.slot }, ..closing };
    let items = vec![Item::Close(again)];
    let block = Block { height: 4, generation: 0, parent: run.head, items, digest: run.state.digest() };
    let mut next = run.state.clone();
    next.control.height = 4;
    run.keep(block, next);
    let (block, next) = run.block(Vec::new());
    run.keep(block, next);
    let problem = run.problem(false);
    assert_eq!(problem.height, Some(4), "{problem}");
    assert_eq!(run.verified(false).unfollowed, 1);
}

#[test]
fn a_digest_that_was_certified_but_is_not_the_states_is_found_by_computing_it() {
    let mut run = Run::of(3);
    let closing = run.closing();
    let (block, next) = run.block(vec![Item::Close(closing)]);
    run.keep(Block { digest: Hash::of(b"another"), ..block }, next);
    assert_eq!(run.verified(false).problems, []);
    let problem = run.problem(true);
    assert_eq!(problem.height, Some(4), "{problem}");
    assert!(problem.reason.contains("certified"), "{problem}");
}

/// Its base is known only where the states are.
#[test]
fn a_contribution_that_its_author_did_not_sign_is_found_by_computing_the_states() {
    let mut run = Run::of(3);
    let mut closing = run.closing();
    let (block, next) = run.block(vec![Item::Close(closing.clone())]);
    closing.counted[0].signature.0[7] ^= 1;
    run.keep(Block { items: vec![Item::Close(closing)], ..block }, next);
    assert_eq!(run.verified(false).problems, []);
    let problem = run.problem(true);
    assert_eq!(problem.height, Some(4));
    assert!(problem.reason.contains("signature"), "{problem}");
}

#[test]
fn a_snapshot_of_another_state_is_found() {
    let mut run = Run::of(4);
    let (last, mut state) = (run.last(), run.state.clone());
    state.control.counted_tokens += 1;
    run.snapshot(last, state);
    let problems = run.verified(false).problems;
    assert!(problems.iter().all(|problem| problem.height == Some(4)), "{problems:?}");
    assert!(problems.iter().any(|problem| problem.reason.contains("no quorum signed")), "{problems:?}");
    assert!(problems.iter().any(|problem| problem.reason.contains("the blocks lead to")), "{problems:?}");
}

#[test]
fn a_snapshot_whose_certificate_does_not_hold_is_found() {
    let mut run = Run::of(4);
    let (mut last, state) = (run.last(), run.state.clone());
    last.certificate.precommits[0].1.0[3] ^= 1;
    run.snapshot(last, state);
    let problem = run.problem(false);
    assert_eq!(problem.height, Some(4));
    assert!(problem.reason.contains("no quorum signed"), "{problem}");
}

/// Such a snapshot has no block in the chain to be compared with, and a replay would start from it.
#[test]
fn a_forged_snapshot_beyond_the_chain_is_found_and_not_computed_from() {
    let mut run = Run::of(4);
    let (block, mut next) = run.block(Vec::new());
    next.control.counted_tokens = 1 << 40;
    let forged = Block { digest: next.digest(), ..block };
    let forged = certify(&Signer::from_seed([2; 32]), run.charter.session, forged);
    run.snapshot(forged, next);
    let blobs = fs::read_dir(run.folder().blobs()).unwrap();
    blobs.for_each(|blob| fs::remove_file(blob.unwrap().path()).unwrap());
    let verified = run.verified(true);
    assert!(verified.problems.iter().any(|problem| problem.reason.contains("no quorum signed")));
    assert_eq!(verified.replayed_from, None, "{:?}", verified.problems);
}

/// A joiner's chain begins at a snapshot; that one is deleted when two newer ones are there.
#[test]
fn the_folder_of_a_late_joiner_has_no_problem() {
    let mut creator = Run::of(2);
    let mut joiner = Run::new();
    (joiner.state, joiner.head) = (creator.state.clone(), creator.head);
    joiner.snapshot(creator.last(), creator.state.clone());
    for _ in 0..3 {
        for _ in 0..2 {
            creator.add_block();
            joiner.add_block();
        }
        joiner.snapshot(creator.last(), creator.state.clone());
    }
    assert_eq!(crate::store::snapshot_heights(&joiner.folder()).unwrap(), [6, 8]);
    let verified = joiner.verified(true);
    assert_eq!(verified.problems, []);
    assert_eq!((verified.gaps, verified.first, verified.height), (vec![2], 2, 8));
    // Its members are known from height 4 on, and its state from 6 on.
    assert_eq!((verified.unfollowed, verified.replayed_from), (3, Some(6)));
}

#[test]
fn unexpected_names_and_files_are_reported_safely() {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    let run = Run::of(2);
    let folder = run.folder();
    fs::write(folder.blobs().join(OsStr::from_bytes(b"bad\xff\x1b[2J")), b"x").unwrap();
    let pipe = |path: &Path| {
        assert!(std::process::Command::new("mkfifo").arg(path).status().unwrap().success());
    };
    pipe(&folder.pages().join("taking"));
    pipe(&folder.chain().join("00000099.blocks"));
    fs::remove_file(folder.db().join("acknowledged")).unwrap();
    pipe(&folder.db().join("acknowledged"));
    let verified = run.verified(true);
    let text: Vec<String> = verified.problems.iter().map(ToString::to_string).collect();
    assert!(text.iter().all(|line| !line.contains('\u{1b}')), "{text:?}");
    for part in ["bad", "taking", "00000099.blocks", "acknowledged"] {
        assert!(text.iter().any(|line| line.contains(part)), "{part}: {text:?}");
    }
    drop(run.dir);
}

/// An unfinished write is at most one record long: a long tail is damage, and is not searched.
#[test]
fn a_long_tail_of_nothing_is_damage() {
    let run = Run::of(3);
    let path = run.folder().chain().join("00000001.blocks");
    let file = fs::File::options().write(true).open(&path).unwrap();
    file.set_len(1 << 40).unwrap();
    let problem = run.verified(false).problems.remove(0);
    assert_eq!(problem.height, Some(4), "{problem}");
}
