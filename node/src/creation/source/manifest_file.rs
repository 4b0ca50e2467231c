//! A session from a TOML manifest, whose optional fields are filled in.

use std::io::Read;
use std::path::{Path, PathBuf};

use driftless_datasets::TableError;
use driftless_datasets::preparation::{Reads, for_session, load_tokenizer, plain, sharding};
use driftless_protocol::Hash;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::agreed::manifest::{Data, DataFile, EXTENSIBLE_RULES, Manifest, ManifestError};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::model::Model;
use toml::{Table, Value};

use super::schema::TableOptions;
use super::table::TableModel;
use crate::creation::config::{self, TermsError};
use crate::creation::draft::Draft;
use crate::creation::request::{Creator, Request};
use crate::creation::tables::{self, Wanted};
use crate::error::CommandError;
use crate::terminal::files;
use driftless_runtime::privacy::Budget;
use driftless_runtime::session::node::SessionFiles;

/// The fields that a file may leave out.
const OPTIONAL: [&str; 6] = ["name", "rules", "seed", "data", "committee", "admission"];

/// A manifest file, and how the dataset is read for it.
pub(crate) struct ManifestFile {
    pub path: PathBuf,
    text: String,
    fields: Table,
    tokenizer: Option<PathBuf>,
    table: TableOptions,
}

impl ManifestFile {
    pub(crate) fn read(
        path: &Path,
        tokenizer: Option<PathBuf>,
        table: TableOptions,
    ) -> Result<ManifestFile, CommandError> {
        let (file, mut bytes) = (std::fs::File::open(path).map_err(files::failed(path))?, Vec::new());
        file.take(Manifest::MAX_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(files::failed(path))?;
        if bytes.starts_with(b"DLMF") {
            return Err(wrong(
                path,
                "this is a signed manifest; --manifest expects the TOML file that it was made from",
            ));
        }
        let text = String::from_utf8(bytes).map_err(|error| wrong(path, error.utf8_error()))?;
        let fields = toml::from_str(&text).map_err(|error| wrong(path, explain(&text, &error)))?;
        Ok(ManifestFile { path: path.to_owned(), text, fields, tokenizer, table })
    }

    /// Whether the file has this field.
    pub(crate) fn has(&self, field: &str) -> bool {
        self.fields.contains_key(field)
    }

    /// Whether the file records the classes' frequencies, as `--balance` does.
    pub(crate) fn has_class_shares(&self) -> bool {
        self.fields.get("extensions").is_some_and(|extensions| extensions.get("class_shares").is_some())
    }

    /// Whether the file sets the extension `invited_readers` to false. A file that does not mention it gets it.
    pub(crate) fn is_public(&self) -> bool {
        self.fields.get("extensions").and_then(|all| all.get("invited_readers")?.get("value")?.as_bool())
            == Some(false)
    }

    /// The file's data section. An invalid field is reported when the manifest is parsed.
    pub(crate) fn data(&self) -> Option<Data> {
        self.fields.get("data")?.clone().try_into().ok()
    }

    fn model(&self) -> Option<Model> {
        self.fields.get("model")?.clone().try_into().ok()
    }

    /// Whether the schema of these files is inferred, because they are tables and the manifest has none.
    pub(crate) fn infers_schema(&self, data: &[PathBuf]) -> bool {
        self.model().is_some_and(|model| model.row().is_some())
            && tables::are_described(data, Some("mlp"))
            && (!self.has("data") || matches!(self.data(), Some(Data::Private { .. })))
    }

    pub(in crate::creation) fn draft(
        &self,
        request: &Request,
        seed: [u8; 32],
        budget: &mut Option<Budget>,
        creator: Creator<'_>,
    ) -> Result<Draft, CommandError> {
        let (mut data, tokenizer) = (self.converted(&request.data, creator)?, self.tokenizer.as_deref());
        // The name on the command line overrides the one in the file.
        let mut manifest =
            Manifest { name: request.name.clone(), ..self.parse(request, &data, seed, creator.signer)? };
        if manifest.rules < EXTENSIBLE_RULES {
            creator.output.note(&format!(
                "note: {} names rules {}, but every new session has rules {EXTENSIBLE_RULES}",
                self.path.display(),
                manifest.rules
            ));
            manifest = manifest.with_current_rules();
        }
        if manifest.model.is_external() {
            return Err(wrong(
                &self.path,
                "its model is external, and such a session is created with `driftless.create` in Python",
            ));
        }
        check_creator(&manifest, creator.signer).map_err(|reason| wrong(&self.path, reason))?;
        if self.infers_schema(&data) {
            let private = self.has("data") || request.sites.are_private;
            let table = TableModel {
                wanted: Wanted::Whole(manifest.model),
                is_default: false,
                options: self.table.clone(),
            };
            (manifest, data) = match table.complete(&manifest, request, private, budget, creator) {
                // Too many columns for a schema in the manifest: fall back to the reader without a schema.
                Err(CommandError::Table(TableError::TooWide { .. }))
                    if self.table == TableOptions::default() =>
                {
                    let listed = if private {
                        manifest.data.clone()
                    } else {
                        config::list_data(&data, None, &manifest.model, manifest.seed)?
                    };
                    (Manifest { data: listed, ..manifest }, data)
                }
                done => done?,
            };
        } else if manifest.data.schema().is_some() {
            (data, _) =
                for_session(&manifest, creator.scratch, &data, (&[], request.encoding), creator.scratch)?;
        }
        manifest.keep_steps();
        check_data(&manifest, &data, tokenizer)?;
        if !manifest.origin.is_seed() {
            return Err(wrong(
                &self.path,
                "a manifest file cannot start from an imported model or another session; use `new --from`",
            ));
        }
        let files = SessionFiles { data, tokenizer: self.tokenizer.clone(), ..SessionFiles::default() };
        Draft::new(manifest, None, files).map_err(|error| wrong(&self.path, error))
    }

    /// The dataset's files, converted to plain text or to shards unless the manifest lists them unconverted.
    fn converted(
        &self,
        data: &[PathBuf],
        Creator { scratch, output, .. }: Creator<'_>,
    ) -> Result<Vec<PathBuf>, CommandError> {
        let model = self.model();
        if !model.is_none_or(|model| model.is_of_texts()) {
            return Ok(data.to_vec());
        }
        let public = self.fields.get("data").and_then(|data| data.get("public")?.get("files"));
        let listed: Vec<DataFile> =
            public.and_then(|files| files.clone().try_into().ok()).unwrap_or_default();
        let reads = Reads { tokenizer: self.tokenizer.as_deref(), ..Reads::default() };
        let plain = plain(data, &listed, reads, scratch).map_err(TermsError::from)?;
        let Some(model) = model.filter(|_| sharding::is_sharded(&listed) && sharding::is_large(&plain))
        else {
            return Ok(plain);
        };
        let note = move |text: &str| output.note(text);
        let tokenizer = reads.tokenizer.map(|path| load_tokenizer(path, false, note)).transpose()?;
        Ok(vec![sharding::write(&plain, tokenizer.as_ref(), model.context(), scratch, note)?])
    }

    /// The manifest, with the optional fields that the file lacks.
    fn parse(
        &self,
        request: &Request,
        data: &[PathBuf],
        seed: [u8; 32],
        signer: &Signer,
    ) -> Result<Manifest, CommandError> {
        if OPTIONAL.iter().all(|field| self.has(field)) {
            return Manifest::from_toml(&self.text).map_err(|error| wrong(&self.path, error));
        }
        let (mut fields, key) = (self.fields.clone(), Value::String(signer.key().to_string()));
        let one = |name: &str, value: Value| Value::Table(Table::from_iter([(name.to_owned(), value)]));
        fields.entry("name").or_insert_with(|| request.name.clone().into());
        fields.entry("rules").or_insert_with(|| EXTENSIBLE_RULES.into());
        fields.entry("committee").or_insert_with(|| one("elected", one("founder", key.clone())));
        fields.entry("admission").or_insert_with(|| one("invitation", one("issuer", key)));
        let seed = fields.entry("seed").or_insert_with(|| Hash(seed).to_string().into());
        // An invalid seed or model is reported below.
        let seed = seed.as_str().and_then(Hash::from_hex).unwrap_or_default().0;
        if !self.has("data") {
            let model =
                self.model().map_or_else(|| Model::named(Model::NAMES[0]).map_err(TermsError::from), Ok)?;
            // A table's schema replaces this later.
            let data = match self.infers_schema(data) || request.sites.are_private {
                true => Data::Private { max_tokens_per_slot: config::MOST_TOKENS },
                false => config::list_data(data, self.tokenizer.as_deref(), &model, seed)?,
            };
            fields.insert("data".into(), Value::try_from(&data).map_err(|error| wrong(&self.path, error))?);
        }
        let text = toml::to_string(&fields).map_err(|error| wrong(&self.path, error))?;
        // The line number refers to the completed text, which the user never sees.
        Manifest::from_toml(&text).map_err(|error| wrong(&self.path, without_line(&error)))
    }
}

fn wrong(path: &Path, reason: impl std::fmt::Display) -> CommandError {
    CommandError::Failed(format!("{}: {reason}", path.display()))
}

/// Checks that the given files are those of the manifest, in the same order.
fn check_data(manifest: &Manifest, data: &[PathBuf], tokenizer: Option<&Path>) -> Result<(), TermsError> {
    let Data::Public { files, .. } = &manifest.data else { return Ok(()) };
    let given = config::list_data(data, tokenizer, &manifest.model, manifest.seed)?;
    let Data::Public { files: given, .. } = &given else { return Ok(()) };
    let same = files.len() == given.len() && files.iter().zip(given).all(|(a, b)| a.root == b.root);
    if same { Ok(()) } else { Err(TermsError::OtherData) }
}

/// Rejects a manifest whose only voter is another key, since that session could never start.
fn check_creator(manifest: &Manifest, signer: &Signer) -> Result<(), String> {
    let (Committee::Elected { creator } | Committee::SoleVoter { key: creator }) = &manifest.committee else {
        return Ok(());
    };
    match *creator == signer.key() {
        true => Ok(()),
        false => Err(format!(
            "the manifest names {creator} as its only voter, but this folder's key is {}, so no block could \
             be certified. Remove `committee` and `admission` from the file, or create the session in the \
             folder that holds that key",
            signer.key()
        )),
    }
}

fn without_line(error: &ManifestError) -> String {
    let text = error.to_string();
    match text.split_once("line ").and_then(|(before, rest)| Some((before, rest.split_once(": ")?.1))) {
        Some((before, rest)) => format!("{before}{rest}"),
        None => text,
    }
}
