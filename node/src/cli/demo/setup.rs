//! Prepares a demo: keys, dataset, invitation, and the session that `new` creates.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use driftless_compute::Example;
use driftless_output::Inputs;
use driftless_protocol::agreed::committee::MAX_SEATS;
use driftless_protocol::agreed::invitation::{Invitation, Ticket};
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::model::Model;

use super::children::ChildSpec;
use super::sites;
use super::totals::Facts;
use crate::cli::commands::new::{self, SessionFlags};
use crate::cli::flags::GapsName;
use crate::creation::config::{NewSession, TermsError};
use crate::creation::source::Source;
use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::hints::quoted;
use crate::terminal::output::Output;
use driftless_datasets::SchemaOptions;
use driftless_runtime::engine::device::Device;
use driftless_runtime::engine::shape_of;
use driftless_runtime::store::Folder;

/// The default length of a demo in tokens, which takes a few minutes with gpt:tiny, and in rows.
const TOKENS: u64 = 1_536_000;
const ROWS: u64 = 122_880;

/// What a demo runs.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// Number of peers.
    pub peers: usize,
    /// The flags for `new`. Without `data` the demo uses a built-in dataset, and with `private` the first peer coordinates.
    pub session: SessionFlags,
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
pub(crate) fn prepare(plan: &Plan, dir: &Path, output: Output) -> Result<Stage, CommandError> {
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
    let (creator, has_sites) = (&signers[0], plan.session.table.private);
    let data = data(&plan.session, dir)?;
    let created = create(SessionFlags { data: data.clone(), ..plan.session.clone() }, &signers, dir, output)?;
    let seats = created.manifest.manifest().committee.initial_seats();
    let parts: Vec<Vec<PathBuf>> = match has_sites {
        true => sites::parts(plan, &data, dir)?.into_iter().map(|part| vec![part]).collect(),
        false => vec![created.files.data.clone(); plan.peers],
    };
    let session = created.manifest.id();
    let manifest = dir.join("manifest");
    let inputs = Inputs::new(&plan.session.data);
    files::write(&manifest, created.manifest.to_bytes(), &inputs)?;
    let ticket = Some(Ticket::issue(creator, session, 0));
    let invitation = Invitation { session, height: 0, block: session, seats, addresses: Vec::new(), ticket };
    let invitation_path = dir.join("invitation");
    files::write(&invitation_path, invitation.to_text()?, &inputs)?;
    let path = PathBuf::from("this program");
    let program = std::env::current_exe().map_err(|source| CommandError::File { path, source })?;
    let steps: Vec<Duration> = match has_sites {
        true => sites::step_times(plan.peers).collect(),
        false => vec![Duration::ZERO; plan.peers],
    };
    let child = |(((dir, data), step), device): (((&PathBuf, &Vec<PathBuf>), &Duration), &Device)| {
        let mut arguments = arguments(plan, dir, &manifest, &invitation_path, data);
        arguments.extend(["--device".into(), device.to_string().into()]);
        arguments.extend(["--least-step".into(), step.as_micros().to_string().into()]);
        ChildSpec { program: program.clone(), dir: dir.clone(), arguments }
    };
    let Manifest { model, training, stop_at, .. } = created.manifest.manifest();
    let facts = Facts {
        peers: plan.peers,
        tokens_per_step: u64::from(training.batch) * u64::from(model.context()),
        parameters: model.parameters(),
        stop_at: stop_at.unwrap_or_default(),
        rows: !model.is_of_texts(),
        sites: has_sites,
    };
    Ok(Stage {
        children: dirs.iter().zip(&parts).zip(&steps).zip(plan.devices.iter().cycle()).map(child).collect(),
        invitation,
        invitation_path,
        facts,
    })
}

/// The session that `new` creates in the first peer's folder.
fn create(
    mut session: SessionFlags,
    signers: &[Signer],
    dir: &Path,
    output: Output,
) -> Result<NewSession, CommandError> {
    let keys: Vec<String> = signers.iter().take(MAX_SEATS).map(|signer| signer.key().to_string()).collect();
    session.committee =
        Some(if session.table.private { "sole-voter".into() } else { format!("named:{}", keys.join(",")) });
    let source = session.source(dir)?;
    if let Source::Table(_) = source {
        // The demo has no options for columns.
        let (table, none) = (&mut session.table, Some(SchemaOptions::NONE.to_owned()));
        (table.gaps, table.accept_values) = (Some(GapsName::Fill), true);
        (table.group, table.survival.time) = (none.clone(), none);
    }
    let is_of_texts = matches!(source, Source::Untrained(model) if model.preset.model.is_of_texts());
    // Each site goes through the counted rows.
    let sites = if session.table.private { signers.len() as u64 } else { 1 };
    session.stop_at.get_or_insert(if is_of_texts { TOKENS } else { ROWS / sites });
    let options = new::Options { name: "demo".into(), session, ..Default::default() };
    let folder = Folder::open(dir.join("peer-0"))?;
    // The peers copy these files when they start.
    let converted = folder.path().join("converted");
    std::fs::create_dir(&converted).map_err(files::failed(&converted))?;
    Ok(new::create(&options, &options.request(dir, output)?, &folder, &converted, output)?.session)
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
fn data(session: &SessionFlags, dir: &Path) -> Result<Vec<PathBuf>, CommandError> {
    let name = session.model.as_deref().unwrap_or(Model::NAMES[0]);
    let model = Model::named(name).map_err(TermsError::from);
    if model.as_ref().is_ok_and(|model| model.vocabulary() > Some(256)) {
        return Err(CommandError::Usage(format!(
            "{name} needs a tokenizer, but the demo uses byte-level tokens; choose gpt:tiny, gpt:small or llama:tiny",
        )));
    }
    if !session.data.is_empty() {
        return Ok(session.data.clone());
    }
    let example = Example::of(&shape_of(&model?)).ok_or_else(|| {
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
