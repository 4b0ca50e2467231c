//! The commands that use a session's model, ready to paste.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use driftless_compute::huggingface::{ChatTemplate, Companions};
use driftless_protocol::Hash;
use driftless_protocol::agreed::manifest::Manifest;

use crate::terminal::hints::{dir_flag, quoted};
use crate::terminal::report::short;
use driftless_runtime::offline;
use driftless_runtime::store::{Folder, SessionFolder};

/// The argument that selects this session. That is its ID if its name is not a plain word, is ambiguous, or would be taken for
/// a path.
pub(crate) fn selector(data: &Folder, manifest: &Manifest) -> String {
    let name = &manifest.name;
    let is_word = name.starts_with(char::is_alphanumeric)
        && name.chars().all(|letter| letter.is_alphanumeric() || "-_.".contains(letter));
    match is_word && !Path::new(name).exists() && offline::pick(data, Some(name)).is_ok() {
        true => name.clone(),
        false => short(manifest.id()),
    }
}

/// The commands for this kind of model. `FILE` stands for a table, unless this site has its own.
pub(crate) fn model_commands(data: &Folder, manifest: &Manifest) -> Vec<String> {
    let (folder, session) = (data.session(manifest.id()), selector(data, manifest));
    let own_table =
        folder.private_data().ok().and_then(|files| files.into_iter().find(|file| file.is_file()));
    let eval = (own_table.is_some() || !manifest.data.is_private()).then(|| format!("eval {session}"));
    let export = Some(format!("export {session} --out {session}-model"));
    // Without a recipe, there is no model to merge them into.
    let has_only_adapters =
        manifest.recipe.is_none() && folder.path().join("trainer/adapter_names.json").exists();
    let commands = if has_only_adapters {
        vec![Some(format!("export {session} --adapters --out {session}-export"))]
    } else if manifest.model.is_external() {
        vec![export]
    } else if manifest.model.is_of_texts() {
        let verb = if has_chat_template(&folder, manifest) { "chat" } else { "sample" };
        let dtype = if is_bfloat16(&folder, manifest) { " --dtype bf16" } else { "" };
        vec![Some(format!("{verb} {session}")), export.map(|export| export + dtype)]
    } else if manifest.data.schema().is_some() {
        let table = own_table.map_or("FILE".into(), |file| quoted(file.display()));
        vec![eval, Some(format!("predict {session} {table} --out {session}-predictions.csv")), export]
    } else {
        vec![eval]
    };
    commands.into_iter().flatten().map(|command| format!("driftless {command}{}", dir_flag())).collect()
}

/// Whether the pretrained model came in bfloat16, as far as the start of its first file tells.
fn is_bfloat16(folder: &SessionFolder, manifest: &Manifest) -> bool {
    let start = |root: &Hash| {
        let mut bytes = Vec::new();
        File::open(folder.blobs().join(root.to_string()))
            .and_then(|file| file.take(1 << 16).read_to_end(&mut bytes))
            .ok()?;
        Some(bytes)
    };
    match (manifest.origin.base(), manifest.model.language()) {
        (Some(base), Some(model)) if base.length < 3 * model.family.parameters() => {
            start(&base.root).is_some_and(|header| header.windows(6).any(|word| word == b"\"BF16\""))
        }
        (None, _) => {
            let page = manifest.origin.pages().first().and_then(start);
            page.is_some_and(|values| values.chunks(4).all(|value| value.starts_with(&[0, 0])))
        }
        _ => false,
    }
}

fn has_chat_template(folder: &SessionFolder, manifest: &Manifest) -> bool {
    let file = manifest.origin.companions().filter(|_| manifest.tokenizer.is_some());
    let companions = file.and_then(|file| Companions::load(&folder.blobs().join(file.root.to_string())).ok());
    companions.is_some_and(|companions| matches!(ChatTemplate::of(&companions), Ok(Some(_))))
}
