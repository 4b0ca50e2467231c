//! Prepares a demo: keys, dataset, manifest and invitation.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use driftless_compute::Example;
use driftless_output::Inputs;
use driftless_protocol::agreed::committee::MAX_SEATS;
use driftless_protocol::agreed::invitation::{Invitation, Ticket};
use driftless_protocol::basics::identity::Signer;

use super::children::ChildSpec;
use super::sites;
use super::totals::Facts;
use crate::creation::config::{self};
use crate::creation::request::{Created, Creator, Request, Sites, Voters};
use crate::creation::source::Source;
use crate::creation::source::preset::FixedPreset;
use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::hints::quoted;
use crate::terminal::output::Output;
use driftless_datasets::preparation::{Reads, plain};
use driftless_runtime::engine::device::Device;
use driftless_runtime::engine::shape_of;
use driftless_runtime::store::Folder;

/// What a demo runs.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// Number of peers.
    pub peers: usize,
    /// Whether this is a federated demo, in which each peer has its own data and the first coordinates.
    pub sites: bool,
    /// The model, its hyperparameters and the slot deadlines.
    pub source: FixedPreset,
    /// The value of `--seed`.
    pub seed: Option<u64>,
    /// Counted tokens at which it ends.
    pub stop_at: u64,
    /// The dataset's files; empty for the built-in dataset.
    pub data: Vec<PathBuf>,
    /// Compute threads of a peer.
    pub threads: usize,
    /// The devices assigned to the peers in turn; at least one.
    pub devices: Vec<Device>,
    /// Further arguments of each peer.
    pub arguments: Vec<OsString>,
}

/// A demo that is ready to start.
#[derive(Debug)]
pub(crate) struct Stage {
    /// How each peer is started.
    pub children: Vec<ChildSpec>,
    /// The invitation; addresses come later.
    pub invitation: Invitation,
    /// Where it is written.
    pub invitation_path: PathBuf,
    /// For the totals.
    pub facts: Facts,
}

/// Makes folders, keys, manifest and invitation in `dir`.
pub(crate) fn prepare(plan: &Plan, dir: &Path) -> Result<Stage, CommandError> {
    if dir.join("peer-0").exists() {
        return Err(CommandError::Failed(format!(
            "{} contains an earlier demo; choose another --dir or remove it. To try the model that it \
             trained, run `driftless sample --dir {}`",
            dir.display(),
            quoted(dir.join("peer-0").display())
        )));
    }
    let dirs: Vec<PathBuf> = (0..plan.peers).map(|index| dir.join(format!("peer-{index}"))).collect();
    let signers = dirs.iter().map(|dir| Folder::create(dir)?.identity_or_new());
    let signers = signers.collect::<Result<Vec<Signer>, _>>()?;
    let data = data(plan, dir)?;
    let creator =
        signers.first().ok_or_else(|| CommandError::Usage("a demo needs at least 1 peer".into()))?;
    let mut voters: Vec<_> = signers.iter().take(MAX_SEATS).map(Signer::key).collect();
    voters.sort_unstable();
    let request = Request {
        data: data.clone(),
        seed: plan.seed,
        voters: Some(if plan.sites { Voters::Sole } else { Voters::Named(voters) }),
        sites: Sites { are_private: plan.sites, have_equal_weights: true, ..Sites::default() },
        stop_at: Some(plan.stop_at),
        ..Request::new("demo", Source::Preset(plan.source.clone()))
    };
    let Created { session: created, .. } = request.create(Creator {
        signer: creator,
        scratch: dir,
        output: Output::new(false),
        will_run: true,
    })?;
    let seats = created.manifest.manifest().committee.initial_seats();
    let parts: Vec<Vec<PathBuf>> = match plan.sites {
        true => sites::parts(plan, &data, dir)?.into_iter().map(|part| vec![part]).collect(),
        false => vec![data; plan.peers],
    };
    let session = created.manifest.id();
    let manifest = dir.join("manifest");
    let inputs = Inputs::new(&plan.data);
    files::write(&manifest, created.manifest.to_bytes(), &inputs)?;
    let ticket = Some(Ticket::issue(creator, session, 0));
    let invitation = Invitation { session, height: 0, block: session, seats, addresses: Vec::new(), ticket };
    let invitation_path = dir.join("invitation");
    files::write(&invitation_path, invitation.to_text()?, &inputs)?;
    let path = PathBuf::from("this program");
    let program = std::env::current_exe().map_err(|source| CommandError::File { path, source })?;
    let steps: Vec<Duration> = match plan.sites {
        true => sites::step_times(plan.peers).collect(),
        false => vec![Duration::ZERO; plan.peers],
    };
    let child = |(((dir, data), step), device): (((&PathBuf, &Vec<PathBuf>), &Duration), &Device)| {
        let mut arguments = arguments(plan, dir, &manifest, &invitation_path, data);
        arguments.extend(["--device".into(), device.to_string().into()]);
        arguments.extend(["--least-step".into(), step.as_micros().to_string().into()]);
        ChildSpec { program: program.clone(), dir: dir.clone(), arguments }
    };
    let facts = Facts {
        peers: plan.peers,
        tokens_per_step: u64::from(plan.source.preset.training.batch)
            * u64::from(plan.source.preset.model.context()),
        parameters: plan.source.preset.model.parameters(),
        stop_at: plan.stop_at,
        rows: plan.source.preset.model.vocabulary().is_none(),
        sites: plan.sites,
    };
    Ok(Stage {
        children: dirs.iter().zip(&parts).zip(&steps).zip(plan.devices.iter().cycle()).map(child).collect(),
        invitation,
        invitation_path,
        facts,
    })
}

fn arguments(plan: &Plan, dir: &Path, manifest: &Path, invitation: &Path, data: &[PathBuf]) -> Vec<OsString> {
    let mut all: Vec<OsString> = vec!["--json".into(), "--dir".into(), dir.into(), "__peer".into()];
    all.extend(["--manifest".into(), manifest.into(), "--invitation".into(), invitation.into()]);
    all.extend(["--threads".into(), plan.threads.to_string().into()]);
    all.extend(plan.arguments.iter().cloned());
    all.push("--data".into());
    all.extend(data.iter().map(OsString::from));
    all
}

/// The given files, or the built-in dataset for the model.
fn data(plan: &Plan, dir: &Path) -> Result<Vec<PathBuf>, CommandError> {
    if !plan.data.is_empty() && plan.source.preset.model.is_of_texts() {
        return Ok(plain(&plan.data, &[], Reads::default(), dir).map_err(config::TermsError::from)?);
    }
    if !plan.data.is_empty() {
        return Ok(plan.data.clone());
    }
    let example = Example::of(&shape_of(&plan.source.preset.model)).ok_or_else(|| {
        CommandError::Usage(
            "there is no built-in dataset for this model; pass one with --data, or choose mlp:64-32-10, \
             cnn:8x1-8-10 or logistic:14"
                .into(),
        )
    })?;
    let path = dir.join(example.name);
    write(&path, example.bytes)?;
    Ok(vec![path])
}

/// Writes a file atomically.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> Result<(), CommandError> {
    files::write(path, bytes, &Inputs::default())
}
