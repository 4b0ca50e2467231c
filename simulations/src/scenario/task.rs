//! Reads a scenario's dataset and pretrained model, as `driftless new` reads its `--data` and `--from`.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_compute::huggingface::{self, Companions};
use driftless_compute::{Adapters, CHATS, Data, Example, LanguageShape, Shape, Tokenizer};
use driftless_datasets::texts::{self, Forms};
use driftless_datasets::{Described, Reading, SchemaOptions, describe};
use driftless_presets::defaults::MOST_TOKENS;
use driftless_presets::presets::preset_of;
use driftless_presets::tables::{self, Wanted};
use driftless_presets::tuning;
use driftless_protocol::Hash;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{
    self, Admission, DataFile, Manifest, Origin, Preset, Rows, SiteSettings, Weight,
};
use driftless_protocol::model::Model;

use super::split::Split;
use super::{Scenario, ScenarioError, wrong};
use crate::engine::shape_of;
use crate::engine::shared_data::SharedData;
use crate::engine::task::{Source, Task, Weights};
use crate::setup::{Setup, list_file};

/// A task that has been read and validated.
pub(super) struct Loaded {
    pub task: Arc<Task>,
    /// The model with its default hyperparameters.
    pub preset: Preset,
    pub data: Arc<Data>,
}

/// Turns any error into one of this field.
fn of<E: Display>(field: &'static str) -> impl Fn(E) -> ScenarioError {
    move |error| wrong(field, error.to_string())
}

impl Scenario {
    /// Reads the task, unless the scenario needs nothing but the bundled data or a stand-in.
    pub(super) fn task(&self) -> Result<Option<Loaded>, ScenarioError> {
        self.check_task_fields()?;
        if self.data.is_empty() && self.from.is_none() && (self.split.is_none() || self.model.is_none()) {
            return Ok(None);
        }
        if self.session.contains_key("model") {
            return Err(wrong(
                "session.model",
                "cannot be set together with `data`, `from` or `split`; use `model`",
            ));
        }
        let scratch = tempfile::tempdir().map_err(of("data"))?;
        let files = driftless_compute::with_labels(&self.data_files()?);
        let (preset, source, weights) = match &self.from {
            Some(from) => self.pretrained(&self.path(from), files, scratch.path())?,
            None if tables::are_described(&files, self.model.as_deref()) => self.tabular(files)?,
            None => {
                let preset = Manifest::preset(self.model.as_deref().unwrap_or(Model::NAMES[0]));
                let preset = preset.map_err(of("model"))?;
                let tokenizer = self.tokenizer.as_deref().map(|file| self.path(file));
                let source = source(files, &shape_of(&preset.model), tokenizer, false, scratch.path())?;
                (preset, source, Weights::Random)
            }
        };
        if self.label.is_some() && !matches!(source, Source::Table { .. }) {
            return Err(wrong("label", "applies only to tables in `data`"));
        }
        let (shared, shape) = (SharedData::default(), shape_of(&preset.model));
        let task = Task { source, weights, shared, scratch, has_real_costs: self.real_costs };
        let seed = Setup::small(self.seed, 1).manifest.seed;
        let data = task.dataset(&shape, seed).map_err(of("data"))?.data.clone();
        data.check(&shape).map_err(of("data"))?;
        Ok(Some(Loaded { task: Arc::new(task), preset, data }))
    }

    /// Rejects fields that would have no effect.
    fn check_task_fields(&self) -> Result<(), ScenarioError> {
        let (has_data, has_from) = (!self.data.is_empty(), self.from.is_some());
        let is_real = has_data || has_from || self.model.is_some();
        let checks = [
            (
                is_real && self.cost_model.is_some(),
                "cost-model",
                "specify either `model`, `data` or `from` (real training) or `cost-model` (estimates only), not both",
            ),
            (has_from && self.model.is_some(), "model", "cannot be set, because `from` determines the model"),
            (has_from && !has_data, "from", "needs a dataset to fine-tune on; add `data`"),
            (!has_from && self.lora.is_some(), "lora", "needs a pretrained model; add `from`"),
            (!has_from && self.context.is_some(), "context", "needs a pretrained model; add `from`"),
            (!has_data && self.tokenizer.is_some(), "tokenizer", "needs a dataset; add `data`"),
            (!has_data && self.label.is_some(), "label", "needs a table; add `data`"),
            (
                !is_real && self.split.as_ref().is_some_and(|split| *split != Split::Iid),
                "split",
                "must be \"iid\" without a real model, because the stand-in has no classes",
            ),
        ];
        checks
            .into_iter()
            .find(|(fails, ..)| *fails)
            .map_or(Ok(()), |(_, field, reason)| Err(wrong(field, reason)))
    }

    fn tabular(&self, files: Vec<PathBuf>) -> Result<(Preset, Source, Weights), ScenarioError> {
        if self.tokenizer.is_some() {
            return Err(wrong("tokenizer", "applies only to texts, but `data` is a table"));
        }
        let wanted = Wanted::named(self.model.as_deref().unwrap_or("mlp"));
        let wanted = wanted.transpose().map_err(of("model"))?.unwrap_or(Wanted::Linear);
        let (label, outputs, scaling) = (self.label.clone(), wanted.outputs(), wanted.scaling());
        let ignored = self.split_column(&files)?.into_iter().collect();
        let options = SchemaOptions {
            label,
            outputs,
            scaling,
            ignored,
            private: self.is_private(),
            accepts_values: true,
            time: Some(SchemaOptions::NONE.into()),
            ..SchemaOptions::default()
        };
        let reading = Reading::RULES_5;
        let (Described { mut schema, rows, quantiles, .. }, _) =
            describe(&files, &options, &reading).map_err(of("data"))?;
        let given = self.method_choice()?.map(|choice| self.overrides(choice.name())).transpose()?;
        let request = given.map(|given| self.table_request(given));
        if request.is_some_and(|request| request.takes_bins(&wanted)) {
            driftless_datasets::add_bins_at(&mut schema, rows, &quantiles);
        }
        let model =
            request.map_or_else(|| wanted.for_table(&schema), |request| request.model(&wanted, &schema));
        let model = model.map_err(of("model"))?;
        Ok((Manifest::preset_of_rows(model), Source::Table { files, schema }, Weights::Random))
    }

    fn pretrained(
        &self,
        from: &Path,
        files: Vec<PathBuf>,
        scratch: &Path,
    ) -> Result<(Preset, Source, Weights), ScenarioError> {
        let model = huggingface::import(from).and_then(|model| model.with_vocabulary(from, scratch));
        let mut model = model.map_err(of("from"))?;
        let tokenizer = self.tokenizer.as_deref().map(|file| self.path(file)).or(model.tokenizer.clone());
        if let Some(tokenizer) = &tokenizer {
            model = model.with_tokens(Tokenizer::load(tokenizer).map_err(of("tokenizer"))?.vocabulary());
        }
        if let Some(context) = self.context {
            model = model.with_context(context).map_err(of("context"))?;
        }
        let (shape, weights) = match (self.lora.map(usize::from), model.shape.language()) {
            (Some(rank), Some(language)) => {
                let adapters = Some(Adapters { rank, alpha: 2 * rank });
                (
                    Shape::from(LanguageShape { adapters, ..language }),
                    Weights::Frozen(model.parameters.into()),
                )
            }
            _ => (model.shape, Weights::Pretrained(model.parameters.into())),
        };
        let joins = !Companions::of_folder(from).map_err(of("from"))?.is_empty();
        let preset = tuning::preset(preset_of(&shape).map_err(of("from"))?);
        Ok((preset, source(files, &shape, tokenizer, joins, scratch)?, weights))
    }
}

/// Weights each site by its samples. As in `new`, an open session counts at most ten times the creator's `rows`.
pub(super) fn weigh_by_rows(manifest: &mut Manifest, rows: u64) {
    let capped = u32::try_from(10 * rows).ok().filter(|_| manifest.admission == Admission::Open);
    let at_most = capped.unwrap_or(u32::MAX);
    match &mut manifest.data {
        manifest::Data::Table { rows: Rows::Sites(sites), .. } => sites.weight = Weight::Rows { at_most },
        _ => manifest.max_site_weight = Some(at_most),
    }
}

/// The source of samples that have no schema. Texts in other formats are converted into `scratch`.
fn source(
    files: Vec<PathBuf>,
    shape: &Shape,
    tokenizer: Option<PathBuf>,
    joins: bool,
    scratch: &Path,
) -> Result<Source, ScenarioError> {
    if files.is_empty() {
        let example = Example::of(shape);
        let example =
            example.ok_or_else(|| wrong("model", "no dataset is bundled for this model; add `data`"))?;
        return Ok(Source::Embedded(example.bytes));
    }
    if shape.text().is_none() {
        return match tokenizer {
            None => Ok(Source::Files(files)),
            Some(_) => Err(wrong("tokenizer", "applies only to language models")),
        };
    }
    let loaded = tokenizer.as_deref().map(Tokenizer::load).transpose().map_err(of("tokenizer"))?;
    let between = loaded.as_ref().and_then(Tokenizer::end_of_text).unwrap_or("\n\n");
    let chat =
        |_: &_| Err("the simulator does not read conversations; write each as {\"text\": \"...\"}".into());
    let forms = Forms { between, chats: CHATS, chat: &chat };
    let files = files
        .iter()
        .map(|file| texts::plain(file, &[], Default::default(), &forms, scratch, &mut Default::default()));
    let files = files.collect::<Result<_, _>>().map_err(of("data"))?;
    Ok(match tokenizer {
        Some(tokenizer) => Source::Tokenized { files, tokenizer, joins },
        None => Source::Files(files),
    })
}

impl Loaded {
    /// Writes the dataset, the tokenizer and the frozen model into a manifest.
    pub(super) fn describe(&self, manifest: &mut Manifest, is_split: bool) -> Result<(), ScenarioError> {
        let samples_per_epoch = self.data.samples();
        let list = |files: &[PathBuf]| {
            let listed =
                files.iter().zip(1..).map(|(file, number)| list_file(&format!("data-{number}"), file));
            listed.collect::<Result<Vec<_>, _>>().map_err(of("data"))
        };
        manifest.data = match (&self.task.source, is_split) {
            (Source::Table { schema, .. }, true) => {
                let weight = Weight::Rows { at_most: u32::try_from(samples_per_epoch).unwrap_or(u32::MAX) };
                manifest::Data::Table {
                    schema: schema.clone(),
                    rows: Rows::Sites(SiteSettings { weight, start_with: 1 }),
                }
            }
            (Source::Table { files, schema }, false) => {
                let rows = Rows::Shared { files: list(files)?, samples_per_epoch };
                manifest::Data::Table { schema: schema.clone(), rows }
            }
            (Source::Files(files) | Source::Tokenized { files, .. }, false) => {
                manifest::Data::Public { files: list(files)?, samples_per_epoch }
            }
            // The bundled data is a task only when it is split.
            (Source::Embedded(_), _) | (_, true) => {
                manifest::Data::Private { max_tokens_per_slot: MOST_TOKENS }
            }
        };
        if let Source::Tokenized { tokenizer, .. } = &self.task.source {
            manifest.tokenizer = Some(list_file("tokenizer.json", tokenizer).map_err(of("tokenizer"))?);
        }
        if let Weights::Frozen(weights) = &self.task.weights {
            let bytes: Vec<u8> = weights.iter().flat_map(|weight| weight.to_le_bytes()).collect();
            let base = DataFile { name: "base".into(), length: bytes.len() as u64, root: Hash::of(&bytes) };
            manifest.origin = Origin::Seed.with_files(None, Some(base));
        }
        Ok(())
    }

    /// Lists a pretrained model's pages in a finished manifest, since they depend on the method's fragments.
    pub(super) fn list_pages(&self, manifest: &mut Manifest) -> Result<(), ScenarioError> {
        if let Weights::Pretrained(_) = self.task.weights {
            let charter = Charter::new(manifest.clone()).map_err(of("session"))?;
            let genesis = self.task.genesis(&charter).map_err(of("from"))?;
            let pages = genesis.arrays[0].iter().flat_map(|array| array.pages());
            manifest.origin = Origin::Imported(pages.map(|page| page.hash()).collect());
        }
        Ok(())
    }
}
