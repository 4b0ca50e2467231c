//! An `Engine` with only the methods that fad18c7e required still trains in a session that scales its learning rate.

use std::ops::Range;

use driftless::engine::device::Compute;
use driftless::founding::terms;
use driftless::offline::Offline;
use driftless::session::node::{Listen, Node, NodeOptions, SessionOptions};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, Data, Manifest};
use driftless_protocol::model::{ExternalShape, Model};
use driftless_protocol::session::contribute::worker::{Engine, EngineFailure, Evaluation, Samples};
use driftless_tests::peers::program::TIMEOUT;

/// Each step halves its one parameter.
struct Halving(f32);

fn unsupported<T>() -> Result<T, EngineFailure> {
    Err(EngineFailure::Other("this engine only takes steps".into()))
}

#[rustfmt::skip]
impl Engine for Halving {
    fn tensors(&self) -> Vec<(String, usize, usize)> { vec![(ExternalShape::TENSOR.into(), 0, 1)] }
    fn train(&mut self, _: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        self.0 /= (progress.len() as f32).exp2();
        Ok(vec![1.0; progress.len()])
    }
    fn read(&mut self, _: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> { into.fill(self.0); Ok(()) }
    fn write(&mut self, _: Range<usize>, values: &[f32]) -> Result<(), EngineFailure> { self.0 = values[0]; Ok(()) }
    fn loss(&mut self, _: &Samples) -> Result<f32, EngineFailure> { unsupported() }
    fn gradient(&mut self, _: &Samples, _: &mut [f32]) -> Result<f32, EngineFailure> { unsupported() }
    fn evaluate(&mut self, _: Option<u64>) -> Result<Evaluation, EngineFailure> { unsupported() }
    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> { unsupported() }
    fn load(&mut self, _: &[u8]) -> Result<(), EngineFailure> { unsupported() }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_engine_that_cannot_scale_its_rate_is_warned_and_trains_on() {
    let folder = tempfile::tempdir().unwrap();
    let control = vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()];
    let listen = Listen::At { control, data: ([127, 0, 0, 1], 0).into() };
    let node = Node::start(NodeOptions { dir: folder.path().join("node"), listen, advertise: Vec::new() })
        .await
        .unwrap();

    let model = Model::External(ExternalShape { parameters: 1, creator_group_size: 1 });
    let data = Data::Indexed { samples_per_epoch: 1000, start_with: 1 };
    let preset = Manifest::preset_of_rows(model).manifest(Committee::Steward { key: node.key() }, data);
    let admission = Admission::Invitation { issuer: node.key() };
    let mut manifest =
        Manifest { admission, name: "halving".into(), rules: 7, stop_at: Some(20_000), ..preset };
    let mut extensions = manifest.extensions();
    // A lone member of four expected ones gets half of the rate.
    extensions.tuned_for = Some(4);
    manifest.set_extensions(extensions);
    let created = terms::complete(manifest, Some(&[3.0]), Default::default(), node.signer()).unwrap();
    let id = node.found(&created.manifest, &created.files).unwrap();

    let options = SessionOptions {
        contribute: true,
        stand: false,
        invited: None,
        ticket: None,
        keep_history: false,
        checkpoint_every: 4,
        writes_per_day: driftless_protocol::session::WRITES_PER_DAY,
        peers: Vec::new(),
        compute: Compute::cpu(1),
        caps: Default::default(),
    };
    let mut session = node.open_with(id, options, Halving(3.0), 1000).await.unwrap();
    let mut warnings = 0;
    while let Some(event) = tokio::time::timeout(TIMEOUT, session.events.recv()).await.unwrap() {
        warnings += usize::from(format!("{event:?}").contains("unscaled learning rate"));
    }
    session.wait().await.unwrap();
    let parameter = Offline::load(node.folder().session(id)).unwrap().parameters().unwrap()[0];
    assert!(warnings == 1 && parameter.abs() < 0.1, "{warnings} warnings, and the parameter is {parameter}");
}
