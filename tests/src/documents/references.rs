//! Compares the reference pages with the code: commands, manifest fields, `--json` events and message tags.

use std::collections::BTreeSet;
use std::fs::read_to_string;
use std::path::Path;

use driftless::report::Report;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Data, Manifest};
use driftless_protocol::method::MethodName;
use driftless_tests::peers::program::{run, text};
use serde_json::{Value, json};

use super::root;

fn page(name: &str) -> String {
    read_to_string(root().join("docs").join(name)).unwrap()
}

/// The names that serde lists in an "unknown field" or "unknown variant" error, without the unknown one.
fn expected_names(error: &serde_json::Error) -> Vec<String> {
    let names: Vec<String> = error.to_string().split('`').skip(3).step_by(2).map(Into::into).collect();
    assert!(names.len() > 10, "{error}");
    names
}

#[test]
fn the_command_reference_is_up_to_date() {
    let folder = tempfile::tempdir().unwrap();
    let generated = folder.path().join("commands.md");
    run(["man", "--out", text(&generated)]).done();
    let is_current = read_to_string(generated).unwrap() == page("reference/commands.md");
    assert!(
        is_current,
        "docs/reference/commands.md is out of date: run `./test run driftless man --out docs/reference/commands.md`"
    );
}

/// Adds the keys of all objects within `value`.
fn collect_keys(value: &Value, keys: &mut BTreeSet<String>) {
    for (key, inner) in value.as_object().into_iter().flatten() {
        keys.insert(key.clone());
        collect_keys(inner, keys);
    }
}

#[test]
fn the_manifest_reference_names_every_field() {
    let unknown = serde_json::from_value::<Manifest>(json!({ "unknown": 0 })).unwrap_err();
    let mut fields = BTreeSet::from_iter(expected_names(&unknown));
    for model in ["gpt:tiny", "llama:tiny", "mlp:4-4-2", "cnn:8x1-8-10", "logistic:4", "linear:4-2"] {
        for method in MethodName::ALL {
            let preset = Manifest::preset(model).unwrap().with_method(method);
            let committee = Committee::Elected { creator: PeerKey::default() };
            let manifest = preset.manifest(committee, Data::Private { max_tokens_per_slot: 1 });
            collect_keys(&serde_json::to_value(manifest).unwrap(), &mut fields);
        }
    }
    let page = page("reference/manifest.md") + &super::read("protocol/spec/versions.md");
    let code = page.split('`').skip(1).step_by(2);
    let named: BTreeSet<&str> = code.flat_map(|code| code.split(['.', ' ', '"'])).collect();
    fields.retain(|field| !named.contains(field.as_str()));
    assert!(fields.is_empty(), "neither manifest.md nor versions.md describes {fields:?}");
}

/// Adds the event names that the Rust files below `folder` spell out, outside their tests.
fn collect_events(folder: &Path, events: &mut BTreeSet<String>) {
    for path in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            collect_events(&path, events);
        } else if path.extension() == Some("rs".as_ref()) && !path.ends_with("tests.rs") {
            let source = read_to_string(path).unwrap();
            let code = source.split("mod tests {").next().unwrap();
            let values = ["\"event\": \"", " event: \""].into_iter().flat_map(|key| code.split(key).skip(1));
            events.extend(values.map(|rest| rest.split('"').next().unwrap().to_owned()));
        }
    }
}

#[test]
fn the_event_reference_has_a_row_for_every_event() {
    let unknown = serde_json::from_value::<Report>(json!({ "event": "unknown" })).unwrap_err();
    let mut events = BTreeSet::from_iter(expected_names(&unknown));
    for module in ["cli", "daemon", "terminal"] {
        collect_events(&root().join("node/src").join(module), &mut events);
    }
    assert!(events.contains("verified") && events.contains("height"), "{events:?}");
    let page = page("reference/events.md");
    events.retain(|event| !page.contains(&format!("\n| `{event}` |")));
    assert!(events.is_empty(), "docs/reference/events.md does not describe {events:?}");
}

#[test]
fn the_wire_format_lists_every_message_under_its_tag() {
    let source = read_to_string(root().join("protocol/src/session/message/mod.rs")).unwrap();
    let body = source.split_once("pub enum Message {").unwrap().1.split_once("\n}").unwrap().0;
    let variants = body.lines().filter_map(|line| line.strip_prefix("    "));
    let variants = variants.filter(|line| line.starts_with(char::is_uppercase));
    let names: Vec<&str> = variants.map(|line| line.split([' ', '(', ',']).next().unwrap()).collect();
    assert_eq!(names[0], "Announce");
    let page = super::read("protocol/spec/wire-format.md");
    for (tag, name) in names.iter().enumerate() {
        let tag = tag.checked_sub(40).map_or(tag.to_string(), |remainder| format!("40, {remainder}"));
        assert!(
            page.contains(&format!("\n| {tag} | `{name}")),
            "protocol/spec/wire-format.md lacks message {tag}, {name}"
        );
    }
}
