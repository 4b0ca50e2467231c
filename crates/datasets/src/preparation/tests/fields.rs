//! Nothing in a conversation is ignored in silence, and no special token is doubled.

use serde_json::{Value, json};

use super::templates::CALLS;
use super::{Model, chat};

/// The bytes of a seed's hash, as random numbers.
pub(super) fn draws(seed: u8) -> impl FnMut(usize) -> usize {
    let mut reader = blake3::Hasher::new().update(&[seed]).finalize_xof();
    move |below| {
        let mut bytes = [0; 4];
        reader.fill(&mut bytes);
        u32::from_le_bytes(bytes) as usize % below
    }
}

#[test]
fn a_field_of_any_name_is_reported_unless_the_template_reads_it() {
    let model = Model::new(
        "{% for m in messages %}<|im_start|>{{ m.role }}{{ m.name if m.role == 'user' }}\n{{ m.content }}{{ '!' if m.loud }}<|im_end|>{% endfor %}",
    );
    for seed in 0..40 {
        let mut draw = draws(seed);
        let mut record = chat(json!(["Q", "A", "R", "B"]));
        let (at, random) = (draw(4), format!("f{}", draw(1000)));
        let name = [&random[..], "name", "loud", "messages"][draw(4)];
        record["messages"][at][name] =
            [json!("x"), json!(0), json!(true), json!(false), json!({ "a": 1 })][draw(5)].clone();
        record["messages"][draw(4)]["absent"] = [Value::Null, json!(""), json!([])][draw(3)].clone();
        let is_read = name == "loud" || (name == "name" && at % 2 == 0);
        let (_, notes) = model.learns("a.jsonl", &record);
        let reported =
            notes.lines().find_map(|line| line.split_once("chat template: ")).map(|(_, names)| names);
        assert_eq!(reported, (!is_read).then_some(name), "{record}");
    }
}

#[test]
fn weights_and_masks_are_obeyed_refused_or_reported() {
    let model = Model::chatml();
    for name in ["weight", "train", "loss", "loss_scale", "loss_weight", "loss_mask", "step_loss_mask"] {
        let with = |at: usize, value: Value| {
            let mut record = chat(json!(["Q", "A", "R", "B"]));
            record["messages"][at][name] = value;
            record
        };
        for value in [json!(0), json!(0.0), json!(false)] {
            let (samples, notes) = model.learns("a.jsonl", with(1, value));
            assert_eq!(samples, ["^user\nQ$\n^assistant\nA$\n^user\nR$\n^assistant\n[[B$]]\n"], "{name}");
            assert!(!notes.contains("these fields"), "{notes}");
        }
        assert!(model.refuses("a.jsonl", with(1, json!(0.5))).contains(&format!("the {name} 0.5")));
        assert!(model.learns("a.jsonl", with(0, json!(1))).1.contains(&format!("template: {name}")));
        let part = json!({ "role": "assistant", "content": [{ "type": "text", "value": "A", name: 0 }] });
        assert!(model.refuses("a.jsonl", chat(json!(["Q", part]))).contains("only whole answers"));
    }
}

#[test]
fn every_form_of_tools_and_calls_gives_the_same_sample() {
    let (function, call) = (json!({ "name": "f" }), json!({ "arguments": { "x": 1 }, "name": "f" }));
    let tool = json!({ "type": "function", "function": function });
    let answers = [
        json!({ "role": "assistant", "tool_calls": [{ "function": call }] }),
        json!({ "role": "assistant", "function_call": call }),
        json!({ "role": "assistant", "function_call": { "arguments": "{\"x\": 1}", "name": "f" } }),
        json!({ "role": "assistant", "content": [{ "type": "tool_call", "value": call.to_string() }] }),
    ];
    let model = Model::new(&CALLS.replace("tool | tojson", "tool.function | tojson"));
    for (name, tools) in [
        ("tools", json!([tool])),
        ("functions", json!([function])),
        ("functions", json!([function]).to_string().into()),
    ] {
        for answer in &answers {
            let question = json!({ "role": "user", "content": [{ "type": "text", "value": "Q" }] });
            let record = chat(json!([{ "role": "system", "content": "S", name: tools }, question, answer]));
            let (samples, notes) = model.learns("a.jsonl", &record);
            let learned = r#"[[<tool_call>{"arguments": {"x": 1}, "name": "f"}</tool_call>$]]"#;
            assert_eq!(
                samples,
                [format!("^system\n{{\"name\": \"f\"}}$\n^system\nS$\n^user\nQ$\n^assistant\n{learned}\n")]
            );
            assert!(!notes.contains("warning") && !notes.contains("note"), "{notes}");
            assert!(Model::chatml().learns("a.jsonl", &record).1.contains("leaves the tool definitions out"));
        }
    }
}

#[test]
fn text_that_is_dropped_empty_or_outside_the_template_is_reported() {
    let call =
        json!({ "role": "assistant", "content": "Wait.", "tool_calls": [{ "function": { "name": "f" } }] });
    let other_call = json!({ "role": "assistant", "content": null, "function_calls": "f()" });
    let drops_text = Model::new(&CALLS.replace("if m.content", "if not m.tool_calls"));
    let mut with_documents = chat(json!(["Q", "A"]));
    with_documents["documents"] = json!([{ "text": "D" }]);
    for (model, record, expected) in [
        (&drops_text, chat(json!(["Q", call])), "leaves text of a message out"),
        (
            &Model::new(&CALLS.replace("{{ m.content }}", "{{ m.content.split('|')[0] }}")),
            chat(json!(["Question|more", "A"])),
            "leaves text of",
        ),
        (&drops_text, chat(json!(["Q", other_call, "R", "B"])), "leaves tool calls out"),
        (&drops_text, with_documents, "template: documents"),
        (&drops_text, chat(json!([" ", "A"])), "an empty question are trained on (1)"),
        (&drops_text, chat(json!(["Q", "A<|im_end|>"])), "special token twice"),
        (&drops_text, json!({ "prompt": "Q", "completion": "A" }), "--column prompt,completion"),
    ] {
        let (samples, notes) = model.learns("a.jsonl", &record);
        assert!(
            notes.contains(expected) && !notes.contains("empty answer"),
            "{record}: {samples:?}: {notes}"
        );
    }
}

/// The expected text is built here, message by message.
#[test]
fn a_long_conversation_is_learned_like_a_short_one() {
    let moves_system = CALLS.replace("for m in messages", "for m in messages if m.role != 'system'").replace(
        "{% if m.content",
        "{{ messages[0].content if loop.revindex == 2 and messages[0].role == 'system' }}{% if m.content",
    );
    for seed in 0..12 {
        let (mut draw, is_moved) = (draws(seed), seed % 3 == 0);
        let mut messages = vec![json!({ "role": "system", "content": "S" })];
        let (mut expected, turns) =
            (if is_moved { String::new() } else { "^system\nS$\n".into() }, 10 + draw(60));
        for turn in 0..turns {
            let (question, answer) = (["Q", " Q", "A"][draw(3)], ["A", "Q", ""][draw(3)]);
            let system = if is_moved && turn + 1 == turns { "S" } else { "" };
            messages.push(json!({ "role": "user", "content": question }));
            expected += &format!("^user\n{system}{question}$\n");
            if system.is_empty() && turn + 1 < turns && draw(3) == 0 {
                messages
                    .push(json!({ "role": "assistant", "tool_calls": [{ "function": { "name": "f" } }] }));
                messages.push(json!({ "role": "tool", "content": "2" }));
                expected += "^assistant\n[[<tool_call>{\"name\": \"f\"}</tool_call>$]]\n^tool\n2$\n";
            }
            let weight = usize::from(turn == 0 || draw(5) > 0);
            messages.push(json!({ "role": "assistant", "content": answer, "weight": weight }));
            expected += &[format!("^assistant\n{answer}$\n"), format!("^assistant\n[[{answer}$]]\n")][weight];
        }
        let model = Model::new(if is_moved { &moves_system } else { CALLS });
        let (samples, notes) =
            model.read(&model.write("a.jsonl", json!({ "messages": messages })), &[], 1 << 16).unwrap();
        assert_eq!(samples, [expected], "seed {seed}");
        assert!(!notes.contains("leaves"), "{notes}");
    }
}
