//! The formats of records, the types of files, and dataset folders.

use crate::datasets::{Contents, Source};
use serde_json::json;

use super::templates::CALLS;
use super::{Dataset, Model, Reads, chat, fixture};

const ANSWERED: &str = "^user\nQ$\n^assistant\n[[A$]]\n";

#[test]
fn instructions_and_conversations_become_turns() {
    let model = Model::chatml();
    let with_input = "^user\nQ\n\nI$\n^assistant\n[[A$]]\n";
    let with_system = format!("^system\nS$\n{ANSWERED}");
    let shared = json!([{ "from": "human", "value": "Q" }, { "from": "gpt", "value": "A" }]);
    let [earlier, last] =
        [json!(["P", "O", "Q"]), json!([{ "role": "assistant", "content": "A" }])].map(chat);
    for (record, expected, format) in [
        (json!({ "instruction": "Q", "input": "", "output": "A" }), ANSWERED, "Alpaca (1)"),
        (
            json!({ "instruction": "Q", "input": "I", "output": "A", "text": "### Q" }),
            with_input,
            "not read: text",
        ),
        (json!({ "instruction": "Q", "context": "I", "response": "A" }), with_input, "Dolly (1)"),
        (json!({ "system": "S", "conversations": shared }), with_system.as_str(), "ShareGPT (1)"),
        (json!({ "text": "topic", "messages": shared }), ANSWERED, "not read: text"),
        (
            json!({ "prompt": "1 plus 1 is", "completion": " 2." }),
            "1 plus 1 is[[ 2.$]]",
            "prompt and completion",
        ),
        (
            json!({ "prompt": earlier["messages"], "completion": last["messages"] }),
            "^user\nP$\n^assistant\nO$\n^user\nQ$\n^assistant\n[[A$]]\n",
            "prompt and completion",
        ),
    ] {
        let (samples, notes) = model.learns("a.json", format!("{:#}", json!([record])));
        assert_eq!(samples, [expected], "{record}");
        assert!(notes.contains(format), "{notes}");
    }
}

#[test]
fn no_syntax_is_learned() {
    let model = Model::chatml();
    let text = "She said, \"é\".\nBye.";
    for (name, content) in [
        ("a.csv", "id,text\r\n1,\"She said, \"\"é\"\".\nBye.\"\r\n".to_owned()),
        ("a.csv", "text\n\"She said, \"\"é\"\".\nBye.\"\n".to_owned()),
        ("a.tsv", "text\tid\n\"She said, \"\"é\"\".\nBye.\"\t1\n".to_owned()),
        ("a.json", format!("{:#}", json!({ "version": 1, "data": [{ "text": text }] }))),
        ("a.txt", format!("{:#}", json!({ "data": [{ "text": text }] }))),
        ("a.json", json!([text]).to_string()),
    ] {
        assert_eq!(model.learns(name, &content).0, [format!("[[{text}$]]")], "{content}");
    }
    for (name, content, reason) in [
        ("a.json", "{\"text\": \"a\"", "object 1: not a JSON object"),
        ("a.json", "[{\"text\": \"a\"}] x", "object 2: not a JSON object"),
        (
            "a.json",
            "{\"data\": [{\"text\": \"a\"}, {\"id\": 1}]}",
            "item 2 of \"data\": it has no column \"text\"",
        ),
        ("a.json", "[{\"role\": \"user\", \"content\": \"a\"}]", "a single message"),
        ("a.csv", "id,text\n1,a\n2,b,c\n", "line 3: the row has 3 cells"),
        ("a.csv", "id,text\n1,\"a\n2,b\n", "line 2: a quote is never closed"),
        ("a.csv", "instruction,output,history\nQ,A,\"[('P', 'O')]\"\n", "line 2: history is not a list"),
        ("a.csv", "messages\n\"[{'role': 'user'}]\"\n", "line 2: messages looks like a list"),
    ] {
        let refused = model.refuses(name, content);
        assert!(refused.contains(reason), "{refused}");
    }
}

#[test]
fn every_line_is_read_or_named_or_counted() {
    let model = Model::chatml();
    let lines = format!("{{\"text\": \"a\"}}\n{}\n{{\"text\": \" \"}}\n", chat(json!(["Q", "A"])));
    let (samples, notes) = model.learns("a.jsonl", &lines);
    assert_eq!(samples, ["[[a$]]", ANSWERED]);
    assert!(
        notes.contains("messages (1), text in \"text\" (1)") && notes.contains("are skipped (1)"),
        "{notes}"
    );
    let refused = model.refuses("a.jsonl", lines + "{\"txet\": \"b\"}");
    assert!(refused.contains("a.jsonl: line 4: it has no column \"text\"; it has txet"), "{refused}");
}

#[test]
fn blank_rows_and_the_case_of_headers_change_nothing() {
    let model = Model::chatml();
    for (name, content) in [
        ("a.csv", "instruction,input,output\nQ,I,A\n,,\n , ,\"\"\n"),
        ("a.csv", "INSTRUCTION,Input,OUTPUT\n   \nQ,I,A\n\t\n,,,,\n"),
        ("a.csv", "  \n;;\ninstruction;input;output\nQ;I;A"),
        ("a.csv", "INSTRUCTION,INPUT,OUTPUT,LABEL\nQ,I,A,TRUE\nQ,I,BAD,FALSE\n"),
        (
            "a.json",
            r#"[{"Instruction": "Q", "Input": "I", "Output": "A"}, {"Instruction": null, "Output": " "}]"#,
        ),
    ] {
        assert_eq!(model.learns(name, content).0, ["^user\nQ\n\nI$\n^assistant\n[[A$]]\n"], "{content}");
    }
    let path = model.write("a.csv", "Prompt,ANSWER\nQ,A\n,\n");
    assert_eq!(model.read(&path, &["Prompt", "answer"], 64).unwrap().0, [ANSWERED]);
}

#[test]
fn a_column_that_only_resembles_a_known_one_is_not_read() {
    let model = Model::chatml();
    for (name, content, expected) in [
        ("a.csv", "text,Role\nT,nurse\n", "[[T$]]"),
        ("a.csv", "Text,role\nT,nurse\n", "[[T$]]"),
        ("a.csv", "text,Role\nT,user\n", "[[T$]]"),
        ("a.csv", "text,Chosen,Rejected\nT,yes,no\n", "[[T$]]"),
        ("a.csv", "instruction,output,Weight\nQ,A,70\n", ANSWERED),
        ("a.csv", "instruction,output,Tools\nQ,A,hammer\n", ANSWERED),
        ("a.json", r#"{"data": [{"instruction": "Q", "output": "A", "Label": 0}]}"#, ANSWERED),
    ] {
        let (samples, notes) = model.learns(name, content);
        assert!(samples == [expected] && notes.contains("not read"), "{content}: {samples:?} {notes}");
    }
    // Only the second row shows that these columns are not those of an instruction.
    let late = "text,Instruction,Output,Image\nT,Q,A,\nU,Q,A,u.png\n";
    assert_eq!(model.learns("a.csv", late).0, ["[[T$]]", "[[U$]]"]);
    assert_eq!(model.learns("a.csv", "instruction,output,Label\nQ,A,true\nQ,BAD,false\n").0, [ANSWERED]);
    assert!(model.refuses("a.csv", "Instruction,Output,Weight\nQ,A,0\n").contains("may change"));
}

#[test]
fn columns_can_be_named() {
    let model = Model::chatml();
    let path = model.write("a.csv", "q;a;text\nQ;A;T\n");
    assert_eq!(model.read(&path, &["q", "a"], 64).unwrap().0, [ANSWERED]);
    assert_eq!(model.read(&path, &["a"], 64).unwrap().0, ["[[A$]]"]);
    assert!(model.read(&path, &["b"], 64).unwrap_err().contains("no column \"b\"; it has q, a, text"));
    let path = model.write("a.jsonl", json!({ "chosen": chat(json!(["Q", "A"]))["messages"], "text": "T" }));
    assert_eq!(model.read(&path, &["chosen"], 64).unwrap().0, [ANSWERED]);
}

#[test]
fn parquet_and_arrow_are_read_like_json() {
    let model = Model::new(CALLS);
    for name in ["calls.parquet", "calls.arrow", "calls.feather"] {
        let expected = [
            "^user\nDouble 1.$\n^assistant\n[[<tool_call>{\"name\": \"double\", \"arguments\": {\"x\": 1}}</tool_call>$]]\n",
            "^user\nScale 1.$\n^assistant\n[[Yes.<tool_call>{\"name\": \"scale\", \"arguments\": {\"x\": 1, \"by\": 0.5}}</tool_call>$]]\n",
        ];
        assert_eq!(model.read(&fixture(name), &[], 2048).unwrap().0, expected, "{name}");
    }
    let (chats, _) = model.read(&fixture("chats.parquet"), &[], 2048).unwrap();
    assert_eq!(chats[0], "^user\nWhat is 1 plus 1?$\n^assistant\n[[It is 2.$]]\n");
    let (texts, _) = model.read(&fixture("texts.arrow"), &[], 2048).unwrap();
    assert_eq!(texts[0], "[[Training text number 1.$]]");
}

#[test]
fn arrow_columns_of_other_types_are_decoded_or_passed_over_and_damage_is_an_error() {
    let model = Model::new(CALLS);
    let (samples, notes) = model.read(&fixture("types.feather"), &[], 2048).unwrap();
    let tool = r#"{"on": true, "n": -3, "f": 0.5, "p": [1, 2]}"#;
    let second = format!("^system\n{tool}$\n^user\nA question of some length$\n^assistant\n[[é$]]\n");
    assert_eq!(samples, [ANSWERED, &second]);
    assert!(notes.contains("not read: kind, raw, when;"), "{notes}");

    let (bytes, path) = (std::fs::read(fixture("calls.arrow")).unwrap(), model.write("a.arrow", ""));
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        Source::open(&path, Default::default())
            .and_then(|source| source.read(&[], &mut Contents::default(), &mut |_| Ok(())))
    };
    for at in (4..bytes.len()).step_by(3) {
        assert!(read(&bytes[..at]).unwrap_err().to_string().contains("damaged"), "{at}");
        // A changed byte may go unnoticed, but must not cause a panic.
        let _ = read(&[&bytes[..at], &[0x7f], &bytes[at + 1..]].concat());
    }
}

#[test]
fn a_folder_gives_its_training_and_validation_splits() {
    let model = Model::chatml();
    model.write("set/README.md", "---\nlicense: mit\n---\n# Card\n");
    model.write("set/train/state.json", "{\"_split\": \"train\"}");
    for split in ["train", "validation", "test"] {
        model.write(&format!("set/data/{split}-00000-of-00001.jsonl"), json!({ "text": split }));
    }
    let (samples, notes) = model.read(&model.folder.path().join("set"), &[], 64).unwrap();
    assert_eq!(samples, ["[[train$]]", "[[validation$]]"]);
    let unread = notes.lines().find(|line| line.contains("not read")).unwrap();
    assert!(unread.contains("README.md") && unread.contains("test-00000"), "{notes}");
    for name in ["README.md", "test.txt", "the night train.txt"] {
        model.write(&format!("prose/{name}"), name);
    }
    assert_eq!(model.read(&model.folder.path().join("prose"), &[], 64).unwrap().0.len(), 3);
}

#[test]
fn a_dataset_card_decides_the_splits_and_several_configurations_are_refused() {
    let model = Model::chatml();
    for name in ["data/a-0", "data/b-0", "c", "unlisted"] {
        model.write(&format!("set/{name}.jsonl"), json!({ "text": name }));
    }
    let read = |configs: &str| {
        model.write("set/README.md", format!("---\nconfigs:\n{configs}license: mit\n---\n# Card\n"));
        model.read(&model.folder.path().join("set"), &[], 64)
    };
    let config = "- config_name: main\n  data_files:\n  - split: train\n    path: data/*\n  - path:\n    \
                  - \"data/b-[0-9].jsonl\"\n    split: test\n  - split: validation\n    path: c.jsonl\n";
    let (samples, notes) = read(config).unwrap();
    assert_eq!(samples, ["[[c$]]", "[[data/a-0$]]"]);
    assert!(notes.contains("c.jsonl (1)") && notes.contains("unlisted.jsonl"), "{notes}");
    assert_eq!(read("- config_name: main\n  data_files: c.jsonl\n").unwrap().0, ["[[c$]]"]);
    let in_flow_style = "- { config_name: main, data_files: [{ split: train, path: [c.jsonl] }] }\n";
    assert_eq!(read(in_flow_style).unwrap().0, ["[[c$]]"]);
    for (configs, reason) in [
        ("- config_name: [\n".to_owned(), "cannot read its `configs`"),
        (format!("{config}- config_name: other\n"), "several configurations (main, other)"),
        (config.replace("validation", "train_gen"), "trained on (train, train_gen)"),
        ("- config_name: main\n  data_files: gone.jsonl\n".to_owned(), "none of the data_files"),
    ] {
        let refused = read(&configs).unwrap_err();
        assert!(refused.contains(reason), "{refused}");
    }
}

#[test]
fn empty_answers_are_counted() {
    let records = [
        json!({ "prompt": "P", "completion": null }),
        json!({ "instruction": "Q", "output": "" }),
        chat(json!(["Q", "A"])),
    ];
    let (samples, notes) = Model::chatml().learns("a.json", json!(records));
    assert!(samples.len() == 3 && notes.contains("an empty answer are trained on (2)"), "{notes}");
}

#[test]
fn documents_get_bos_and_eos_and_stay_plain_text_if_that_changes_nothing() {
    let model = Model::chatml();
    let paths = [model.write("a.txt", "Text")];
    let needs_tokens = |reads, token_datasets| {
        let features =
            driftless_protocol::agreed::manifest::Features { token_datasets, ..Default::default() };
        Dataset::new(&paths, &[], reads).unwrap().under(features).needs_tokens().unwrap()
    };
    assert!(needs_tokens(model.reads(), true) && !needs_tokens(model.reads(), false));
    assert!(!needs_tokens(Reads { companions: None, ..model.reads() }, true));

    let mut tokenizer: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&model.tokenizer).unwrap()).unwrap();
    let processor = &mut tokenizer["post_processor"];
    processor["single"]
        .as_array_mut()
        .unwrap()
        .insert(0, json!({ "SpecialToken": { "id": "b", "type_id": 0 } }));
    processor["special_tokens"]["b"] = json!({ "id": "b", "ids": [257], "tokens": ["<|im_start|>"] });
    model.write("tokenizer.json", tokenizer);
    assert_eq!(model.read(&paths[0], &[], 64).unwrap().0, ["^[[Text$]]"]);
    // A template writes its own BOS, and a text that has its EOS gets no second one.
    let lines =
        format!("{}\n{}", chat(json!(["Q", "A"])), json!({ "prompt": "P", "completion": "C<|im_end|>" }));
    assert_eq!(model.learns("a.jsonl", lines).0, [ANSWERED, "^P[[C$]]"]);
}

#[test]
fn only_chosen_and_desirable_answers_are_learned() {
    let model = Model::chatml();
    let [question, good, bad] = [("user", "Q"), ("assistant", "A"), ("assistant", "BAD")]
        .map(|(role, content)| json!({ "role": role, "content": content }));
    let marked = |name: &str, value: bool| {
        chat(json!(["P", { "role": "assistant", "content": "O", name: value }, "Q", "A"]))
    };
    let after_context = "^user\nP$\n^assistant\nO$\n^user\nQ$\n^assistant\n[[A$]]\n";
    for (records, expected) in [
        (json!([{ "prompt": [question], "chosen": [good], "rejected": [bad] }]), ANSWERED),
        (json!([{ "prompt": "Q", "chosen": [question, good], "rejected": [question, bad] }]), ANSWERED),
        (json!([{ "conversations": [question], "chosen": good, "rejected": bad }]), ANSWERED),
        (json!([{ "instruction": "Q", "chosen": "A", "rejected": "BAD" }]), ANSWERED),
        (json!([{ "prompt": "Q", "chosen": " A", "rejected": " BAD" }]), "Q[[ A$]]"),
        (
            json!([{ "prompt": "Q", "completion": " BAD", "label": false }, { "prompt": "Q", "completion": " A", "label": true }]),
            "Q[[ A$]]",
        ),
        (
            json!([{ "messages": [question, bad], "kto_tag": "False" }, { "messages": [question, good], "kto_tag": true }]),
            ANSWERED,
        ),
        (json!([marked("training", false)]), after_context),
        (json!([marked("loss", false)]), after_context),
        (json!([marked("masked", true)]), after_context),
    ] {
        assert_eq!(model.learns("a.json", format!("{records:#}")).0, [expected], "{records}");
    }
    for (record, remedy) in [
        (json!({ "role": "prompter", "text": "Q", "parent_id": null }), "a single message"),
        (json!({ "chosen": "Human: Q", "rejected": "Human: R" }), "--column QUESTION,chosen"),
        (json!({ "prompt": "Q", "completion": "BAD", "label": 0 }), "write true and false"),
    ] {
        assert!(model.refuses("a.jsonl", &record).contains(remedy), "{record}");
    }
}

#[test]
fn arguments_that_are_a_string_of_json_are_not_encoded_twice() {
    let call = json!({ "function": { "arguments": "{\"day\": 0}", "name": "f" } });
    let record = chat(json!(["Q", { "role": "assistant", "content": "", "tool_calls": [call] }]));
    let (samples, _) = Model::new(CALLS).learns("a.jsonl", &record);
    assert!(
        samples[0].contains(r#"[[<tool_call>{"arguments": {"day": 0}, "name": "f"}</tool_call>$]]"#),
        "{samples:?}"
    );
    let record = chat(json!(["Q", record["messages"][1], "R", "A"]));
    let (samples, _) = Model::chatml().learns("a.jsonl", record);
    assert_eq!(
        samples,
        ["^user\nQ$\n^assistant\n$\n^user\nR$\n^assistant\n[[A$]]\n"],
        "an empty turn is not learned"
    );
}

#[test]
fn what_would_be_learned_wrongly_is_refused() {
    let model = Model::chatml();
    let detail = json!({ "role": "assistant", "content": "A", "train_detail": [{ "begin_offset": 0, "train": false }] });
    for (record, reason) in [
        (json!({ "instruction": "<image>Q", "output": "A", "images": ["a.png"] }), "\"images\" may change"),
        (json!({ "instruction": "Q", "output": "BAD", "corrected": "A" }), "\"corrected\" may change"),
        (json!({ "instruction": "Q", "Input": "I", "input": "", "output": "A" }), "remove one"),
        (
            json!({ "segments": [{ "label": false, "text": "Q" }, { "label": true, "text": "A" }] }),
            "segments",
        ),
        (json!({ "prompt": "Q", "completions": ["A", "BAD"], "labels": [true, false] }), "--column"),
        (json!({ "role": "prompter", "text": "Q" }), "single message"),
        (chat(json!(["Q", detail])), "train_detail"),
    ] {
        let error = model.read(&model.write("a.jsonl", record), &[], 64).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
