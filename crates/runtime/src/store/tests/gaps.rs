//! Tests of gaps in the chain, which arise when a lagging peer catches up from a snapshot.

use driftless_protocol::session::event::Record;

use super::fixture::*;
use crate::store::chain::ChainReader;
use crate::store::{SessionFolder, StoreError, Warning};

#[test]
fn the_chain_continues_from_a_snapshot_that_is_ahead_of_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = open(dir.path()).unwrap();
    chain(2).into_iter().for_each(|block| store.persist(&Record::Block(block), true).unwrap());
    store.persist(&Record::Wal(vote(3, 0)), true).unwrap();
    store.persist(&Record::Snapshot(snapshot(7)), true).unwrap();
    assert_eq!(store.height(), 7);
    store.persist(&Record::Wal(vote(8, 0)), true).unwrap();
    store.persist(&Record::Block(block(8)), true).unwrap();
    store.persist(&Record::Wal(vote(9, 0)), true).unwrap();
    let reader = store.reader();
    assert_eq!(reader.read_blocks(1, 64, 1 << 20).unwrap(), chain(2));
    assert_eq!(reader.read_blocks(3, 64, 1 << 20).unwrap(), []);
    assert_eq!(reader.read_blocks(7, 64, 1 << 20).unwrap(), chain(8)[6..]);
    store.close().unwrap();
    let (_store, recovered) = open(dir.path()).unwrap();
    assert_eq!(recovered.snapshot.unwrap().height(), 7);
    assert_eq!(recovered.blocks, chain(8)[7..]);
    assert_eq!(recovered.wal, [vote(9, 0)]);
    let blocks: Vec<_> = ChainReader::open(&SessionFolder::at(dir.path()), session())
        .unwrap()
        .map(|found| found.map(|found| (found.block.block.height, found.after_gap)).unwrap())
        .collect();
    assert_eq!(blocks, [(1, false), (2, false), (7, true), (8, false)]);
}

#[cfg(target_os = "linux")]
#[test]
fn gaps_take_no_file_descriptors() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().canonicalize().unwrap().join("chain");
    let open_files = || {
        let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        descriptors
            .filter(|entry| entry.path().read_link().is_ok_and(|file| file.starts_with(&folder)))
            .count()
    };
    let (mut store, _) = open(dir.path()).unwrap();
    for height in [2, 4, 6] {
        store.persist(&Record::Snapshot(snapshot(height)), true).unwrap();
    }
    assert_eq!(open_files(), 1);
    store.close().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    assert_eq!(store.reader().read_blocks(4, 64, 1 << 20).unwrap(), [block(4)]);
    assert_eq!(open_files(), 1);
}

#[test]
fn a_joiner_begins_with_a_snapshot() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = open(dir.path()).unwrap();
    store.persist(&Record::Snapshot(snapshot(4)), true).unwrap();
    store.persist(&Record::Block(block(5)), true).unwrap();
    store.close().unwrap();
    let (store, recovered) = open(dir.path()).unwrap();
    assert_eq!(recovered.snapshot.unwrap().height(), 4);
    assert_eq!(recovered.blocks, chain(5)[4..]);
    assert_eq!(store.reader().read_blocks(4, 64, 1 << 20).unwrap(), chain(5)[3..]);
}

#[test]
fn a_kill_between_snapshot_and_chain_is_made_good() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = open(dir.path()).unwrap();
    store.persist(&Record::Block(block(1)), true).unwrap();
    // Fail at each step in turn: the pages (3 steps each), the record (4), and then the chain.
    let mut steps = 0;
    while open(&{
        let copied = dir.path().join(format!("copy-{steps}"));
        store.disk.faults.fail_after(steps);
        let failed = store.persist(&Record::Snapshot(snapshot(6)), true).is_err();
        store.disk.faults.heal();
        assert!(failed, "no step failed after the snapshot was listed");
        copy_session(dir.path(), &copied);
        copied
    })
    .unwrap()
    .1
    .snapshot
    .is_none()
    {
        steps += 1;
    }
    let (store, recovered) = open(&dir.path().join(format!("copy-{steps}"))).unwrap();
    assert_eq!((store.height(), recovered.snapshot.unwrap().height()), (6, 6));
}

fn copy_session(from: &std::path::Path, to: &std::path::Path) {
    for folder in ["chain", "pages", "blobs", "checkpoints", "db", "log"] {
        copy(&from.join(folder), &to.join(folder));
    }
}

#[test]
fn without_its_snapshot_a_chain_with_a_gap_leads_nowhere_and_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = open(dir.path()).unwrap();
    store.persist(&Record::Snapshot(snapshot(4)), true).unwrap();
    store.persist(&Record::Block(block(5)), true).unwrap();
    store.close().unwrap();
    let record = file_in(&dir.path().join("pages"), ".snapshot");
    std::fs::remove_file(record).unwrap();
    assert!(matches!(open(dir.path()), Err(StoreError::NoState { .. })));
}

#[test]
fn a_damaged_newest_snapshot_falls_back_to_the_older_and_more_blocks() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = open(dir.path()).unwrap();
    store.persist(&Record::Snapshot(snapshot(0)), true).unwrap();
    chain(4).into_iter().for_each(|block| store.persist(&Record::Block(block), true).unwrap());
    store.persist(&Record::Snapshot(snapshot(4)), true).unwrap();
    store.close().unwrap();
    let page = state(4).pages().next().unwrap().hash();
    flip(&dir.path().join("pages").join(page.to_string()), 3, 1);
    let (mut store, recovered) = open(dir.path()).unwrap();
    assert!(matches!(
        store.warnings(),
        [Warning::Snapshot { height: 4, error }] if matches!(**error, StoreError::CorruptBlob { root, .. } if root == page)
    ));
    assert_eq!(recovered.snapshot.unwrap().height(), 0);
    assert_eq!(recovered.blocks, chain(4));
    // Written again, it is whole again.
    store.persist(&Record::Snapshot(snapshot(4)), true).unwrap();
    store.close().unwrap();
    let (store, recovered) = open(dir.path()).unwrap();
    assert!(store.warnings().is_empty());
    assert_eq!(recovered.snapshot.unwrap().height(), 4);
}
