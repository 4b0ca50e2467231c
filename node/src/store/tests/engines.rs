//! Tests of the engine files that accompany large checkpoints.

use std::fs;

use driftless_protocol::session::event::{Checkpoint, Record};

use super::fixture::*;

#[test]
fn an_engine_beside_its_checkpoint_lives_as_long_as_that() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = open(dir.path()).unwrap();
    let files = store.engine_files();
    for height in 1..=4 {
        let part = [height as u8; 1000];
        let bytes = files.write(|put| part.chunks(300).for_each(put)).unwrap();
        // Its process dies here, and the next one writes for the same number.
        let again = files.write(|put| put(&part)).unwrap();
        assert!(bytes == again && bytes.len() < 100);
        store.persist(&Record::Checkpoint(Checkpoint { height, bytes }), true).unwrap();
    }
    store.close().unwrap();
    let (store, recovered) = open(dir.path()).unwrap();
    let files = store.engine_files();
    assert_eq!(files.read(&recovered.checkpoint.unwrap().bytes).unwrap().unwrap(), [4; 1000]);
    assert_eq!(files.read(b"drftless, as it stands in an older checkpoint").unwrap(), None);
    let mut names: Vec<_> = fs::read_dir(dir.path().join("checkpoints")).unwrap().flatten().collect();
    names.sort_by_key(fs::DirEntry::file_name);
    let names: Vec<_> = names.iter().map(fs::DirEntry::file_name).collect();
    assert_eq!(names, ["00000002.checkpoint", "00000002.engine", "00000003.checkpoint", "00000003.engine"]);
}

#[test]
fn a_full_disk_leaves_the_older_engine() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    let files = store.engine_files();
    let reference = files.write(|put| put(&[1; 100])).unwrap();
    for steps in 0..3 {
        store.disk.faults.fail_after(steps);
        let failed = files.write(|put| put(&[2; 100])).unwrap_err();
        store.disk.faults.heal();
        assert!(failed.is_full(), "{failed}");
        assert_eq!(files.read(&reference).unwrap().unwrap(), [1; 100]);
    }
}
