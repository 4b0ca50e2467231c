//! The audit log has every field of what a site says about itself.

use std::fmt::Debug;

use driftless_protocol::Hash;
use driftless_protocol::agreed::block::{self, Announcement, HeldOut, Payload};
use driftless_protocol::agreed::membership::{Declaration, Noise};
use driftless_protocol::basics::identity::{Domain, Scope, Signed, Signer};
use driftless_protocol::basics::positions::Positions;
use driftless_protocol::session::credit::DisplayName;
use driftless_protocol::session::event::Record;
use driftless_protocol::session::message::{Message, Validation};
use serde_json::{Value, json};

use super::*;

fn signed<T: bincode::Encode + Clone>(content: &T) -> Signed<T> {
    let scope = Scope { session: Hash::default(), generation: 0 };
    Signed { by: CREATOR, ..Signer::from_seed([1; 32]).seal(Domain::HeldOut, scope, content.clone()) }
}

/// Asserts that the `entry` is read back as `expected`, which has a key for every field that the `statement` has.
fn assert_logged(statement: &impl Debug, entry: Option<Logged>, expected: &Value) {
    let (_data, folder) = ward(None);
    let site = Site::open(&folder, &charter(MethodName::FedCompass), CREATOR, &Recovered::default());
    site.unwrap().log(entry.unwrap()).unwrap();
    assert_eq!(&json!(logged(&folder)[1]), expected);
    for field in format!("{statement:?}").split(' ').filter_map(|word| word.strip_suffix(':')) {
        let key = match field {
            // These only hold other fields.
            "slot" | "payload" | "work" | "noise" => continue,
            // A site states its number of rows as a range from zero.
            "start" => continue,
            "height" => "model_height",
            "length" => "bytes",
            "convergence" => "best",
            same => same,
        };
        assert!(!expected[key].is_null(), "the audit log lacks `{field}` of {statement:?}");
    }
}

#[test]
fn every_field_of_both_kinds_of_metrics_is_logged() {
    let [accuracy, balanced_accuracy, auc] = [0.75, 0.625, 0.875].map(|share| Some(f32::to_bits(share)));
    let metrics =
        Validation { height: 3, rows: 80, loss: 0.5_f32.to_bits(), accuracy, balanced_accuracy, auc };
    let expected = json!({
        "event": "metrics", "model_height": 3, "rows": 80, "loss": 0.5, "accuracy": 0.75, "balanced_accuracy": 0.625, "auc": 0.875,
    });
    assert_logged(
        &metrics,
        Logged::from_message(&Message::Validation(metrics, Vec::new()), CREATOR),
        &expected,
    );

    let last = HeldOut { height: 3, loss: 0.5_f64.to_bits(), accuracy: Some(0.75_f64.to_bits()) };
    let expected = json!({
        "event": "metrics", "model_height": 3, "rows": null, "loss": 0.5, "accuracy": 0.75, "balanced_accuracy": null, "auc": null,
    });
    assert_logged(&last, Logged::from_message(&Message::HeldOut(signed(&last)), CREATOR), &expected);
}

#[test]
fn every_field_of_an_announcement_is_logged() {
    let (base, root) = (Hash([1; 32]), Hash([2; 32]));
    let work = block::Work { steps: 4, tokens: 5, samples: Positions::range(0, 6), speed: 7 };
    let announcement = Announcement {
        slot: Slot { stream: 1, ordinal: 2 },
        base,
        payload: Payload::Blob { root, length: 3 },
        work,
    };
    let expected = json!({
        "event": "announcement", "stream": 1, "ordinal": 2, "base": base, "root": root, "bytes": 3, "shares_for": [],
        "steps": 4, "tokens": 5, "samples": 6, "speed": 7,
    });
    assert_logged(
        &announcement,
        Logged::from_record(&Record::Signed(signed(&announcement)), CREATOR),
        &expected,
    );
}

#[test]
fn every_field_of_a_name_and_of_a_declaration_is_logged() {
    let name = DisplayName { serial: 2, text: "North".into() };
    let expected = json!({ "event": "name", "serial": 2, "text": "North" });
    assert_logged(&name, Logged::from_message(&Message::GetCredit(Some(signed(&name))), CREATOR), &expected);

    let noise = Some(Noise { per_record: true, epsilon: 8_f32.to_bits() });
    let declaration = Declaration {
        height: 3,
        noise,
        convergence: driftless_protocol::agreed::membership::Convergence::Best(2),
    };
    let expected = json!({ "event": "declaration", "model_height": 3, "epsilon": 8.0, "per_record": true, "converged": true, "best": 2 });
    assert_logged(
        &declaration,
        Logged::from_message(&Message::Declare(signed(&declaration)), CREATOR),
        &expected,
    );
}

#[test]
fn the_log_of_an_earlier_release_is_read() {
    let (_data, folder) = ward(None);
    let lines = br#"{"time":1,"height":2,"event":"metrics","loss":0.5,"accuracy":null}
{"time":1,"height":2,"event":"name","text":"North"}
"#;
    folder.put("audit.jsonl", lines).unwrap();
    let metrics = log::SentMetrics { loss: Some(0.5), ..Default::default() };
    assert_eq!(
        logged(&folder),
        [Logged::Metrics(metrics), Logged::Name { text: "North".into(), serial: None }]
    );
}
