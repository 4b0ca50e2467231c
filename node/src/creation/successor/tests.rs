//! Tests of creating sessions from the stored folder of a sole-voter session.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use driftless_protocol::agreed::membership::ControlPage;
use driftless_protocol::method::MethodName;

use super::*;
use driftless_runtime::offline::fixture::Run;
use driftless_runtime::offline::verify::ParentSession;
use driftless_runtime::session::node::genesis_state;
use driftless_runtime::store::{Folder, Options, SessionStore};

/// Options with only a name and a dataset.
fn options() -> SuccessionOptions {
    let key = creator().key();
    SuccessionOptions {
        name: "again".into(),
        model: None,
        data: vec!["own.txt".into()],
        tokenizer: None,
        overrides: Overrides::default(),
        pacing: None,
        committee: Committee::Elected { creator: key },
        admission: Admission::Invitation { issuer: key },
        combine: None,
        stop_at: None,
    }
}

fn creator() -> Signer {
    Signer::from_seed([9; 32])
}

fn parent_of(run: &Run) -> Result<Offline, SuccessionError> {
    read_parent(&run.folder(), &mut |_| {})
}

fn create(run: &Run, options: &SuccessionOptions) -> Result<NewSession, SuccessionError> {
    let parent = parent_of(run)?;
    super::create(&parent, &as_changed(&parent)?, options, false, &creator())
}

/// The new session's folder, beside its parent's unless `dir` differs.
fn keep(created: &NewSession, dir: &Path) -> SessionFolder {
    let charter = Charter::new(created.manifest.manifest().clone()).unwrap();
    let folder = Folder::create(dir).unwrap();
    let store = SessionStore::create(&folder, &created.manifest, &charter, Options::default()).unwrap();
    for page in &created.files.pages {
        fs::write(store.folder().blobs().join(page.hash().to_string()), page.bytes()).unwrap();
    }
    let folder = store.folder().clone();
    store.close().unwrap();
    folder
}

#[test]
fn the_arrays_are_the_parents_bit_for_bit_and_the_control_page_is_reset() {
    // The last two of five heights are after the snapshot.
    let mut run = Run::of(3);
    let (last, state) = (run.last(), run.state.clone());
    run.snapshot(last, state);
    run.add_block();
    run.add_block();
    let created = create(&run, &options()).unwrap();
    let manifest = created.manifest.manifest();
    assert_ne!(created.manifest.id(), run.charter.session);
    assert_eq!(manifest.origin.parent().unwrap().session, run.charter.session);
    assert_eq!(manifest.origin.parent().unwrap().height, 5);
    assert_eq!(manifest.origin.parent().unwrap().digest, run.state.digest());

    let dir = tempfile::tempdir().unwrap();
    let folder = keep(&created, dir.path());
    let charter = Charter::new(manifest.clone()).unwrap();
    let read = |root: &Hash| {
        let path = folder.blobs().join(root.to_string());
        fs::read(path).map_err(|error| error.to_string())
    };
    let genesis = genesis_state(&charter, read).unwrap();
    assert_eq!(genesis.digest(), manifest.genesis);
    assert_eq!(genesis.arrays, run.state.arrays);
    assert!(genesis.arrays[1].iter().any(|array| array.to_vec().iter().any(|value| *value != 0.0)));
    let (control, before) = (&genesis.control, &run.state.control);
    assert_eq!((control.height, control.generation, &control.closed), (0, 0, &vec![0, 0]));
    assert_eq!((control.seats.as_slice(), control.members.len()), (&[creator().key()][..], 1));
    assert_eq!(control.members[0].key, creator().key());
    assert_eq!((control.counted_tokens, control.pool.next), (before.counted_tokens, before.pool.next));
    assert!(before.counted_tokens > 0);
}

#[test]
fn the_configuration_is_inherited_unless_overridden() {
    let run = Run::of(2);
    let before = &run.charter.manifest;
    let created = create(&run, &options()).unwrap();
    let manifest = created.manifest.manifest();
    assert_eq!((manifest.model, &manifest.method), (before.model, &before.method));
    assert_eq!((&manifest.training, &manifest.data), (&before.training, &before.data));
    assert_eq!((manifest.seed, manifest.stop_at), (before.seed, None));
    assert_eq!((before.rules, manifest.rules), (4, 7));
    let overrides = Overrides { period: Some(3), budget_tokens: Some(1000), ..Overrides::default() };
    let stop_at = Some(1 << 20);
    let created = create(&run, &SuccessionOptions { overrides, stop_at, ..options() }).unwrap();
    let manifest = created.manifest.manifest();
    assert_eq!((manifest.method.period(), manifest.training.budget_tokens), (3, 1000));
    assert_eq!((manifest.stop_at, manifest.training.learning_rate), (stop_at, before.training.learning_rate));
    assert_ne!(
        create(&run, &options()).unwrap().manifest.id(),
        create(&run, &options()).unwrap().manifest.id()
    );
}

#[test]
fn the_settings_are_inherited_and_the_creator_is_the_owner() {
    let run = Run::of(2);
    let (parent, mut before) = (parent_of(&run).unwrap(), run.charter.manifest.clone());
    (before.rules, before.stop_at, before.snapshot_every, before.slowest_link) =
        (7, Some(1 << 20), 77, 77_777);
    (before.init_scale, before.max_lag, before.max_contributors) = (0.5, 3, 7);
    before.clip = clip_for(&before.committee, before.admission, &before.method);
    let before = Manifest {
        nonce: Some(Hash::of(b"nonce")),
        repeatable: true,
        cooldown: Some(0.5),
        beta1: Some(0.5),
        beta2: Some(0.75),
        rate_scaling: Some(3),
        tuned_for: Some(4),
        max_site_weight: Some(9),
        muon_momentum: Some(0.5),
        lookahead: Some(1.5),
        crowd_warmup: Some(0.5),
        max_retuning: Some(1.5),
        keeps_steps: true,
        reserves: true,
        hub_datasets: Some(vec!["hf://datasets/a/b@c".into()]),
        ..before
    };
    let same_access =
        SuccessionOptions { committee: before.committee.clone(), admission: before.admission, ..options() };
    let after =
        super::create(&parent, &before, &same_access, false, &creator()).unwrap().manifest.manifest().clone();
    let Manifest { name, genesis, origin, .. } = after.clone();
    let owner = Some(creator().key());
    assert_eq!(after, Manifest { name, genesis, origin, owner, recovery: true, ..before });
}

/// These methods have no clipping, which other open sessions apply to updates.
#[test]
fn sessions_of_one_byte_per_sample_can_be_continued() {
    let run = Run::of(2);
    let mut parent = parent_of(&run).unwrap();
    let method = Manifest::preset("gpt:tiny").unwrap().with_method(MethodName::Spsa).method;
    let charter = Charter::new(Manifest { method, ..parent.charter.manifest.clone() }).unwrap();
    let control = ControlPage { height: 1, ..charter.genesis_control() };
    parent.state = State { control: control.into(), ..charter.genesis_state() };
    parent.charter = Arc::new(charter);
    let created =
        super::create(&parent, &as_changed(&parent).unwrap(), &options(), false, &creator()).unwrap();
    assert_eq!(created.manifest.manifest().clip, None);
}

#[test]
fn what_contradicts_the_parent_is_refused() {
    let run = Run::of(2);
    let counted = run.state.control.counted_tokens;
    let refuse = |options: SuccessionOptions, phrase: &str| {
        let error = create(&run, &options).unwrap_err().to_string();
        assert!(error.contains(phrase), "{error}");
    };
    refuse(SuccessionOptions { model: Some(Model::named("gpt:tiny").unwrap()), ..options() }, "--model");
    let file = run.dir.path().join("tokenizer.json");
    fs::write(&file, "{}").unwrap();
    refuse(SuccessionOptions { tokenizer: Some(file), ..options() }, "--tokenizer");
    refuse(SuccessionOptions { stop_at: Some(counted), ..options() }, "--stop-at");
    create(
        &run,
        &SuccessionOptions {
            stop_at: Some(counted + 1),
            model: Some(run.charter.manifest.model),
            ..options()
        },
    )
    .unwrap();
    // The parent's dataset is private, so it is not in the folder.
    refuse(SuccessionOptions { data: Vec::new(), ..options() }, "private");
}

#[test]
fn a_session_without_a_block_cannot_be_continued() {
    assert!(matches!(create(&Run::of(0), &options()), Err(SuccessionError::Nothing(_))));
}

#[test]
fn a_damaged_folder_cannot_be_continued() {
    let mut run = Run::of(3);
    let (last, state) = (run.last(), run.state.clone());
    run.snapshot(last, state);
    run.add_block();
    let folder = run.folder();
    for dir in [folder.chain(), folder.pages(), folder.blobs()] {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let whole = fs::read(&path).unwrap();
            let mut damaged = whole.clone();
            damaged[whole.len() / 2] ^= 1;
            fs::write(&path, &damaged).unwrap();
            let error = create(&run, &options()).unwrap_err();
            assert!(matches!(error, SuccessionError::Damaged { .. }), "{}: {error}", path.display());
            fs::write(&path, &whole).unwrap();
        }
    }
    create(&run, &options()).unwrap();
    fs::write(folder.manifest_path(), b"DLMF").unwrap();
    assert!(matches!(create(&run, &options()), Err(SuccessionError::Offline(_))));
}

#[test]
fn verify_says_where_a_session_comes_from_and_looks_it_up_beside_it() {
    let run = Run::of(4);
    let created = create(&run, &options()).unwrap();
    let verified = |dir: &Path| verify(&keep(&created, dir), true, &mut |_| {}).unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let [far, near] = [elsewhere.path(), run.dir.path()].map(verified);
    let (session, digest) = (run.charter.session, run.state.digest());
    for (verified, certified) in [(far, false), (near, true)] {
        assert_eq!(verified.problems, []);
        assert_eq!(verified.parent, Some(ParentSession { session, height: 4, digest, certified }));
    }
}

#[test]
fn verify_finds_a_manifest_that_says_of_its_parent_what_was_never_certified() {
    let run = Run::of(4);
    let config = create(&run, &options()).unwrap();
    let lies: [fn(&mut Parent, &Run); 3] = [
        |parent, _| parent.tokens += 1,
        |parent, _| parent.height = 3,
        |parent, run| {
            let mut state = run.state.clone();
            state.arrays[0][0] = state.arrays[1][0].clone();
            *parent = Parent::of(parent.session, &state, parent.nonce);
        },
    ];
    for lie in lies {
        let mut manifest = config.manifest.manifest().clone();
        let mut parent = manifest.origin.parent().unwrap().clone();
        lie(&mut parent, &run);
        manifest.origin = Origin::Session(parent);
        let manifest = SignedManifest::seal(manifest, &creator()).unwrap();
        let folder = keep(&NewSession { manifest, files: SessionFiles::default() }, run.dir.path());
        let verified = verify(&folder, false, &mut |_| {}).unwrap();
        assert_eq!(verified.problems.len(), 1, "{:?}", verified.problems);
        assert!(verified.problems[0].reason.contains("it was created from"), "{}", verified.problems[0]);
        assert!(!verified.parent.unwrap().certified);
    }
}
