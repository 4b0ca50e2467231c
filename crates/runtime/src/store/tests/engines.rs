//! Tests of the engine files that accompany large checkpoints.

use std::fs;

use driftless_compute::{Corpus, TINY_SHAKESPEARE};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Data, Manifest};
use driftless_protocol::session::contribute::worker::Engine;
use driftless_protocol::session::event::{Checkpoint, Record};

use super::fixture::*;
use crate::engine::TrainerEngine;
use crate::engine::device::Compute;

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
fn zeros_are_read_back_without_being_written() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    let files = store.engine_files();
    let zeros = vec![0; 1 << 20];
    let parts = [&zeros[..], &[0, 0, 7, 0], &[], &zeros, &[0], &zeros];
    let reference = files.write(|put| parts.into_iter().for_each(put)).unwrap();
    assert!(files.read(&reference).unwrap().unwrap() == parts.concat());
    #[cfg(target_os = "linux")]
    {
        let file = fs::metadata(dir.path().join("checkpoints/00000000.engine")).unwrap();
        assert!(512 * std::os::unix::fs::MetadataExt::blocks(&file) < 1 << 20);
    }
}

#[test]
fn a_checkpoint_of_a_gibibyte_is_kept_alone() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = open(dir.path()).unwrap();
    let (files, folder) = (store.engine_files(), dir.path().join("checkpoints"));
    for (number, size, kept) in [(0, 100, 1), (1, (1 << 30) - 1, 2), (2, 1 << 30, 1)] {
        let bytes = files.write(|_| ()).unwrap();
        let file = fs::File::options().write(true).open(folder.join(format!("{number:08}.engine")));
        file.unwrap().set_len(size).unwrap();
        store.persist(&Record::Checkpoint(Checkpoint { height: number, bytes }), true).unwrap();
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 2 * kept, "after checkpoint {number}");
    }
    store.close().unwrap();
    assert_eq!(open(dir.path()).unwrap().1.checkpoint.unwrap().height, 2);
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

#[test]
fn the_arrays_in_an_engine_file_are_checked() {
    let dir = tempfile::tempdir().unwrap();
    let files = open(dir.path()).unwrap().0.engine_files();
    let (reference, commit) = files.start_writing(|put| put(&[1; 100]), &[&[0.5, -2.0], &[3.0]]).unwrap();
    assert!(files.open_with(&reference, &[2, 1]).is_err(), "a file has its name only once it is durable");
    commit().unwrap();
    let file = files.open_with(&reference, &[2, 1]).unwrap().unwrap();
    assert_eq!((file.length, file.arrays), (100, vec![vec![0.5, -2.0], vec![3.0]]));
    assert!(files.open(&reference).unwrap().is_none());
    assert!(files.open_with(&reference, &[2, 2]).is_err() && files.open_with(&reference, &[99]).is_err());
    let path = dir.path().join("checkpoints/00000000.engine");
    let mut bytes = fs::read(&path).unwrap();
    bytes[101] ^= 1;
    fs::write(&path, bytes).unwrap();
    assert!(files.open_with(&reference, &[2, 1]).is_err());
}

/// In d3bd721 and ba357b6, the reference to the file is followed by the residual.
#[test]
fn a_checkpoint_with_its_residual_in_the_record_is_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let files = open(dir.path()).unwrap().0.engine_files();
    let (committee, data) =
        (Committee::Elected { creator: Default::default() }, Data::Private { max_tokens_per_slot: 1 });
    let manifest = Manifest::preset("gpt:1-1-8-8").unwrap().manifest(committee, data);
    let charter = Charter::new(Manifest { name: "test".into(), ..manifest }).unwrap();
    let [mut saving, mut loading] = [(); 2].map(|()| {
        let corpus = Corpus::embedded(TINY_SHAKESPEARE, 8, [0; 32]).unwrap();
        TrainerEngine::new(&charter, corpus.into(), &Compute::cpu(1), None, true).unwrap()
    });
    saving.write(0..2, &[4.0, 5.0]).unwrap();
    let saved = saving.save().unwrap();
    fs::write(dir.path().join("checkpoints/00000007.engine"), &saved).unwrap();
    let record = [&b"drftfile"[..], &7_u64.to_le_bytes(), &0.25_f32.to_le_bytes()].concat();
    loading.save_in(files);
    assert_eq!(loading.load_with(&record, &[1]).unwrap(), [[0.25]]);
    assert_eq!(loading.save().unwrap(), saved);
}
