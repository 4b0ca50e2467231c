//! LoRA fine-tuning on chat data with two processes.

use std::path::Path;

use driftless_compute::{GptShape, Shape, huggingface, rng};
use driftless_tests::peers::program::{Running, run, text};
use serde_json::{Value, json};

const SHAPE: GptShape = GptShape { layers: 2, heads: 2, width: 32, context: 64, vocabulary: 64 };

/// Writes a model with a word-level tokenizer and a chat template.
pub fn write_model(folder: &Path) {
    let mut parameters = rng::initialise(SHAPE, 3);
    // Scale the weights up to the size of trained ones, since a frozen small head cannot give confident
    // predictions.
    for matrix in SHAPE.tensors().iter().filter(|tensor| tensor.shape.len() == 2) {
        parameters[matrix.range()].iter_mut().for_each(|value| *value *= 10.0);
    }
    huggingface::export(folder, &Shape::Gpt(SHAPE), &parameters, &Default::default()).unwrap();
    let words = (0..60).map(|id| format!("w{id}")).chain(["user", "assistant", "<|end|>"].map(str::to_owned));
    let words: serde_json::Map<_, _> = words.zip((0..).map(Value::from)).collect();
    let end = json!({ "id": 62, "content": "<|end|>", "single_word": false, "lstrip": false, "rstrip": false,
        "normalized": false, "special": true });
    let tokenizer = json!({
        "version": "1.0", "truncation": null, "padding": null, "added_tokens": [end], "normalizer": null,
        "pre_tokenizer": { "type": "Whitespace" }, "post_processor": null, "decoder": null,
        "model": { "type": "WordLevel", "vocab": words, "unk_token": "w0" },
    });
    let template = "{% for one in messages %}{{ one.role }} {{ one.content }}<|end|>\n{% endfor %}";
    let files = [
        ("tokenizer.json", tokenizer),
        ("tokenizer_config.json", json!({ "eos_token": "<|end|>", "chat_template": template })),
    ];
    files.iter().for_each(|(name, file)| std::fs::write(folder.join(name), file.to_string()).unwrap());
}

/// Conversations whose answer is one of two, regardless of the question.
pub fn chats(count: usize) -> String {
    let chat = |at: usize| {
        let (asked, answer) = (at * at % 50, ["w51 w52 w53", "w54 w55"][at % 2]);
        json!({ "messages": [
            { "role": "user", "content": format!("w{asked} w{} w{}", at % 50, at * 7 % 50) },
            { "role": "assistant", "content": answer },
        ] })
    };
    (0..count).map(|at| format!("{}\n", chat(at))).collect()
}

#[test]
fn adapters_learn_what_is_answered_and_leave_in_either_form() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| text(&folder.path().join(name)).to_owned();
    std::fs::create_dir(at("hf")).unwrap();
    write_model(at("hf").as_ref());
    std::fs::write(at("chats.jsonl"), chats(600)).unwrap();
    let (from, data, dir) = (at("hf"), at("chats.jsonl"), at("founder"));
    let new = [
        "new",
        "tune",
        "--from",
        &from,
        "--data",
        &data,
        "--dir",
        &dir,
        "--lora",
        "4",
        "--context",
        "32",
        "--seed=1",
    ];
    let numbers =
        ["--tokens", "40000", "--batch", "2", "--learning-rate", "2e-2", "--threads", "1", "--peers", "2"];
    let mut creator =
        Running::start([&new[..], &numbers, &["--min-members=2", "--listen=127.0.0.1:0"]].concat());
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    let mut member = Running::start(["join", &invitation, "--dir", &at("member"), "--listen", "127.0.0.1:0"]);
    for peer in [&mut creator, &mut member] {
        peer.until("the last block", |line| {
            line["event"] == "block" && line["tokens"].as_u64() >= Some(40_000)
        });
    }
    assert!(creator.events("block").any(|block| block["counted"] == 2));
    [&creator, &member].iter().for_each(|peer| peer.signal(2));
    assert_eq!((creator.wait(), member.wait()), (Some(0), Some(0)));

    // The two answers are equally likely and determined by their first word, so the best loss is ln 2 on two
    // of seven tokens.
    let dir = at("member");
    let said = run(["eval", "--json", "--data", &data, "--dir", &dir]).object();
    let [before, after] = ["loss_before", "loss"].map(|name| said[name].as_f64().unwrap());
    assert!(before > 3.5 && after < 0.5, "{before} {after}");

    run(["export", "--out", &at("merged"), "--dir", &dir]).done();
    let (model, merged) =
        [&from, &at("merged")].map(|folder| huggingface::import(folder.as_ref()).unwrap()).into();
    let family = |model: &huggingface::Imported| model.shape.language().map(|language| language.family);
    assert!(family(&merged) == family(&model) && merged.parameters != model.parameters);
    run(["export", "--adapters", "ours/model", "--out", &at("adapters"), "--dir", &dir]).done();
    let config = std::fs::read_to_string(at("adapters/adapter_config.json")).unwrap();
    let config: Value = serde_json::from_str(&config).unwrap();
    assert_eq!((&config["r"], &config["base_model_name_or_path"]), (&4.into(), &"ours/model".into()));
    let bytes = |name: &str| std::fs::metadata(at(name)).unwrap().len();
    assert!(bytes("adapters/adapter_model.safetensors") < bytes("merged/model.safetensors") / 2);

    // Another session continues with the adapters and the same base model.
    let next = ["new", "next", "--from", "tune", "--dir", &dir, "--stop-at", "900000", "--print-manifest"];
    let next = run(next).done();
    assert!(next.contains("rank = 4") && next.contains("[origin.model.base]"), "{next}");
    run(["new", "next", "--from", "tune", "--lora", "--dir", &dir])
        .refused(2, &["--lora cannot be used here"]);
}

#[test]
fn shared_fine_tuning_has_the_planned_method_with_any_learning_rate() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| text(&folder.path().join(name)).to_owned();
    std::fs::create_dir(at("hf")).unwrap();
    write_model(at("hf").as_ref());
    std::fs::write(at("chats.jsonl"), chats(100)).unwrap();
    let (from, data, dir) = (at("hf"), at("chats.jsonl"), at("dir"));
    let new = ["new", "tune", "--from", &from, "--data", &data, "--dir", &dir, "--print-manifest"];
    for (flags, rate, is_planned) in [
        (&["--lora=4"][..], "0.0002", true),
        (&["--lora=4", "--learning-rate=1e-3"], "0.001", true),
        (&["--lora=4", "--private"], "0.0002", false),
        (&[], "0.00005", true),
    ] {
        let manifest = run([&new[..], flags].concat()).done();
        let has = ["[method.tern-loco]", "[extensions.outer_gain]"].map(|table| manifest.contains(table));
        assert_eq!(has, [is_planned; 2], "{flags:?}");
        assert!(manifest.contains(&format!("optimizer = \"adamw\"\nlearning_rate = {rate}\n")), "{manifest}");
        assert!(!manifest.contains("rate_scaling"), "{flags:?}");
    }
}

#[test]
fn chats_need_a_model_that_says_how_it_reads_them() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| text(&folder.path().join(name)).to_owned();
    std::fs::create_dir(at("hf")).unwrap();
    write_model(at("hf").as_ref());
    std::fs::write(at("hf/tokenizer_config.json"), "{}").unwrap();
    std::fs::write(at("chats.jsonl"), chats(100)).unwrap();
    let new = |from: &str| {
        run([
            "new",
            "tune",
            "--from",
            &at(from),
            "--data",
            &at("chats.jsonl"),
            "--dir",
            &at("dir"),
            "--print-manifest",
        ])
    };
    new("hf").refused(1, &["chats.jsonl", "line 1", "no chat_template"]);
    std::fs::write(at("hf/tokenizer_config.json"), r#"{ "chat_template": "{% for" }"#).unwrap();
    new("hf").refused(1, &["chat template cannot be read"]);
    run(["new", "tune", "--lora", "--data", &at("chats.jsonl"), "--dir", &at("dir")]).refused(2, &["--from"]);
}

#[test]
fn a_quantized_base_is_smaller_needs_new_rules_and_keeps_its_loss() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| text(&folder.path().join(name)).to_owned();
    std::fs::create_dir(at("hf")).unwrap();
    write_model(at("hf").as_ref());
    std::fs::write(at("text.txt"), "w1 w2 w3 w5 w8 w13 w21 ".repeat(500)).unwrap();
    let (from, data) = (at("hf"), at("text.txt"));
    let created = |name: &str, bits: &[&str]| {
        let dir = at(name);
        let new =
            [&["new", "tune", "--from", &from, "--data", &data, "--dir", &dir, "--lora", "--seed=1"], bits]
                .concat();
        let manifest = run([&new[..], &["--print-manifest"]].concat()).done();
        let base = manifest.split_once("[origin.model.base]").unwrap().1;
        let length: usize =
            base.lines().find_map(|line| line.strip_prefix("length = ")).unwrap().parse().unwrap();
        run([&new[..], &["--stop-at", "1", "--listen", "127.0.0.1:0"]].concat()).done();
        let loss =
            run(["eval", "--json", "--data", &data, "--dir", &dir]).object()["loss_before"].as_f64().unwrap();
        (length, loss)
    };
    let (whole, loss) = created("whole", &[]);
    // The blocks have 24,576 values in matrices, which take 4 bytes each before, and a scale for every 64 after.
    for (bits, bytes, near) in [("8", 24_576 + 1536, 0.02), ("4", 12_288 + 1536, 0.5)] {
        let (length, quantized) = created(bits, &["--base-bits", bits]);
        assert!(length.abs_diff(whole - 4 * 24_576 + bytes) < 1000, "{length} of {whole}");
        assert!(quantized != loss && (quantized - loss).abs() < near, "{quantized} against {loss}");
    }
    run(["new", "tune", "--from", &from, "--base-bits", "4"]).refused(2, &["--lora"]);
}

#[test]
fn plan_and_bench_take_a_pretrained_model() {
    let folder = tempfile::tempdir().unwrap();
    let from = text(folder.path());
    write_model(folder.path());
    let measured =
        run(["bench", "--json", "--from", from, "--lora", "--context", "8", "--seconds", "0.01"]).object();
    assert!(measured["model"] == from && measured["tokens_per_second"].as_f64().unwrap() > 0.0);

    // Qwen2.5-1.5B has 3.1 GB of weights in 16 bits, and PEFT counts 18,464,768 parameters in its adapters.
    let config = json!({ "model_type": "qwen2", "num_hidden_layers": 28, "hidden_size": 1536, "intermediate_size": 8960,
        "num_attention_heads": 12, "num_key_value_heads": 2, "vocab_size": 151_936, "max_position_embeddings": 32_768,
        "tie_word_embeddings": true });
    std::fs::write(folder.path().join("config.json"), config.to_string()).unwrap();
    assert!(
        run(["plan", "--from", from, "--lora", "--memory", "8GB"]).done().contains("18464768 parameters")
    );
    let plan = run(["plan", "--json", "--from", from, "--lora"]).done();
    let plan: Value = serde_json::from_str(plan.lines().next().unwrap()).unwrap();
    assert!(plan["roles"]["voter"]["disk"]["snapshots"].as_u64().unwrap() > 3_080_000_000, "{plan}");
    assert!(misfit(&["plan", "--from", from, "--memory", "8GB"]).contains("With --lora it fits"));
    assert!(
        misfit(&["plan", "--from", from, "--lora", "--memory", "3.3GB"])
            .contains("With --base-bits 4 it fits")
    );
}

/// Qwen3-0.6B has 2.4 GB in float32, which take 16 minutes at 20 Mbit/s. One machine trains 5M tokens in half of that.
#[test]
fn plan_says_when_one_machine_or_lora_is_the_better_choice() {
    let folder = tempfile::tempdir().unwrap();
    let config = json!({ "model_type": "qwen3", "num_hidden_layers": 28, "hidden_size": 1024, "intermediate_size": 3072, "head_dim": 128,
        "num_attention_heads": 16, "num_key_value_heads": 8, "vocab_size": 151_936, "max_position_embeddings": 2048,
        "tie_word_embeddings": true });
    std::fs::write(folder.path().join("config.json"), config.to_string()).unwrap();
    let plan = ["plan", "--from", text(folder.path()), "--peers=4", "--tokens-per-second=10000"];
    for (flags, expected) in [
        (&["--tokens=5M"][..], [true, false]),
        (&["--tokens=100M"], [false, true]),
        (&["--tokens=100M", "--lora"], [false, false]),
    ] {
        let said = run([&plan[..], flags].concat()).done();
        assert!(said.contains("times as soon as one tuned machine"), "{said}");
        assert_eq!(
            ["One machine is the better", "with --lora"].map(|advice| said.contains(advice)),
            expected,
            "{said}"
        );
    }
}

#[test]
fn options_of_a_pretrained_model_are_refused_with_a_built_in_one() {
    for option in ["--lora=8", "--context=8", "--base-bits=4"] {
        run(["plan", "--model", "gpt:tiny", option]).refused(2, &["required arguments", "--from"]);
    }
}

/// The error of a plan that does not fit.
fn misfit(plan: &[&str]) -> String {
    let outcome = run(plan);
    assert_eq!(outcome.code, Some(1), "{outcome:?}");
    assert!(!outcome.stdout.contains("times as soon"), "{outcome:?}");
    outcome.stderr
}

#[test]
fn the_planner_does_not_recommend_forward_passes_for_pretraining() {
    let plan = ["plan", "--model", "gpt:small", "--memory", "540MB"];
    run([&plan[..], &["--method", "spsa"]].concat()).done();
    assert!(misfit(&plan).contains("does not fit"));
}
