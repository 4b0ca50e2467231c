//! Compares real processes with the simulator: four peers train over sockets, and the simulator reproduces
//! every contribution and state bit for bit from their chain and dataset alone.

use std::path::{Path, PathBuf};

use driftless::SessionConfig;
use driftless::{Addresses, Order};
use driftless_presets::presets::Overrides;
use driftless_protocol::agreed::committee::{Committee, QuorumRule};
use driftless_protocol::agreed::invitation::{Invitation, Ticket};
use driftless_protocol::agreed::manifest::{Admission, DeadlineBounds, Manifest, Pacing};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::{Combine, MethodName};
use driftless_runtime::store::Folder;
use driftless_sim::record::record;
use driftless_sim::replay::{Certificates, Options, Verdict, replay};
use driftless_sim::scenario::Scenario;
use driftless_sim::session_folder::SessionFolder;
use driftless_tests::peers::program::{Running, SMALL, folder_with_text, text};

const PEERS: usize = 4;
/// Inner steps of each.
const STEPS: u64 = 24;
/// Samples of each step.
const BATCH: u32 = 2;
/// Between two contributions to a fragment.
const PERIOD: u32 = 4;

#[test]
fn the_simulator_makes_the_same_bits_as_four_processes() {
    same_bits(MethodName::StreamingDiLoCo);
}

#[test]
fn and_with_error_feedback() {
    same_bits(MethodName::SparseLoCo);
}

#[test]
fn and_with_muon() {
    same_bits(MethodName::MuLoCo);
}

#[test]
fn and_with_ternary_updates() {
    same_bits(MethodName::TernLoCo);
}

#[test]
fn and_a_round_late() {
    same_bits(MethodName::Co2);
}

#[test]
fn and_with_ef21() {
    same_bits(MethodName::Ef21);
}

fn same_bits(method: MethodName) {
    let (folder, data) = folder_with_text();
    // So short that training gets into a second epoch.
    std::fs::write(&data, &driftless_compute::TINY_SHAKESPEARE[..8_000]).unwrap();
    let dir = folder.path();
    let manifest = create(method, dir, &data);
    let mut peers: Vec<Running> = (0..PEERS).map(|peer| start(dir, peer, &data)).collect();
    peers.iter_mut().for_each(|peer| drop(peer.event("started")));
    let order = Order { peers: (0..PEERS).map(|peer| addresses(dir, peer)).collect() };
    peers.iter_mut().for_each(|peer| peer.send(&order));
    for peer in &mut peers {
        assert_eq!(peer.wait(), Some(0));
    }

    let session = SessionFolder::read(&dir.join("peer-2")).unwrap();
    let heights = session.chain.len() as u64;
    let closings = session.chain.iter().flat_map(|certified| certified.block.closings());
    let contributions: usize = closings.map(|closing| closing.counted.len()).sum();
    let counted: Vec<usize> = session
        .chain
        .iter()
        .flat_map(|certified| certified.block.closings())
        .map(|closing| closing.counted.len())
        .collect();
    assert!(
        heights >= STEPS / u64::from(PERIOD) && counted.iter().all(|counted| *counted == PEERS),
        "{heights} heights, contributions by slot: {counted:?}"
    );
    for (threads, certificates) in [(1, Certificates::Early), (2, Certificates::Late)] {
        let options = Options { threads, at_once: 2, certificates };
        let report = replay(&session, options, &mut |_| ()).unwrap();
        assert_eq!(report.verdict, Verdict::Equal, "{options:?}");
        assert_eq!((report.digests, report.contributions), (heights, contributions as u64), "{options:?}");
    }
    recorded_as_a_scenario(&session, &manifest);
}

/// A session whose peers do not train ahead, and whose slots wait for all peers however busy the machine is. The chain does
/// not record when an omitted peer learned of its omission.
fn create(method: MethodName, dir: &Path, data: &Path) -> Manifest {
    let identity =
        |peer| Folder::create(dir.join(format!("peer-{peer}"))).unwrap().identity_or_new().unwrap();
    let signers: Vec<Signer> = (0..PEERS).map(identity).collect();
    let mut keys: Vec<_> = signers.iter().map(Signer::key).collect();
    keys.sort_unstable();
    let stop_at = PEERS as u64 * STEPS * u64::from(BATCH) * 64;
    let overrides = Overrides {
        method: Some(method),
        period: Some(PERIOD),
        batch: Some(BATCH),
        budget_tokens: Some(stop_at),
        ..Overrides::default()
    };
    let mut preset = overrides.apply(Manifest::preset(SMALL).unwrap()).unwrap();
    preset.method.set_strict();
    let terms = SessionConfig {
        pacing: Pacing::Uniform,
        name: "real and simulated".into(),
        preset,
        data: vec![data.to_owned()],
        tokenizer: None,
        parameters: None,
        committee: Committee::Named { keys: keys.clone(), quorum: QuorumRule::TwoThirds },
        admission: Admission::Invitation { issuer: signers[0].key() },
        combine: Combine::Mean,
        stop_at: Some(stop_at),
        deadline: DeadlineBounds { minimum: Span::seconds(240), maximum: Span::seconds(600) },
    };
    let manifest = driftless::create(&terms, &signers[0]).unwrap().manifest;
    std::fs::write(dir.join("manifest"), manifest.to_bytes()).unwrap();
    let session = manifest.id();
    let ticket = Some(Ticket::issue(&signers[0], session, 0));
    let invitation =
        Invitation { session, height: 0, block: session, seats: keys, addresses: Vec::new(), ticket };
    std::fs::write(dir.join("invitation"), invitation.to_text().unwrap()).unwrap();
    manifest.manifest().clone()
}

fn start(dir: &Path, peer: usize, data: &Path) -> Running {
    let [home, manifest, invitation]: [PathBuf; 3] =
        [format!("peer-{peer}"), "manifest".into(), "invitation".into()].map(|name| dir.join(name));
    let files = ["--manifest", text(&manifest), "--invitation", text(&invitation), "--data", text(data)];
    Running::listening(["--dir", text(&home), "__peer"].into_iter().chain(files))
}

fn addresses(dir: &Path, peer: usize) -> Addresses {
    let written = std::fs::read_to_string(dir.join(format!("peer-{peer}/addresses"))).unwrap();
    serde_json::from_str(&written).unwrap()
}

fn recorded_as_a_scenario(session: &SessionFolder, manifest: &Manifest) {
    let recorded = record(session).unwrap();
    let plan = Scenario::parse(&recorded.text).and_then(|scenario| scenario.plan()).unwrap();
    let found = &plan.setup.manifest;
    assert_eq!((&found.method, &found.training), (&manifest.method, &manifest.training));
    assert_eq!((found.stop_at, found.deadline), (manifest.stop_at, manifest.deadline));
    assert_eq!((plan.setup.peers.len(), plan.setup.quorum), (PEERS, QuorumRule::TwoThirds));
    assert!(plan.setup.peers.iter().all(|peer| peer.seat && peer.step > Span::ZERO));
}
