//! From a base model to one that ends its answers: `new`, `eval`, `chat`, `sample` and `export`.

use std::fs;
use std::process::Command;

use driftless_tests::peers::program::{Running, path, run, text};
use serde_json::{Value, json};

use crate::adapters::{chats, write_model};
use crate::terminal::run_suggested;

/// The token `<|end|>` of [`write_model`].
const END: u32 = 62;

#[test]
fn a_base_model_learns_to_end_its_answers() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| text(&folder.path().join(name)).to_owned();
    let read = |name: &str| serde_json::from_slice::<Value>(&fs::read(at(name)).unwrap()).unwrap();
    write_model(at("hf").as_ref());
    // The model's own EOS is not the token that its template ends answers with.
    let (mut config, mut settings) = (read("hf/config.json"), read("hf/tokenizer_config.json"));
    (config["eos_token_id"], settings["eos_token"]) = (json!(59), json!("w59"));
    let prompt = "{% if add_generation_prompt %}assistant {% endif %}";
    let turns = "{% for one in messages %}{{ one.role }} {{ one.content }}<|end|> {% endfor %}";
    settings["chat_template"] = json!([turns, prompt].concat());
    fs::write(at("hf/config.json"), config.to_string()).unwrap();
    fs::write(at("hf/tokenizer_config.json"), settings.to_string()).unwrap();
    let (from, data, dir) = (at("hf"), at("chats.jsonl"), at("peer"));
    fs::write(&data, chats(200)).unwrap();
    let flags = "new tune --lora 4 --learning-rate 2e-2 --batch 2 --threads 1 --device cpu --no-upnp --listen 127.0.0.1:0";
    let mut creator =
        Running::start(flags.split(' ').chain(["--from", &from, "--data", &data, "--dir", &dir]));
    assert_eq!(creator.wait(), Some(0));
    assert_eq!(run_suggested(&run(["status", "--dir", &dir]).stderr, folder.path()), ["chat", "export"]);
    let json = |words: &[&str]| run([words, &["--json", "--dir", &dir]].concat()).object();

    fs::write(at("reversed.jsonl"), chats(200).lines().rev().collect::<Vec<_>>().join("\n")).unwrap();
    let [forward, reversed] =
        [&data, &at("reversed.jsonl")].map(|file| json(&["eval", "--data", file])["loss"].as_f64().unwrap());
    assert!((forward - reversed).abs() < 1e-6, "{forward} {reversed}");

    fs::write(at("questions.txt"), "w1 w2 w3\n\n".repeat(12)).unwrap();
    let mut chat = Command::new(path());
    chat.args(["chat", "--temperature", "0", "--json", "--dir", &dir])
        .stdin(fs::File::open(at("questions.txt")).unwrap());
    let chat = chat.output().unwrap();
    let answers: Vec<Value> =
        serde_json::Deserializer::from_slice(&chat.stdout).into_iter().map(Result::unwrap).collect();
    assert_eq!((answers.len(), &answers[0]["ended"]), (12, &json!(true)));
    assert!(["w51 w52 w53", "w54 w55"].contains(&answers[0]["text"].as_str().unwrap()), "{}", answers[0]);
    assert!(String::from_utf8_lossy(&chat.stderr).contains("the oldest messages were dropped"));
    let sample =
        ["sample", "--prompt", "user w1 w2 w3<|end|> assistant", "--temperature", "0", "--length", "9"];
    assert_eq!(json(&sample)["tokens"], answers[0]["tokens"]);
    assert_eq!(json(&[&sample[..], &["--ignore-eos"]].concat())["tokens"], 9);

    json(&["export", "--out", &at("merged")]);
    assert_eq!(read("merged/config.json")["eos_token_id"], END);
    assert_eq!(read("merged/generation_config.json"), json!({ "eos_token_id": [END, 59] }));
    assert_eq!(read("merged/tokenizer_config.json")["eos_token"], "<|end|>");
    json(&["export", "--adapters", "base", "--out", &at("lora")]);
    assert_eq!(read("lora/adapter_config.json")["trainable_token_indices"], json!([END]));
}

/// The folder has the configuration of Llama 3.1 8B and no weights, so reading one would be another error.
#[cfg(target_os = "linux")]
#[test]
fn a_model_that_does_not_fit_is_refused_before_its_weights_are_read() {
    let folder = tempfile::tempdir().unwrap();
    let config = json!({ "model_type": "llama", "num_hidden_layers": 32, "hidden_size": 4096, "intermediate_size": 14336,
        "num_attention_heads": 32, "num_key_value_heads": 8, "vocab_size": 128_256, "max_position_embeddings": 8192 });
    fs::create_dir(folder.path().join("model")).unwrap();
    fs::write(folder.path().join("model/config.json"), config.to_string()).unwrap();
    let new = "ulimit -d 8000000; \"$0\" new t --dir d --from model --data text.txt --lora --no-upnp --listen 127.0.0.1:0";
    let mut shell = Command::new("sh");
    driftless_tests::peers::program::Outcome::of(
        shell.current_dir(folder.path()).args(["-c", new]).arg(path()),
    )
    .refused(1, &["does not fit", "--base-bits 4"]);
}
