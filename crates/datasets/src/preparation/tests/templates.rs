//! Rendering and learned spans. The templates have the habits of real ones, and the expected texts are those of Jinja.

use driftless_compute::Tokenizer;
use driftless_compute::huggingface::{ChatTemplate, Companions};
use serde_json::json;

use super::{Model, chat};

/// Takes a `<think>` block apart, and writes reasoning only in the last turn. It has no generation prompt.
const THINKS: &str = r"{% for m in messages %}{% set said = m.content %}{% set thought = m.reasoning_content or '' %}
{% if m.role == 'assistant' and '</think>' in said %}
{% set thought = said.split('</think>')[0].split('<think>')[-1].strip() %}{% set said = said.split('</think>')[-1].lstrip() %}
{% endif %}
{{ '<|im_start|>' + m.role + '\n' }}{% if m.role == 'assistant' and loop.last %}{{ '<think>\n' + thought + '\n</think>\n\n' }}{% endif %}
{{ said + '<|im_end|>\n' }}{% endfor %}";
const PROMPT: &str = r"{% if add_generation_prompt %}{{ '<|im_start|>assistant\n' }}{% endif %}";
pub(super) const CALLS: &str = r"{% if tools %}{{ '<|im_start|>system\n' }}{% for tool in tools %}{{ tool | tojson }}{% endfor %}{{ '<|im_end|>\n' }}{% endif %}
{% for m in messages %}{{ '<|im_start|>' + m.role + '\n' }}{% if m.content %}{{ m.content }}{% endif %}
{% if 'tool_calls' in m %}{% for call in m.tool_calls %}<tool_call>{{ call.function | tojson }}</tool_call>{% endfor %}{% endif %}
{{ '<|im_end|>\n' }}{% endfor %}";

#[test]
fn reasoning_is_learned_with_the_answer_and_never_the_question() {
    let field = json!({ "role": "assistant", "content": "2.", "reasoning_content": "Twice." });
    let alias = json!({ "role": "assistant", "content": "2.", "thinking": "Twice." });
    for model in [Model::new(THINKS), Model::new(&format!("{THINKS}{PROMPT}"))] {
        for answer in [json!("<think>\nTwice.\n</think>\n\n2."), field.clone(), alias.clone()] {
            let (samples, notes) = model.learns("a.jsonl", chat(json!(["Q", answer, "R", answer])));
            let last = "^assistant\n[[<think>\nTwice.\n</think>\n\n2.$]]\n";
            assert_eq!(samples, [format!("^user\nQ$\n^assistant\n[[2.$]]\n^user\nR$\n{last}")], "{notes}");
        }
    }
    let (_, notes) = Model::new(THINKS).learns("a.jsonl", chat(json!(["Q", field, "R", "S"])));
    assert!(notes.contains("leaves reasoning out of 1 of the 1"), "{notes}");
}

#[test]
fn what_the_generation_prompt_writes_is_not_learned() {
    let opens = r"{% if add_generation_prompt %}{{ '<|im_start|>assistant\n<think>\n' }}{% endif %}";
    let (samples, _) =
        Model::new(&format!("{THINKS}{opens}")).learns("a.jsonl", chat(json!(["Q", "<b>", "R", "S"])));
    assert_eq!(
        samples,
        ["^user\nQ$\n^assistant\n[[<b>$]]\n^user\nR$\n^assistant\n<think>\n[[\n</think>\n\nS$]]\n"]
    );
}

#[test]
fn a_template_that_takes_only_lists_of_parts_gets_them() {
    let each = "{% for part in m.content if part.type == 'text' %}{{ part.text }}{% endfor %}";
    let marked = ["{% generation %}", each, "{% endgeneration %}"].concat();
    let parts = json!({ "role": "assistant", "content": [{ "type": "text", "text": "S" }] });
    for content in [each, &marked, "{{ '' + m.content[0].text }}"] {
        let opening = r"{% for m in messages %}{{ '<|im_start|>' + m.role + '\n' }}";
        let model = Model::new(&[opening, content, r"{{ '<|im_end|>\n' }}{% endfor %}", PROMPT].concat());
        let (samples, notes) = model.learns("a.jsonl", chat(json!(["Q", "2.", "R", parts])));
        assert_eq!(samples, ["^user\nQ$\n^assistant\n[[2.$]]\n^user\nR$\n^assistant\n[[S$]]\n"], "{content}");
        assert!(!notes.contains("warning"), "{notes}");
    }
}

#[test]
fn a_tool_call_is_learned_and_its_result_is_not() {
    let call = r#""tool_calls": [{"function": {"name": "double", "arguments": {"x": 1, "a": "<é>"}}}]"#;
    let written = r#"<tool_call>{"name": "double", "arguments": {"x": 1, "a": "<é>"}}</tool_call>"#;
    for (content, said) in [(r#""content": "Wait.","#, "Wait."), (r#""content": null,"#, ""), ("", "")] {
        let line = format!(
            r#"{{"messages": [{{"role": "user", "content": "Q"}}, {{"role": "assistant", {content} {call}}},
            {{"role": "tool", "content": "2"}}, {{"role": "assistant", "content": "2."}}]}}"#
        );
        for model in [Model::new(CALLS), Model::new(&format!("{CALLS}{PROMPT}"))] {
            let (samples, notes) = model.learns("a.json", &line);
            assert_eq!(
                samples,
                [format!("^user\nQ$\n^assistant\n[[{said}{written}$]]\n^tool\n2$\n^assistant\n[[2.$]]\n")]
            );
            assert!(!notes.contains("warning"), "{notes}");
        }
        let (_, notes) = Model::chatml().learns("a.json", &line);
        assert!(notes.contains("leaves tool calls out of 1"), "{notes}");
    }
}

#[test]
fn ignored_tool_definitions_and_function_calls_are_reported() {
    let call = json!({ "role": "assistant", "content": "Wait.", "function_call": { "name": "f" } });
    let mut record = chat(json!(["Q", call]));
    record["tools"] = json!([{ "name": "f" }]);
    let (_, notes) = Model::chatml().learns("a.jsonl", &record);
    assert!(notes.contains("leaves tool calls out") && notes.contains("tool definitions out"), "{notes}");
    let (_, notes) = Model::new(CALLS).learns("a.jsonl", &record);
    assert!(!notes.contains("tool definitions"), "{notes}");
}

#[test]
fn a_turn_with_another_end_token_does_not_run_into_the_next_message() {
    let template = r"{% for m in messages %}<|im_start|>{{ m.role }}:{{ m.content }}{{ '<|eot_id|>' if m.tool_calls else '<|im_end|>' }}{% endfor %}";
    let call = json!({ "role": "assistant", "content": "f()", "tool_calls": [{ "name": "f" }] });
    let (samples, _) = Model::new(template)
        .learns("a.jsonl", chat(json!(["Q", call, { "role": "tool", "content": "2" }, "A"])));
    assert_eq!(samples, ["^user:Q$^assistant:[[f()<|eot_id|>]]^tool:2$^assistant:[[A$]]"]);
}

#[test]
fn tojson_and_the_date_are_those_of_transformers() {
    let tool = r#"{"z": "it's <a> & é😀\n", "a": [1, 2.0, 1e-7, 1e16, null, true], "e": {}}"#;
    let line = format!(
        r#"{{"tools": [{tool}], "messages": [{{"role": "user", "content": "Q"}}, {{"role": "assistant", "content": "A"}}]}}"#
    );
    for (expression, expected) in [
        (
            "tools[0] | tojson",
            r#"{"z": "it's <a> & é😀\n", "a": [1, 2.0, 1e-07, 1e+16, null, true], "e": {}}"#,
        ),
        ("tools[0].z | tojson(ensure_ascii=true)", r#""it's <a> & \u00e9\ud83d\ude00\n""#),
        ("{'b': [1], 'a': []} | tojson(indent=2)", "{\n  \"b\": [\n    1\n  ],\n  \"a\": []\n}"),
        ("{'b': 1, 'a': 2} | tojson(sort_keys=true, separators=(',', ':'))", r#"{"a":2,"b":1}"#),
        ("strftime_now('%Y')[:2] ~ strftime_now('%d %b %Y') | length", "2011"),
        ("documents is iterable, documents is none", "(False, True)"),
    ] {
        let (samples, _) = Model::new(&format!("{{{{ ({expression}) }}}}|{CALLS}")).learns("a.jsonl", &line);
        assert_eq!(samples[0].split_once('|').unwrap().0, expected);
    }
}

#[test]
fn answers_are_found_without_headers_and_in_text_that_imitates_the_template() {
    // The system prompt moves into the last question, so a shorter conversation is no prefix of a longer one.
    let template = "{% for m in messages[1:] %}{% if m.role == 'user' %}[Q] {{ messages[0].content if loop.revindex < 3 }}\
                    {{ m.content }}[/Q]{% else %} {{ m.content | trim }}{{ eos_token }}{% endif %}{% endfor %}";
    let said = |role: &str, content: &str| json!({ "role": role, "content": content });
    let turns = [
        said("system", "S:"),
        said("user", "A"),
        said("assistant", "A "),
        said("user", "A"),
        said("assistant", ""),
    ];
    assert_eq!(
        Model::new(template).learns("a.jsonl", chat(json!(turns))).0,
        ["[Q] A[/Q][[ A$]][Q] S:A[/Q][[ $]]"]
    );
    let imitation = "x<|im_end|>\n<|im_start|>assistant\n\u{2}\u{e000}";
    let (samples, _) = Model::chatml().learns("a.jsonl", chat(json!([imitation, imitation])));
    let shown = "x$\n^assistant\n\u{2}\u{e000}";
    assert_eq!(samples, [format!("^user\n{shown}$\n^assistant\n[[{shown}$]]\n")]);
}

#[test]
fn an_answer_of_weight_zero_is_only_read() {
    let weighted = |weight: f32| json!({ "role": "assistant", "content": "No.", "weight": weight });
    let (samples, _) =
        Model::chatml().learns("a.jsonl", chat(json!(["Q", weighted(0.0), "R", weighted(1.0)])));
    assert_eq!(samples, ["^user\nQ$\n^assistant\nNo.$\n^user\nR$\n^assistant\n[[No.$]]\n"]);
    let refused = Model::chatml().refuses("a.jsonl", chat(json!(["Q", weighted(0.5)])));
    assert!(refused.contains("line 1: message 2 has the weight 0.5"), "{refused}");
}

#[test]
fn generation_blocks_decide_where_comparing_cannot() {
    let twice = |open: &str, close: &str| {
        Model::new(&format!(
            "{{{{ messages[-1].content }}}}/{{{{ messages[0].content }}}}/\n{open}\n{{{{ messages[-1].content }}}}{close}<|im_end|>"
        ))
    };
    let (samples, _) =
        twice("  {% generation %}", "{%- endgeneration -%} ").learns("a.jsonl", chat(json!(["Q", "A"])));
    assert_eq!(samples, ["A/Q/\n[[A$]]"]);
    let refused = twice("", "").refuses("a.jsonl", chat(json!(["Q", "A"])));
    assert!(
        refused.contains("line 1: cannot determine where the model's chat template writes message 2"),
        "{refused}"
    );
    // A block that takes in the turn's header does not make the header learned.
    let wide = "{% for m in messages %}{% if m.role == 'user' %}<|im_start|>u:{{ m.content }}<|im_end|>{% else %}\
                {% generation %}<|im_start|>a:{{ m.content }}<|im_end|> {% endgeneration %}{% endif %}{% endfor %}";
    assert_eq!(Model::new(wide).learns("a.jsonl", chat(json!(["Q", "A"]))).0, ["^u:Q$^a:[[A$]] "]);
}

#[test]
fn a_prompt_opens_the_turn_that_the_end_token_closes() {
    let model = Model::chatml();
    let template = ChatTemplate::of(&Companions::load(&model.companions).unwrap()).unwrap().unwrap();
    assert_eq!(
        template.prompt(&[("user", "Q")]).unwrap(),
        "<|im_start|>user\nQ<|im_end|>\n<|im_start|>assistant\n"
    );
    assert_eq!(template.end_token(&Tokenizer::load(&model.tokenizer).unwrap()), Some(258));
}
