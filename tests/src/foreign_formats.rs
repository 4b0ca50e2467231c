//! Fine-tuning with models and datasets saved by other programs (`tests/data`).

use std::path::{Path, PathBuf};

use serde_json::Value;

use driftless_tests::peers::program::{run, text};

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data").join(name)
}

/// Fine-tunes until the first exchange.
fn tune(model: &Path, texts: &Path, dir: &Path) {
    let argv = "new tune --period 2 --batch 1 --stop-at 1 --threads 1 --listen 127.0.0.1:0".split(' ');
    run(argv.chain(["--from", text(model), "--data", text(texts), "--dir", text(dir)])).done();
}

/// The losses are those of `transformers` 5.27 on the first 64 tokens of documents.txt.
#[test]
fn models_read_texts_as_transformers_does_and_leave_with_their_tokens() {
    for (model, texts, expected, end) in [
        ("gpt2_without_tokenizer_json", "documents.txt", 7.629_564, 0),
        ("llama3_rope", "plays.jsonl", 7.990_757, 2),
        ("llama3_rope", "plays.parquet", 7.990_757, 2),
        ("llama_export_loses_eos", "documents.txt", 8.033_846, 2),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let (dir, out, texts) =
            (folder.path().join("dir"), folder.path().join("out"), data("texts").join(texts));
        tune(&data("models").join(model), &texts, &dir);
        let said =
            run(["eval", "--json", "--windows", "1", "--data", text(&texts), "--dir", text(&dir)]).object();
        assert!((said["loss_before"].as_f64().unwrap() - expected).abs() < 1e-4, "{model}: {said}");
        run(["export", "--out", text(&out), "--dir", text(&dir)]).done();
        for name in ["config.json", "generation_config.json"] {
            let settings: Value = serde_json::from_slice(&std::fs::read(out.join(name)).unwrap()).unwrap();
            assert_eq!(settings["eos_token_id"], end, "{model}: {name}");
        }
    }
}

#[test]
fn chats_are_taken_once_the_model_has_a_template() {
    let folder = tempfile::tempdir().unwrap();
    let (model, dir, chats) = (folder.path(), folder.path().join("dir"), data("texts/chat.jsonl"));
    for file in std::fs::read_dir(data("models/llama_export_loses_eos")).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), model.join(file.file_name())).unwrap();
    }
    let new = [
        "new",
        "tune",
        "--print-manifest",
        "--from",
        text(model),
        "--data",
        text(&chats),
        "--dir",
        text(&dir),
    ];
    run(new).refused(1, &["chat.jsonl", "no chat_template"]);
    let template = "{% for m in messages %}{{ m.role }}:{{ m.content }}<|im_end|>{% endfor %}\
                    {% if add_generation_prompt %}assistant:{% endif %}";
    std::fs::write(model.join("chat_template.jinja"), template).unwrap();
    tune(model, &chats, &dir);
}
