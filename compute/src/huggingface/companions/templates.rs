//! Named chat templates, which `transformers` saves in a subfolder, and also reads from a list in the tokenizer's settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::copies::is_foreign_link;
use super::{TEMPLATE, TOKENIZER_CONFIG, read_file};
use crate::huggingface::error::HuggingFaceError;

const MAX_TEMPLATES: usize = 64;

/// If the model in `directory` has named templates, moves them and its default one into that list.
pub(super) fn gather(directory: &Path, files: &mut BTreeMap<String, Value>) -> Result<(), HuggingFaceError> {
    let Ok(entries) = fs::read_dir(directory.join("additional_chat_templates")) else { return Ok(()) };
    let is_template = |path: &PathBuf| {
        path.extension().is_some_and(|extension| extension == "jinja")
            && path.is_file()
            && !is_foreign_link(path)
    };
    let paths: BTreeSet<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(is_template).collect();
    if paths.is_empty() || !files.contains_key(TOKENIZER_CONFIG) {
        return Ok(());
    }
    if paths.len() > MAX_TEMPLATES {
        let reason =
            format!("it has more than {MAX_TEMPLATES} chat templates; remove those that you do not need");
        return Err(HuggingFaceError::Config { path: directory.into(), reason });
    }
    let mut all =
        Vec::from_iter(files.remove(TEMPLATE).map(|text| json!({ "name": "default", "template": text })));
    for path in paths {
        let (name, text) =
            (path.file_stem().unwrap_or_default().to_string_lossy(), read_file(TEMPLATE, &path)?);
        all.push(json!({ "name": name, "template": text }));
    }
    if let Some(Value::Object(settings)) = files.get_mut(TOKENIZER_CONFIG) {
        settings.insert("chat_template".into(), all.into());
    }
    Ok(())
}
