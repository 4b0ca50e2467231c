//! A whole session with an engine of the caller's own, and a second node that follows it without any engine.

use std::error::Error;
use std::ops::Range;
use std::path::PathBuf;

use driftless::bandwidth::Caps;
use driftless::engine::device::Compute;
use driftless::founding::terms::{self, Terms};
use driftless::offline::Offline;
use driftless::session::node::{Listen, Node, NodeError, NodeOptions, SessionOptions};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, Data, Manifest};
use driftless_protocol::model::{ExternalShape, Model};
use driftless_protocol::session::contribute::worker::{Engine, EngineFailure, Evaluation, Samples};

/// Minimizes (x - 3)^2 by gradient descent.
struct Parabola([f32; 1]);

fn unsupported<T>() -> Result<T, EngineFailure> {
    Err(EngineFailure::Other("this engine only takes steps".into()))
}

impl Engine for Parabola {
    fn tensors(&self) -> Vec<(String, usize, usize)> {
        vec![(ExternalShape::TENSOR.into(), 0, 1)]
    }

    fn train(&mut self, _: &Samples, progress: &[f32]) -> Result<Vec<f32>, EngineFailure> {
        let [x] = &mut self.0;
        let step = |_| {
            *x -= 0.1 * (*x - 3.0);
            (*x - 3.0).powi(2)
        };
        Ok(progress.iter().map(step).collect())
    }

    fn read(&mut self, range: Range<usize>, into: &mut [f32]) -> Result<(), EngineFailure> {
        into.copy_from_slice(&self.0[range]);
        Ok(())
    }

    fn write(&mut self, range: Range<usize>, values: &[f32]) -> Result<(), EngineFailure> {
        self.0[range].copy_from_slice(values);
        Ok(())
    }

    fn has_validation_set(&self) -> bool {
        false
    }

    // Streaming DiLoCo needs none of these. Without checkpoints, a restart begins at the certified parameters.
    fn loss(&mut self, _: &Samples) -> Result<f32, EngineFailure> {
        unsupported()
    }

    fn gradient(&mut self, _: &Samples, _: &mut [f32]) -> Result<f32, EngineFailure> {
        unsupported()
    }

    fn evaluate(&mut self, _: Option<u64>) -> Result<Evaluation, EngineFailure> {
        unsupported()
    }

    fn save(&mut self) -> Result<Vec<u8>, EngineFailure> {
        unsupported()
    }

    fn load(&mut self, _: &[u8]) -> Result<(), EngineFailure> {
        unsupported()
    }
}

async fn start(dir: PathBuf) -> Result<Node, NodeError> {
    let control = vec!["/ip4/127.0.0.1/tcp/0".parse().expect("a valid address")];
    let listen = Listen::At { control, data: ([127, 0, 0, 1], 0).into() };
    Node::start(NodeOptions { dir, listen, advertise: Vec::new() }).await
}

fn options() -> SessionOptions {
    SessionOptions {
        contribute: true,
        stand: false,
        invited: None,
        ticket: None,
        keep_history: false,
        checkpoint_every: 4,
        writes_per_day: driftless_protocol::session::WRITES_PER_DAY,
        peers: Vec::new(),
        compute: Compute::cpu(1),
        caps: Caps::default(),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let (creator, follower) = (start(folder.path().join("a")).await?, start(folder.path().join("b")).await?);
    let model = Model::External(ExternalShape { parameters: 1, creator_group_size: 1 });
    let terms = Terms {
        name: "parabola".into(),
        preset: Manifest::preset_of_rows(model),
        data: Vec::new(),
        tokenizer: None,
        parameters: Some(vec![0.0]),
        committee: Committee::Steward { key: creator.key() },
        admission: Admission::Invitation { issuer: creator.key() },
        combine: Default::default(),
        stop_at: None,
        deadline: Default::default(),
        pacing: Default::default(),
    };
    let data = Data::Indexed { samples_per_epoch: 1000, start_with: 1 };
    let created = terms::found_on(&terms, data, terms::draw_seed()?, creator.signer())?;
    let id = creator.found(&created.manifest, &created.files)?;
    let mut training = creator.open_with(id, options(), Parabola([0.0]), 1000).await?;
    // Events must be read or declined.
    training.events.close();

    let invitation = creator.invitation(id, &training.status.borrow())?;
    follower.join(&invitation, Vec::new(), Caps::default(), &mut |_| {}).await?;
    let peers =
        creator.listen_addresses().into_iter().map(|address| (Some(creator.key()), address)).collect();
    let mut following =
        follower.follow(id, SessionOptions { ticket: invitation.ticket, peers, ..options() }).await?;
    following.events.close();

    following.status.wait_for(|now| now.status.tokens >= 20_000).await?;
    for session in [following, training] {
        session.command(driftless_protocol::session::event::Command::Stop).await;
        session.wait().await?;
    }
    let x = Offline::load(follower.folder().session(id))?.parameters()?[0];
    assert!((x - 3.0).abs() < 0.1, "x = {x}");
    Ok(())
}
