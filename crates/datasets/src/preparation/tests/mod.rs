//! What a session learns from a dataset, shown with the learned text in [[double brackets]].

mod fields;
mod formats;
mod packing;
mod templates;
mod validation;

use std::path::{Path, PathBuf};

use driftless_compute::huggingface::Companions;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Dataset, Reads};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/preparation/tests/data").join(name)
}

/// A conversation whose strings alternate between the user and the assistant, and whose objects stay as they are.
fn chat(messages: Value) -> Value {
    let message = |(at, message): (usize, &Value)| match message {
        Value::String(content) => json!({ "role": (["user", "assistant"][at % 2]), "content": content }),
        other => other.clone(),
    };
    json!({ "messages": messages.as_array().unwrap().iter().enumerate().map(message).collect::<Vec<_>>() })
}

/// A model with a template, and a folder for datasets.
struct Model {
    folder: TempDir,
    tokenizer: PathBuf,
    companions: PathBuf,
}

impl Model {
    fn new(template: &str) -> Model {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for name in ["config.json", "tokenizer.json", "tokenizer_config.json"] {
            std::fs::copy(fixture("model").join(name), at(name)).unwrap();
        }
        std::fs::write(at("chat_template.jinja"), template).unwrap();
        let (tokenizer, companions) = (at("tokenizer.json"), at("settings"));
        Companions::of_folder(folder.path()).unwrap().save(&companions).unwrap();
        Model { folder, tokenizer, companions }
    }

    fn chatml() -> Model {
        Model::new(&std::fs::read_to_string(fixture("model/chat_template.jinja")).unwrap())
    }

    fn write(&self, name: &str, content: impl ToString) -> PathBuf {
        let path = self.folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content.to_string()).unwrap();
        path
    }

    fn reads(&self) -> Reads<'_> {
        Reads { tokenizer: Some(&self.tokenizer), companions: Some(&self.companions) }
    }

    /// The samples, with `<|im_start|>` as `^` and `<|im_end|>` as `$`, and the notes.
    fn read(&self, path: &Path, columns: &[&str], context: usize) -> Result<(Vec<String>, String), String> {
        let (paths, mut samples) = ([path.to_owned()], Vec::new());
        let columns: Vec<String> = columns.iter().map(ToString::to_string).collect();
        let summary = Dataset::new(&paths, &columns, self.reads()).unwrap().samples(&mut |sample, _| {
            let span = |(text, is_learned): (&str, bool)| {
                if is_learned { format!("[[{text}]]") } else { text.into() }
            };
            let text: String = sample.spans(context).into_iter().map(span).collect();
            samples.push(text.replace("<|im_start|>", "^").replace("<|im_end|>", "$"));
            Ok(())
        });
        let notes = summary
            .and_then(|summary| Ok([summary.notes(context)?, vec![summary.held_out(context)]].concat()));
        let notes = notes.map_err(|error| error.to_string())?;
        Ok((samples, notes.join("\n")))
    }

    /// The samples and notes of a file with this content.
    fn learns(&self, name: &str, content: impl ToString) -> (Vec<String>, String) {
        self.read(&self.write(name, content), &[], 2048).unwrap()
    }

    fn refuses(&self, name: &str, content: impl ToString) -> String {
        self.read(&self.write(name, content), &[], 2048).unwrap_err()
    }
}
