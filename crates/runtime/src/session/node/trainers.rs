//! Who trains in a session: the built-in engine, a script in another process, or nobody.

use std::sync::{Arc, Mutex, PoisonError};

use driftless_compute::Data;
use driftless_external_trainer::{Batches, Description, ScriptEngine, ScriptPort};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::model::layout::LayoutError;
use driftless_protocol::session::contribute::worker::Engine;
use driftless_protocol::session::event::Input;
use driftless_protocol::{Hash, PeerKey};
use tokio::sync::mpsc::Sender;

use super::prepared::{Prepared, entropy};
use super::{Node, NodeError, SessionHandle, SessionOptions, folder};
use crate::engine::budget::Budget;
use crate::engine::detached::open_copies;
use crate::engine::device::Compute;
use crate::engine::exact::ExactEngine;
use crate::engine::table::TableReader;
use crate::engine::thread::{ComputeWorker, Steps};
use crate::engine::validator::{SAMPLE, Validator};
use crate::engine::{EngineSetupError, RAMP, TrainerEngine, data::data_in, tensor_table};
use crate::engine::{evaluated_windows, shape_of};
use crate::privacy::{DatasetSize, Disclosure};

/// A session's running trainer.
#[derive(Default)]
pub(super) struct Trainer {
    pub worker: Option<ComputeWorker>,
    /// The size of the site's dataset. It is `None` if nothing can train yet.
    pub rows: Option<u64>,
    pub script: Option<Arc<ScriptPort>>,
    pub validator: Option<Arc<Mutex<Validator>>>,
}

/// Starts a trainer whose results go to the given channel. It may block.
pub(super) type StartTrainer = Box<dyn FnOnce(&Prepared, Sender<Input>) -> Result<Trainer, NodeError> + Send>;

impl Node {
    /// Spares [`open`](Self::open) another pass over the table of a session that was just created.
    pub fn keep_rows(&self, session: Hash, rows: Data) {
        *self.inner.read_rows.lock().unwrap_or_else(PoisonError::into_inner) = Some((session, rows));
    }

    /// Starts a session of this folder with the built-in engine. If its model is external, it waits for a script instead.
    pub async fn open(&self, session: Hash, options: SessionOptions) -> Result<SessionHandle, NodeError> {
        let (compute, contributes, key) = (options.compute.clone(), options.contribute, self.key());
        let kept = self
            .inner
            .read_rows
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take_if(|(of, _)| *of == session);
        let start = move |prepared: &Prepared, answers| match prepared.charter.manifest.model.is_external() {
            true if contributes => script(prepared, &compute, answers),
            true => Ok(Trainer::default()),
            false if !contributes && prepared.folder.has_no_data() => Ok(Trainer::default()),
            false if prepared.charter.manifest.method.is_exact() => exact(prepared, key, answers),
            false => built_in(prepared, kept.map(|(_, rows)| rows), &compute, contributes, answers),
        };
        self.run(session, options, Box::new(start)).await
    }

    /// Starts a session in which this peer stays a member, as if it were paused.
    pub async fn open_without_engine(
        &self,
        session: Hash,
        options: SessionOptions,
    ) -> Result<SessionHandle, NodeError> {
        self.run(session, options, Box::new(|_, _| Ok(Trainer::default()))).await
    }

    /// Starts a session that a script trains, whatever its model.
    pub async fn open_for_script(
        &self,
        session: Hash,
        options: SessionOptions,
    ) -> Result<SessionHandle, NodeError> {
        let compute = options.compute.clone();
        self.run(session, options, Box::new(move |prepared, answers| script(prepared, &compute, answers)))
            .await
    }
}

fn started(
    prepared: &Prepared,
    engine: impl Engine + Send + 'static,
    steps: Steps,
    rows: u64,
    answers: Sender<Input>,
) -> Result<Trainer, LayoutError> {
    let worker = ComputeWorker::start(prepared.site.clone(), engine, steps, &prepared.charter, answers)?;
    Ok(Trainer { worker: Some(worker), rows: Some(rows), ..Trainer::default() })
}

/// The dataset of a built-in model, whose `rows` may have been read already.
fn dataset(prepared: &Prepared, rows: Option<Data>) -> Result<(Data, Vec<std::path::PathBuf>), NodeError> {
    let (charter, reader): (&Charter, _) = (&prepared.charter, prepared.store.reader());
    let files = folder::data_paths(charter, &reader)?;
    let tokenizer = charter.manifest.tokenizer.as_ref().map(|file| reader.blobs().path(&file.root));
    let data = rows.map_or_else(|| data_in(&prepared.folder, charter, &files, tokenizer.as_deref()), Ok)?;
    // With a tokenizer, only the session's own cache of tokens stays mapped.
    if charter.manifest.data.is_private() && charter.manifest.model.is_of_texts() && tokenizer.is_none() {
        let scratch = prepared.folder.path().join("text-copies");
        let copied = open_copies(&files, &scratch, |copies| data_in(&prepared.folder, charter, copies, None));
        return Ok((copied.unwrap_or(data), files));
    }
    Ok((data, files))
}

fn built_in(
    prepared: &Prepared,
    rows: Option<Data>,
    compute: &Compute,
    trains: bool,
    answers: Sender<Input>,
) -> Result<Trainer, NodeError> {
    let (manifest, store) = (&prepared.charter.manifest, &prepared.store);
    let (data, files) = dataset(prepared, rows)?;
    let validator = match (&data, manifest.data.schema().filter(|_| prepared.charter.features.validation)) {
        (Data::Rows(table), Some(schema)) => {
            let validator =
                Validator::new(&manifest.model, schema, table, SAMPLE, manifest.class_shares.clone())
                    .map_err(EngineSetupError::from)?;
            Some(Arc::new(Mutex::new(validator)))
        }
        _ => None,
    };
    if let (Data::Rows(table), true) = (&data, prepared.site.is_audited()) {
        let records = table.validation_records(SAMPLE.min(table.validation_rows() as usize)) as u64;
        prepared.site.set_size(DatasetSize {
            training_rows: table.training_rows(),
            training_records: table.records() as u64,
            validation_records: records,
        });
    }
    // DP-SGD computes one record at a time, which a GPU or more threads would only slow down.
    let compute = if prepared.site.protects_records() { &Compute::cpu(1) } else { compute };
    let base = manifest.origin.base().map(|base| store.reader().blobs().path(&base.root));
    let mut engine = TrainerEngine::new(&prepared.charter, data, compute, base, trains)?;
    engine.save_in(store.engine_files());
    if manifest.data.is_private() && manifest.model.is_of_texts() {
        engine.watch(&files);
    }
    if prepared.needs_warm_up {
        engine.ramp(RAMP);
    }
    let rows = engine.held_rows();
    prepared.site.set_training_rows(rows);
    Ok(Trainer { validator, ..started(prepared, engine, Steps::Here, rows, answers)? })
}

fn exact(prepared: &Prepared, key: PeerKey, answers: Sender<Input>) -> Result<Trainer, NodeError> {
    let (charter, privacy) = (&prepared.charter, &prepared.site);
    let reader = TableReader::of(&charter.manifest, &prepared.folder)?.ok_or(NodeError::PrivateData)?;
    let mut site = reader.site(&folder::data_paths(charter, &prepared.store.reader())?)?;
    let rows = site.rows().count() as u64;
    privacy.set_size(DatasetSize {
        training_rows: rows,
        training_records: site.records(),
        validation_records: 0,
    });
    (site.least_rows, site.shares_calibration) =
        (privacy.least_rows(), privacy.discloses(Disclosure::Metrics));
    Ok(started(prepared, ExactEngine { site, key, length: charter.lengths[0] }, Steps::Here, rows, answers)?)
}

fn script(prepared: &Prepared, compute: &Compute, answers: Sender<Input>) -> Result<Trainer, NodeError> {
    let (charter, reader) = (&prepared.charter, prepared.store.reader());
    let (manifest, blob) = (&charter.manifest, |root: &Hash| reader.blobs().path(root));
    let table = manifest.origin.companions().filter(|_| manifest.model.is_external());
    let table =
        table.map(|file| tensor_table::read(&blob(&file.root), manifest.own_parameters())).transpose();
    let description = table.and_then(|table| Description::of(charter, prepared.folder.path(), table, blob));
    let mut description = description.map_err(NodeError::Script)?;
    (description.threads, description.gpu_share) = (compute.threads, compute.gpu_share.fraction());
    description.required_rows = Some(prepared.site.least_rows());
    [description.withholds_gradients, description.withholds_statistics] =
        [Disclosure::Gradients, Disclosure::Statistics].map(|kind| prepared.site.withholds(kind));
    description.memory = Budget::of(charter.session).for_script(manifest);
    let data = (!charter.manifest.model.is_external()).then(|| dataset(prepared, None)).transpose()?;
    let (batches, rows) = match data {
        Some((Data::Texts(corpus), _)) => {
            let rows = corpus.samples();
            prepared.site.set_training_rows(rows);
            (
                Batches::Tokens(Box::new(corpus), evaluated_windows(&shape_of(&manifest.model)).unwrap_or(1)),
                Some(rows),
            )
        }
        _ => (Batches::Indices, None),
    };
    let folder = description.folder.clone();
    // The engine's results use this channel too, so the session learns of a lost script before the command fails.
    let inputs = answers.downgrade();
    let port = Arc::new(ScriptPort::new(description, rows, move |input| {
        if let Some(inputs) = inputs.upgrade() {
            // This fails only if the session has ended.
            let _ = inputs.blocking_send(input);
        }
    }));
    port.listen(&folder, Hash(entropy()?))
        .map_err(|error| NodeError::Script(format!("cannot listen for scripts: {error}")))?;
    // A site that restarts must not begin with the same samples each time.
    let [a, b, c, d, ..] = entropy()?;
    let engine = ScriptEngine::new(port.clone(), charter, batches, u32::from_le_bytes([a, b, c, d]).into())?;
    Ok(Trainer { rows: None, script: Some(port), ..started(prepared, engine, Steps::InScript, 0, answers)? })
}
