use std::path::Path;

use driftless_protocol::agreed::block::Rollback;

use super::*;

fn measured(height: Height, loss: f64) -> Validation {
    Validation { height, loss, ..Validation::default() }
}

#[test]
fn a_rollback_undoes_the_results_between_its_target_and_its_block() {
    let rollback = Rollback { height: 10, ..Rollback::default() };
    let changes = [(12, Change::Pause), (20, Change::Rollback(rollback))];
    let undone = [9, 10, 11, 19, 20].map(|height| measured(height, 1.0).is_undone_by(&changes));
    assert_eq!(undone, [false, false, true, true, false]);
}

#[test]
fn the_file_is_bounded_and_survives_a_loss_that_is_not_finite() {
    let dir = tempfile::tempdir().unwrap();
    let (folder, mut summary) = (SessionFolder::at(dir.path()), Summary::default());
    (0..5000).for_each(|height| summary.validated(measured(height, 2.0)));
    summary.validated(measured(5000, f64::NAN));
    summary.write(&folder).unwrap();
    let Summary { result, validation_losses: losses, .. } = Summary::read(&folder);
    assert!(result.is_none() && losses.len() <= 600 && losses.contains_key(&0) && losses.contains_key(&4999));

    std::fs::write(dir.path().join("summary.json"), "{").unwrap();
    validation::LOSS.write(&folder, &Some((7, 1.5))).unwrap();
    assert_eq!(Summary::read(&folder).result, Some(measured(7, 1.5)));
}

#[test]
fn the_folders_of_earlier_releases_are_summarized_as_a_replay_finds_them() {
    let dir = tempfile::tempdir().unwrap();
    let data = Folder::create(dir.path()).unwrap();
    for name in ["rules-5-table", "rules-6-table", "rules-7-text", "rules-7-rollback", "rules-7-planned-link"]
    {
        let folder =
            SessionFolder::at(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data").join(name));
        let summary = Summary::load(&data, &folder).unwrap();
        let control = driftless_runtime::offline::Offline::load(folder).unwrap().state.control;
        assert_eq!((summary.height, summary.tokens), (control.height, control.counted_tokens), "{name}");
        assert!(summary.contributors > 0, "{name}");
    }
}
