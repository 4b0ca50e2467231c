mod records;
mod rules;
mod sent;

use std::ops::Range;
use std::sync::Arc;

use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Slot;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, Data, Manifest, STRICT_RULES, TABLE_RULES};
use driftless_protocol::method::MethodName;
use driftless_protocol::session::contribute::worker::{
    Engine, EngineFailure, Evaluation, Samples, Work, WorkDone,
};
use driftless_protocol::session::event::Recovered;
use tempfile::TempDir;

use super::log::{Logbook, Logged};
use super::*;
use crate::store::{Folder, SessionFolder};

const CREATOR: PeerKey = PeerKey([1; 32]);

/// k/32 + sqrt(2 k ln 1e5)/4 is 2.839 for 5 updates and 3.126 for 6.
const FIVE_UPDATES: Terms = Terms { noise: 4.0, clip: 1.0, budget: 3.0, delta: 1e-5 };

fn charter(method: MethodName) -> Charter {
    let preset = Manifest::preset("mlp:64-32-10").unwrap().with_method(method);
    let manifest = preset
        .manifest(Committee::SoleVoter { key: CREATOR }, Data::Private { max_tokens_per_slot: 1 << 30 });
    let admission = Admission::Invitation { issuer: CREATOR };
    Charter::new(Manifest { name: "ward".into(), rules: TABLE_RULES, admission, ..manifest }).unwrap()
}

/// An engine that knows nothing of privacy. All its parameters are 1000.
struct Careless(Vec<(String, usize, usize)>);

impl Careless {
    fn of(charter: &Charter) -> Careless {
        let tensors = driftless_engine_config::shape_of(&charter.manifest.model).tensors();
        Careless(
            tensors.iter().map(|tensor| (tensor.name.clone(), tensor.offset, tensor.range().len())).collect(),
        )
    }
}

impl Engine for Careless {
    fn tensors(&self) -> Vec<(String, usize, usize)> {
        self.0.clone()
    }
    fn read(&mut self, _: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        into.fill(1000.0);
        Ok(())
    }
    fn write(&mut self, _: Range<usize>, _: &[f32]) -> Result<(), EngineFailure> {
        Ok(())
    }
    fn evaluate(&mut self, _: Option<u64>) -> Result<Evaluation, EngineFailure> {
        Ok(Evaluation { loss: 0.5, accuracy: Some(0.75) })
    }
    fn train(&mut self, _: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        Ok(vec![1.0; progress.len()])
    }
    fn loss(&mut self, _: &Samples) -> Result<f32, EngineFailure> {
        unreachable!()
    }
    fn gradient(&mut self, _: &Samples, _: &mut [f32]) -> Result<f32, EngineFailure> {
        unreachable!()
    }
    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        unreachable!()
    }
    fn load(&mut self, _: &[u8]) -> Result<(), EngineFailure> {
        unreachable!()
    }
}

fn execute(site: Site, charter: &Charter, work: Work) -> WorkDone {
    Gate::new(Careless::of(charter), charter, Arc::new(site)).unwrap().execute(work, || false)
}

fn encode(site: Site, charter: &Charter) -> Result<Vec<u8>, EngineFailure> {
    let outer = charter.genesis_state().outer(0).clone();
    match execute(
        site,
        charter,
        Work::Encode { slot: Slot { stream: 0, ordinal: 7 }, outer, estimate: None, codec: None, noise: 0 },
    ) {
        WorkDone::Encoded { bytes, .. } => Ok(bytes),
        WorkDone::Failed(failure) => Err(failure),
        other => panic!("{other:?}"),
    }
}

fn open(folder: &SessionFolder) -> Result<Site, PrivacyError> {
    Site::open(folder, &charter(MethodName::FedAvg), CREATOR, &Recovered::default())
}

/// Starts the site afresh for each update, and returns how many of `tries` updates leave.
fn release(folder: &SessionFolder, tries: usize) -> usize {
    let charter = charter(MethodName::FedAvg);
    let leaves = |_: &usize| match encode(open(folder).unwrap(), &charter) {
        Ok(_) => true,
        Err(EngineFailure::Spent(_)) => false,
        Err(other) => panic!("{other}"),
    };
    (0..tries).filter(leaves).count()
}

fn session(
    data: &TempDir,
    name: &str,
    typed: Option<Terms>,
    parent: Option<&SessionFolder>,
) -> Result<SessionFolder, PrivacyError> {
    let folder = SessionFolder::at(data.path().join("sessions").join(name));
    let typed = typed.map(|terms| Budget::new(terms, Unit::Site));
    promise(&folder, &charter(MethodName::FedAvg).manifest, typed, parent, false)?;
    std::fs::create_dir_all(folder.path()).unwrap();
    folder.put("manifest", b"").unwrap();
    Ok(folder)
}

fn ward(terms: Option<Terms>) -> (TempDir, SessionFolder) {
    let data = tempfile::tempdir().unwrap();
    let folder = session(&data, "ward", terms, None).unwrap();
    (data, folder)
}

fn logged(folder: &SessionFolder) -> Vec<Logged> {
    Logbook::read(folder).unwrap().unwrap().entries.into_iter().map(|entry| entry.what).collect()
}

#[test]
fn the_accountant_composes_gaussian_mechanisms() {
    let terms = |noise, budget| Terms { noise, budget, ..FIVE_UPDATES };
    assert!((terms(4.0, 1.0).epsilon(20) - 5.98992).abs() < 1e-4);
    assert!((terms(1.0, 1.0).epsilon(10) - 20.17427).abs() < 1e-4);
    for budget in [0.5, 1.3, 5.98992, 6.0, 40.0] {
        let allowed = terms(4.0, budget).updates();
        assert!(terms(4.0, budget).epsilon(allowed) <= budget, "{budget}");
        assert!(terms(4.0, budget).epsilon(allowed + 1) > budget, "{budget}");
    }
}

#[test]
fn an_update_is_clipped_and_its_noise_has_the_promised_variance() {
    let terms = Terms { noise: 0.5, clip: 2.0, ..FIVE_UPDATES };
    let [mut update, mut again] = [(); 2].map(|()| vec![1.0_f32; 40_000]);
    terms.protect(&mut update).unwrap();
    let mean = update.iter().map(|value| f64::from(*value)).sum::<f64>() / 4e4;
    let variance = update.iter().map(|value| (f64::from(*value) - mean).powi(2)).sum::<f64>() / 4e4;
    // A norm of 200 is clipped to 2, so each value is .01. The standard errors of mean and variance are .005 and .007.
    assert!((mean - 0.01).abs() < 0.03 && (variance - 1.0).abs() < 0.05, "{mean} {variance}");
    terms.protect(&mut again).unwrap();
    assert_ne!(update, again);
}

#[test]
fn the_gate_clips_charges_and_logs_the_updates_of_any_engine() {
    let (_data, folder) = ward(Some(FIVE_UPDATES));
    let charter = charter(MethodName::FedAvg);
    let bytes = encode(open(&folder).unwrap(), &charter).unwrap();
    let mut values = vec![0.0; charter.lengths[0]];
    charter.manifest.method.codec().unwrap().decode_into(&bytes, &mut values).unwrap();
    assert!(values.iter().all(|value| value.abs() < 100.0), "the engine's values of 1000 came through");
    let hash = Some(driftless_protocol::Hash::of(&bytes));
    let update = Logged::Update {
        stream: 0,
        ordinal: 7,
        bytes: bytes.len() as u64,
        hash,
        noise: true,
        gradient: false,
        statistics: false,
        metrics: false,
    };
    assert_eq!(logged(&folder), [Logged::Begun { complete: true }, update]);
    assert_eq!(release(&folder, 9), 4);
    assert_eq!(logged(&folder).len(), 1 + 5);
}

#[test]
fn a_method_that_goes_around_the_noise_releases_nothing() {
    let (_data, folder) = ward(Some(FIVE_UPDATES));
    let feedback = charter(MethodName::SparseLoCo);
    let opened = Site::open(&folder, &feedback, CREATOR, &Recovered::default());
    assert!(matches!(opened, Err(PrivacyError::Method)));
    let refused = encode(open(&folder).unwrap(), &feedback).unwrap_err();
    assert!(refused.to_string().contains("noise"), "{refused}");
}

#[test]
fn without_a_budget_updates_are_logged_and_a_torn_line_is_dropped() {
    let (_data, folder) = ward(None);
    let compass = charter(MethodName::FedCompass);
    let site = || Site::open(&folder, &compass, CREATOR, &Recovered::default()).unwrap();
    encode(site(), &compass).unwrap();
    let path = folder.path().join("audit.jsonl");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + &"{\"time\":".repeat(40)).unwrap();
    encode(site(), &compass).unwrap();
    assert!(matches!(logged(&folder)[1..], [Logged::Update { noise: false, .. }, Logged::Update { .. }]));
    let log = Logbook::read(&folder).unwrap().unwrap();
    assert!(log.damaged == 0 && log.has_sent());
}

#[test]
fn the_required_rows_also_hold_for_a_dataset_without_records() {
    let (_data, folder) = ward(None);
    Requirements { rows_per_update: Some(15), ..Requirements::default() }.write(&folder).unwrap();
    let leaves = |rows| {
        let site = open(&folder).unwrap();
        site.set_training_rows(rows);
        encode(site, &charter(MethodName::FedAvg)).is_ok()
    };
    assert_eq!([14, 15].map(leaves), [false, true]);
}

#[test]
fn a_budget_cannot_be_changed_or_added_afterwards() {
    let manifest = charter(MethodName::FedAvg).manifest.clone();
    let (_data, folder) = ward(Some(FIVE_UPDATES));
    let larger = Some(Budget::new(Terms { budget: 9.0, ..FIVE_UPDATES }, Unit::Site));
    let refused = promise(&folder, &manifest, larger, None, false).unwrap_err();
    assert!(refused.to_string().contains("add up"), "{refused}");
    assert!(promise(&folder, &manifest, None, None, true).unwrap().is_some());
    let (_data, folder) = ward(None);
    assert!(matches!(promise(&folder, &manifest, larger, None, true), Err(PrivacyError::Begun(_))));
    assert!(promise(&folder, &manifest, larger, None, false).unwrap().is_some());
}

#[cfg(target_os = "linux")]
#[test]
fn on_a_full_disk_an_update_waits_until_it_is_charged() {
    for is_wanted in [false, true] {
        let ((_data, folder), charter) = (ward(Some(FIVE_UPDATES)), charter(MethodName::FedAvg));
        let mut gate = Gate::new(Careless::of(&charter), &charter, Arc::new(open(&folder).unwrap())).unwrap();
        // The first write fails, and deletes this link.
        std::os::unix::fs::symlink("/dev/full", folder.path().join("privacy.json.tmp")).unwrap();
        let (slot, outer) = (Slot { stream: 0, ordinal: 0 }, charter.genesis_state().outer(0).clone());
        let done =
            gate.execute(Work::Encode { slot, outer, estimate: None, codec: None, noise: 0 }, || is_wanted);
        assert_eq!(matches!(done, WorkDone::Encoded { .. }), is_wanted);
        assert_eq!(release(&folder, 9), if is_wanted { 4 } else { 5 });
    }
}

#[test]
fn a_missing_or_invalid_ledger_stops_the_site() {
    let (_data, folder) = ward(Some(FIVE_UPDATES));
    folder
        .put("privacy.json", br#"{"noise":0.0,"clip":1.0,"budget":3.0,"delta":1e-5,"released":0}"#)
        .unwrap();
    assert!(matches!(open(&folder), Err(PrivacyError::File { .. })));
    std::fs::remove_file(folder.path().join("privacy.json")).unwrap();
    assert!(matches!(open(&folder), Err(PrivacyError::File { .. })));
}

#[test]
fn a_ledger_of_an_earlier_release_goes_on() {
    let (_data, folder) = ward(None);
    folder
        .put("privacy.json", br#"{"noise":4.0,"clip":1.0,"budget":3.0,"delta":0.00001,"released":3}"#)
        .unwrap();
    assert_eq!(release(&folder, 9), 2);
    assert!(Requirements::read(&folder).unwrap().privacy_budget);
}

#[test]
fn a_copy_releases_nothing_until_it_is_confirmed_and_a_renamed_folder_goes_on() {
    let (data, folder) = ward(Some(FIVE_UPDATES));
    assert_eq!(release(&folder, 1), 1);
    let renamed = SessionFolder::at(data.path().join("renamed"));
    std::fs::rename(folder.path(), renamed.path()).unwrap();
    assert_eq!(release(&renamed, 1), 1);
    renamed.put("privacy.json", &std::fs::read(renamed.path().join("privacy.json")).unwrap()).unwrap();
    assert_eq!(release(&renamed, 9), 0);
    Ledger::open(&renamed).unwrap().unwrap().confirm_moved().unwrap();
    assert_eq!(release(&renamed, 9), 3);
}

#[test]
fn a_rollback_that_the_session_reveals_spends_the_whole_budget() {
    for (counted, twin, left) in [(2, false, 3), (3, false, 0), (0, true, 0)] {
        let (_data, folder) = ward(Some(FIVE_UPDATES));
        assert_eq!(release(&folder, 2), 2);
        open(&folder).unwrap().observe(9, counted, twin).unwrap();
        assert_eq!(release(&folder, 9), left, "{counted} counted, twin: {twin}");
    }
}

#[test]
fn sessions_that_continue_each_other_share_one_budget() {
    let (data, first) = ward(Some(FIVE_UPDATES));
    assert_eq!(release(&first, 2), 2);
    let second = session(&data, "second", None, Some(&first)).unwrap();
    assert_eq!((release(&first, 9), release(&second, 1)), (0, 1));
    let less_noise = Some(Terms { noise: 1.0, ..FIVE_UPDATES });
    assert!(matches!(session(&data, "third", less_noise, Some(&first)), Err(PrivacyError::Begun(_))));

    let elsewhere = tempfile::tempdir().unwrap();
    let running = Folder::open(data.path()).unwrap().lock().unwrap();
    assert!(matches!(session(&elsewhere, "third", None, Some(&first)), Err(PrivacyError::Store(_))));
    drop(running);
    let third = session(&elsewhere, "third", None, Some(&first)).unwrap();
    assert_eq!((release(&second, 9), release(&third, 9)), (0, 2));

    // Six updates come to 3.126 and seven to 3.392.
    let fourth =
        session(&elsewhere, "fourth", Some(Terms { budget: 3.2, ..FIVE_UPDATES }), Some(&third)).unwrap();
    assert_eq!(release(&fourth, 9), 1);
    std::fs::remove_dir_all(fourth.path()).unwrap();
    assert!(matches!(session(&elsewhere, "fifth", None, Some(&third)), Err(PrivacyError::File { .. })));
}

#[test]
fn each_requirement_refuses_a_session_that_does_not_meet_it() {
    let plain = charter(MethodName::FedAvg);
    let with = |manifest: Manifest| Charter::new(manifest).unwrap();
    let open = with(Manifest { admission: Admission::Open, ..plain.manifest.clone() });
    let unmet = |requirements: &Requirements, charter: &Charter| match requirements.check(charter, CREATOR) {
        Err(PrivacyError::Unmet { flag, .. }) => Some(flag),
        other => other.map(|()| None).unwrap(),
    };
    let rows = u64::from(plain.manifest.method.period() * plain.manifest.training.batch);
    let met = Requirements {
        closed: true,
        rows_per_update: Some(rows),
        creator: Some(CREATOR),
        ..Requirements::default()
    };
    assert_eq!((unmet(&met, &plain), unmet(&met, &open)), (None, Some("--require-closed")));
    let more_rows = Requirements { rows_per_update: Some(rows + 1), ..met.clone() };
    assert_eq!(unmet(&more_rows, &plain), Some("--require-rows"));
    let other = Requirements { creator: Some(PeerKey([2; 32])), ..met.clone() };
    assert_eq!(unmet(&other, &plain), Some("--expect-creator"));

    let secure = Requirements { secure_aggregation: true, ..met };
    let masked = |rules| {
        let codec = Some(driftless_protocol::method::codec::Codec::Masked);
        let Manifest { model, method, training, .. } = plain.manifest.clone();
        let overrides = driftless_presets::presets::Overrides { codec, ..Default::default() };
        let preset = overrides
            .apply(driftless_protocol::agreed::manifest::Preset { model, method, training })
            .unwrap();
        with(Manifest { rules, method: preset.method, max_contributors: 10, ..plain.manifest.clone() })
    };
    let found = [&plain, &masked(TABLE_RULES), &masked(STRICT_RULES)]
        .map(|charter| unmet(&secure, charter).is_some());
    assert_eq!(found, [true, true, false]);
}
