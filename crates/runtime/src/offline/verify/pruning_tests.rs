//! A chain whose oldest files were deleted.

use driftless_protocol::agreed::block::Height;

use super::{Verified, credit, verify};
use crate::offline::Offline;
use crate::offline::fixture::Run;
use crate::store::{ChainReader, Options, SessionStore};

const KEPT: u64 = 8000;

/// Adds blocks up to `height`, with a snapshot at every fourth.
fn grow(run: &mut Run, height: Height) {
    while run.state.control.height < height {
        (0..4).for_each(|_| run.add_block());
        run.snapshot(run.last(), run.state.clone());
    }
}

fn pruned(height: Height) -> Run {
    let mut run = Run::of(0);
    run.store.keep_chain(KEPT);
    grow(&mut run, height);
    run
}

fn verified(run: &Run) -> Verified {
    let verified = verify(&run.folder(), true, &mut |_| {}).unwrap();
    assert_eq!((&verified.problems, verified.height), (&Vec::new(), run.state.control.height));
    verified
}

fn chain_bytes(run: &Run) -> u64 {
    run.folder().chain().read_dir().unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

#[test]
fn the_chain_stops_growing_and_what_remains_is_verified_and_reopened() {
    let mut run = pruned(60);
    let early = chain_bytes(&run);
    grow(&mut run, 240);
    assert!((KEPT..early * 3 / 2).contains(&chain_bytes(&run)));

    let Verified { first, gaps, unfollowed, .. } = verified(&run);
    assert!(first > 180 && gaps == [first], "{first} {gaps:?}");
    assert!(unfollowed <= 4, "the members are known from the first file's snapshot on");
    assert_eq!(Offline::load(run.folder()).unwrap().state.digest(), run.state.digest());

    let folder = run.folder();
    run.store.close().unwrap();
    let (store, _) = SessionStore::open(folder, &run.charter, Options::default()).unwrap();
    let found = |from| store.reader().read_blocks(from, 1, usize::MAX).unwrap().len();
    assert_eq!((found(first - 1), found(first), store.height()), (0, 1, 240));
}

#[test]
fn a_file_that_a_crash_left_is_ignored_and_one_that_is_lost_is_damage() {
    let mut run = pruned(8);
    let oldest = run.folder().chain().join("00000001.blocks");
    let bytes = std::fs::read(&oldest).unwrap();
    grow(&mut run, 80);
    std::fs::write(&oldest, bytes).unwrap();
    assert!(verified(&run).first > 1);
    grow(&mut run, 100);
    assert!(!oldest.exists());

    let first = verified(&run).first;
    std::fs::remove_file(run.folder().chain().join(format!("{first:08}.blocks"))).unwrap();
    assert_eq!(verify(&run.folder(), false, &mut |_| {}).unwrap().problems.len(), 1);
}

#[test]
fn a_reader_skips_the_files_that_are_deleted_under_it() {
    let mut run = pruned(80);
    let mut reader = ChainReader::open(&run.folder(), run.charter.session).unwrap();
    reader.next().unwrap().unwrap();
    grow(&mut run, 100);
    let rest: Vec<_> = reader.map(Result::unwrap).collect();
    assert_eq!(rest.iter().filter(|read| read.after_gap).count(), 1);
}

#[test]
fn a_folder_of_an_earlier_release_keeps_its_whole_chain_and_gives_its_totals() {
    let mut run = Run::of(0);
    let folder = run.folder();
    run.store.close().unwrap();
    std::fs::remove_file(folder.chain().join("start")).unwrap();
    run.store = SessionStore::open(folder, &run.charter, Options::default()).unwrap().0;
    run.store.keep_chain(KEPT);
    grow(&mut run, 100);
    assert_eq!(verified(&run).first, 1);

    // Every second block closes a slot of stream 0, with an update of 8 tokens.
    let total = &credit(&run.folder(), &run.charter).unwrap().totals[&run.voter.key()];
    assert_eq!((total.updates, total.tokens), (50, 400));
}
