//! `new --manifest FILE.toml`: reads a manifest and fills in its optional fields.

use std::io::Read;
use std::path::{Path, PathBuf};

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::text::explain;
use driftless_protocol::agreed::manifest::{Data, DataFile, Manifest, ManifestError, Origin};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::model::Model;
use driftless_tables::TableError;
use toml::{Table, Value};

use super::{NewArguments, table};
use crate::creation::config::{self, NewSession, TermsError};
use crate::creation::tables;
use crate::error::CommandError;
use crate::session::node::SessionFiles;
use crate::terminal::output::Output;
use driftless_tables::preparation::sharding;
use driftless_tables::preparation::{Reads, load_tokenizer, plain};

/// Creates a session from a manifest file. `name`, `seed`, `data`, `committee` and `admission` are optional.
pub(super) fn create(
    path: &Path,
    options: &NewArguments,
    request: &mut table::Request<'_>,
    signer: &Signer,
    scratch: &Path,
    output: Output,
) -> Result<NewSession, CommandError> {
    let failed = |source| CommandError::File { path: path.to_owned(), source };
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).map_err(failed)?;
    file.take(Manifest::MAX_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(failed)?;
    let wrong =
        |reason: &dyn std::fmt::Display| CommandError::Failed(format!("{}: {reason}", path.display()));
    if bytes.starts_with(b"DLMF") {
        return Err(wrong(
            &"this is a signed manifest; --manifest expects the TOML file that it was made from",
        ));
    }
    let text = String::from_utf8(bytes).map_err(|error| wrong(&error.utf8_error()))?;
    let mut table: Table = toml::from_str(&text).map_err(|error| wrong(&explain(&text, &error)))?;
    let options = &NewArguments { data: data_of(&table, options, scratch, output)?, ..options.clone() };
    let without_data = !table.contains_key("data");
    let whole = ["name", "seed", "data", "committee", "admission"].iter().all(|key| table.contains_key(*key));
    let manifest = if whole {
        Manifest::from_toml(&text).map_err(|error| wrong(&error))?
    } else {
        complete(&mut table, options, signer)?;
        let text = toml::to_string(&table).map_err(|error| wrong(&error))?;
        // The line number refers to the completed text, which the user never sees.
        Manifest::from_toml(&text).map_err(|error| wrong(&without_line(&error)))?
    };
    // The name on the command line overrides the one in the file.
    let mut manifest = Manifest { name: options.name.clone(), ..manifest };
    if manifest.model.is_external() {
        return Err(wrong(
            &"its model is external, and such a session is created with `driftless.create` in Python",
        ));
    }
    check_creator(&manifest, signer).map_err(|reason| wrong(&reason))?;
    let described = manifest.model.row().is_some() && tables::are_described(&options.data, Some("mlp"));
    if described && (without_data || matches!(manifest.data, Data::Private { .. })) {
        let private = !without_data || options.table.private;
        manifest = match table::complete(manifest.clone(), options, request, private, output) {
            // Too many columns for a schema in the manifest: fall back to the reader without a schema.
            Err(CommandError::Table(TableError::TooWide { .. })) if !private => {
                let data = config::list_data(&options.data, None, &manifest.model, manifest.seed)?;
                Manifest { data, ..manifest }
            }
            Err(CommandError::Table(TableError::TooWide { .. })) => manifest,
            done => done?,
        };
    }
    if without_data && manifest.data.is_private() {
        manifest.rules = manifest.rules.max(config::rules_for(&manifest));
    }
    check_data(&manifest, options)?;
    let (data, tokenizer) = (options.data.clone(), options.tokenizer.clone());
    let files = SessionFiles { data, tokenizer, ..SessionFiles::default() };
    if manifest.origin != Origin::Seed {
        return Err(wrong(
            &"a manifest file cannot start from an imported model or another session; use `new --from`",
        ));
    }
    // Recompute the genesis digest, since the file may have been edited after it was printed.
    config::complete(manifest, None, files, signer).map_err(|error| wrong(&error))
}

/// The `--data` files, converted to plain text or to shards unless the manifest lists them unconverted.
fn data_of(
    table: &Table,
    options: &NewArguments,
    scratch: &Path,
    output: Output,
) -> Result<Vec<PathBuf>, CommandError> {
    let model = table.get("model").and_then(|model| model.clone().try_into::<Model>().ok());
    if !model.is_none_or(|model| model.is_of_texts()) {
        return Ok(options.data.clone());
    }
    let public = table.get("data").and_then(|data| data.get("public")?.get("files"));
    let listed: Vec<DataFile> = public.and_then(|files| files.clone().try_into().ok()).unwrap_or_default();
    let reads = Reads { tokenizer: options.tokenizer.as_deref(), ..Reads::default() };
    let plain = plain(&options.data, &listed, reads, scratch).map_err(TermsError::from)?;
    let Some(model) = model.filter(|_| sharding::is_sharded(&listed) && sharding::is_large(&plain)) else {
        return Ok(plain);
    };
    let note = move |text: &str| output.note(text);
    let tokenizer = reads.tokenizer.map(|path| load_tokenizer(path, false, note)).transpose()?;
    Ok(vec![sharding::write(&plain, tokenizer.as_ref(), model.context(), scratch, note)?])
}

fn complete(table: &mut Table, options: &NewArguments, signer: &Signer) -> Result<(), CommandError> {
    let key = Value::String(signer.key().to_string());
    let one = |name: &str, value: Value| Value::Table(Table::from_iter([(name.to_owned(), value)]));
    table.entry("name").or_insert_with(|| Value::String(options.name.clone()));
    table.entry("committee").or_insert_with(|| one("elected", one("founder", key.clone())));
    table.entry("admission").or_insert_with(|| one("invitation", one("issuer", key)));
    let seed = match table.get("seed").and_then(Value::as_str).map(driftless_protocol::Hash::from_hex) {
        Some(Some(seed)) => seed.0,
        // An invalid seed is reported when the manifest is parsed.
        Some(None) => [0; 32],
        None => {
            let seed = config::random_seed()?;
            table.insert("seed".into(), Value::String(driftless_protocol::Hash(seed).to_string()));
            seed
        }
    };
    if !table.contains_key("data") {
        // An invalid model is reported when the manifest is parsed.
        let model = table.get("model").and_then(|model| model.clone().try_into::<Model>().ok());
        let model = model.map_or_else(|| Model::named(Model::NAMES[0]).map_err(TermsError::from), Ok)?;
        let is_table = model.row().is_some() && tables::are_described(&options.data, Some("mlp"));
        // A table's schema replaces this later.
        let data = match is_table || options.table.private {
            true => Data::Private { max_tokens_per_slot: config::MOST_TOKENS },
            false => config::list_data(&options.data, options.tokenizer.as_deref(), &model, seed)?,
        };
        let data = Value::try_from(&data).map_err(|error| CommandError::Failed(error.to_string()))?;
        table.insert("data".into(), data);
    }
    Ok(())
}

/// Checks that the given files are those of the manifest, in the same order.
fn check_data(manifest: &Manifest, options: &NewArguments) -> Result<(), CommandError> {
    let Data::Public { files, .. } = &manifest.data else { return Ok(()) };
    if options.data.is_empty() {
        return Err(TermsError::NoData.into());
    }
    let (tokenizer, model) = (options.tokenizer.as_deref(), &manifest.model);
    let given = config::list_data(&options.data, tokenizer, model, manifest.seed)?;
    let Data::Public { files: given, .. } = &given else { return Ok(()) };
    let same = files.len() == given.len() && files.iter().zip(given).all(|(a, b)| a.root == b.root);
    if same { Ok(()) } else { Err(TermsError::OtherData.into()) }
}

/// Rejects a manifest whose only voter is another key, since that session could never start.
fn check_creator(manifest: &Manifest, signer: &Signer) -> Result<(), String> {
    let (Committee::Elected { founder: creator } | Committee::Steward { key: creator }) = &manifest.committee
    else {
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
