//! Fine-tuning imported models, including four processes with one byte per sample and a late joiner.

use driftless_compute::{
    AdamW, CpuEngine, Data, EngineOptions, GptShape, Optimizer, Shape, TINY_SHAKESPEARE, Trainer, huggingface,
};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Data as Texts, Manifest, Preset};
use driftless_protocol::method::MethodName;
use driftless_protocol::model::{self, Model};
use driftless_tests::peers::program::{Running, run, text};

const SHAPE: GptShape = GptShape { layers: 1, heads: 2, width: 32, context: 32, vocabulary: 256 };

/// Parameters that were trained for a while on plays.
fn trained() -> Vec<f32> {
    let shape = model::GptShape { layers: 1, heads: 2, width: 32, context: 32, vocabulary: 256 };
    let preset = Preset { model: Model::Gpt(shape), ..Manifest::preset("gpt:tiny").unwrap() };
    let (committee, data) =
        (Committee::SoleVoter { key: Default::default() }, Texts::Private { max_tokens_per_slot: 1 });
    let manifest = preset.with_method(MethodName::Spsa).manifest(committee, data);
    let charter = Charter::new(Manifest { name: "plays".into(), ..manifest }).unwrap();
    let start = driftless_presets::parameters::from_state(&charter, &charter.genesis_state()).unwrap();
    let options = EngineOptions { threads: 1, batch: 8, optimizer: Optimizer::AdamW(AdamW::default()) };
    let shape = Shape::Gpt(SHAPE);
    let engine = CpuEngine::new(SHAPE, options).unwrap();
    let mut trainer =
        Trainer::new(engine, Data::embedded(TINY_SHAKESPEARE, &shape, [0; 32]).unwrap()).unwrap();
    trainer.write(0..start.len(), &start);
    let (steps, positions) = (150, (0..150 * 8).collect::<Vec<u64>>());
    trainer.train(&positions, &vec![1e-2; steps]).unwrap();
    let mut parameters = vec![0.0; start.len()];
    trainer.read(0..start.len(), &mut parameters).unwrap();
    parameters
}

/// Unlike the plays, and a text that does not change.
const OTHER_ENGLISH: &str = include_str!("../../LICENSE-APACHE");

#[test]
fn an_imported_model_is_fine_tuned_with_kilobytes_and_a_late_joiner_replays_the_log() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    std::fs::create_dir(at("hf")).unwrap();
    huggingface::export(&at("hf"), &Shape::Gpt(SHAPE), &trained(), &Default::default()).unwrap();
    std::fs::write(at("text.txt"), OTHER_ENGLISH).unwrap();

    let words = "new tune --seed 1 --method spsa --learning-rate 1e-2 --batch 4 --period 16 --committee sole-voter --threads 1 \
                 --listen 127.0.0.1:0 --tokens 120000 --stop-at 120000";
    let mut words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
    for (option, path) in [("--from", at("hf")), ("--data", at("text.txt")), ("--dir", at("founder"))] {
        words.extend([option.to_owned(), text(&path).to_owned()]);
    }
    let mut creator = Running::start(words.iter().map(String::as_str));
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    let join = |name: &str| {
        let dir = at(name);
        Running::start([
            "join",
            &invitation,
            "--dir",
            text(&dir),
            "--listen",
            "127.0.0.1:0",
            "--threads",
            "1",
        ])
    };
    let before = run(["eval", "--json", "--dir", text(&at("founder"))]).object()["loss"].as_f64().unwrap();
    let mut members = [join("second"), join("third")];
    let all = |line: &serde_json::Value| line["event"] == "block" && line["counted"] == 3;
    creator.until("a block that counts three", all);
    let mut late = join("fourth");
    late.event("announced");

    assert_eq!(creator.wait(), Some(0));
    let last = creator.events("block").last().unwrap().clone();
    assert_eq!(last["last"], true, "{last}");
    for peer in members.iter_mut().chain([&mut late]) {
        assert_eq!(peer.wait(), Some(0));
        let end = peer.events("block").last().unwrap();
        assert_eq!((&end["height"], &end["digest"]), (&last["height"], &last["digest"]));
    }
    let mut slots = creator.events("block").flat_map(|block| block["closed"].as_array().unwrap());
    assert!(slots.any(|slot| slot["counted"] == 4), "the fourth was never counted");
    let after = creator.events("evaluated").last().unwrap()["loss"].as_f64().unwrap();
    assert!(after < before - 0.02, "{before} {after}");
    // A byte a sample, and a bit for each step.
    let log: u64 = creator.events("block").map(|block| block["counted_bytes"].as_u64().unwrap()).sum();
    println!("loss {before:.4} to {after:.4}; the log of the whole run: {log} bytes");
    assert!(log < 12_000, "{log}");
}

#[test]
fn a_pretrained_model_learns_a_new_dataset_without_forgetting() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    std::fs::create_dir(at("hf")).unwrap();
    huggingface::export(&at("hf"), &Shape::Gpt(SHAPE), &trained(), &Default::default()).unwrap();
    std::fs::write(at("new.txt"), OTHER_ENGLISH).unwrap();
    std::fs::write(at("known.txt"), &TINY_SHAKESPEARE[..40_000]).unwrap();
    let path = |name: &str| text(&at(name)).to_owned();
    let (from, new, known, dir) = (path("hf"), path("new.txt"), path("known.txt"), path("founder"));

    let mut creator = Running::start([
        "new",
        "--seed=1",
        "tune",
        "--from",
        &from,
        "--data",
        &new,
        "--epochs",
        "2",
        "--threads",
        "1",
        "--listen",
        "127.0.0.1:0",
        "--dir",
        &dir,
    ]);
    assert_eq!(creator.wait(), Some(0));
    let tokens = creator.events("block").last().unwrap()["tokens"].as_u64().unwrap();
    let passes = tokens as f64 / OTHER_ENGLISH.len() as f64;
    // A tenth is the validation set.
    assert!((1.7..2.1).contains(&passes), "{passes}");

    let losses = |texts: &str| {
        let said = run(["eval", "--json", "--data", texts, "--dir", &dir]).object();
        ["loss_before", "loss"].map(|name| said[name].as_f64().unwrap())
    };
    let ([before, after], [knew, knows]) = (losses(&new), losses(&known));
    // The same text as a line of JSON.
    let line = serde_json::json!({ "text": std::str::from_utf8(&TINY_SHAKESPEARE[..40_000]).unwrap() });
    std::fs::write(at("known.jsonl"), line.to_string()).unwrap();
    assert_eq!(losses(&path("known.jsonl")), [knew, knows]);
    assert!(after < before - 0.01 && knows < knew + 0.05, "{before} {after}, {knew} {knows}");
}

/// A word-level tokenizer with this many words.
fn tokenizer(words: u32) -> String {
    let words: serde_json::Map<_, _> = (0..words).map(|id| (format!("w{id}"), id.into())).collect();
    let tokenizer = serde_json::json!({
        "version": "1.0", "truncation": null, "padding": null, "added_tokens": [], "normalizer": null,
        "pre_tokenizer": { "type": "Whitespace" }, "post_processor": null, "decoder": null,
        "model": { "type": "WordLevel", "vocab": words, "unk_token": "w0" },
    });
    tokenizer.to_string()
}

/// Without these settings, other programs never stop generating, or prepend another model's token to each
/// text.
#[test]
fn token_and_chat_settings_are_in_every_members_export() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| text(&folder.path().join(name)).to_owned();
    let write = |name: &str, text: &str| std::fs::write(at(name), text).unwrap();
    let read = |name: &str| std::fs::read_to_string(at(name)).unwrap();
    let json = |name: &str| serde_json::from_str::<serde_json::Value>(&read(name)).unwrap();
    write("tokenizer.json", &tokenizer(256));
    write("text.txt", &"w1 w2 w3 ".repeat(2000));
    let (shape, words) = (Shape::Gpt(SHAPE), at("tokenizer.json"));
    huggingface::export(
        at("hf").as_ref(),
        &shape,
        &trained(),
        &huggingface::ExportOptions { tokenizer: Some(words.as_ref()), ..Default::default() },
    )
    .unwrap();
    let mut config = json("hf/config.json");
    config["eos_token_id"] = 2.into();
    write("hf/config.json", &config.to_string());
    write("hf/generation_config.json", r#"{ "eos_token_id": 2, "temperature": 0.6 }"#);
    write("hf/tokenizer_config.json", r#"{ "eos_token": "w2", "name_or_path": "/home/ada" }"#);
    write("hf/chat_template.jinja", "{{ messages[0].content }}\n");
    let carried = ["tokenizer.model", "vocab.json", "LICENSE", "USE_POLICY.md"];
    let unrelated = ["pytorch_model.bin", "chats.json", "LICENSE_KEY.txt", "modeling.py"];
    carried.iter().chain(&unrelated).for_each(|name| write(&format!("hf/{name}"), name));

    run(["import", &at("hf"), "--dir", &at("founder")]).done();
    let words = ["--committee", "sole-voter", "--threads", "1", "--listen", "127.0.0.1:0"];
    let from = at("founder/imports/hf");
    let new = ["new", "tune", "--from", &from, "--data", &at("text.txt"), "--dir", &at("founder")];
    let mut creator = Running::start([&new[..], &words].concat());
    let invitation = creator.event("founded")["invitation"].as_str().unwrap().to_owned();
    let mut member = Running::start(["join", &invitation, "--dir", &at("member"), "--listen", "127.0.0.1:0"]);
    member.event("block");

    let export = |out: &str, dtype: &str| {
        run(["export", "--out", &at(out), "--dtype", dtype, "--dir", &at("member")]).done();
        std::fs::metadata(at(&format!("{out}/model.safetensors"))).unwrap().len()
    };
    let whole = export("out", "f32");
    assert_eq!(
        (&json("out/config.json")["eos_token_id"], read("out/chat_template.jinja")),
        (&2.into(), read("hf/chat_template.jinja"))
    );
    assert_eq!(json("out/generation_config.json"), json("hf/generation_config.json"));
    assert_eq!(json("out/tokenizer_config.json"), serde_json::json!({ "eos_token": "w2" }));
    assert!(read("out/README.md").contains("| Certificate | block `"), "{}", read("out/README.md"));
    assert_eq!(carried.map(|name| read(&format!("out/{name}"))), carried);
    assert!(!unrelated.iter().any(|name| folder.path().join("out").join(name).exists()));
    write("out/README.md", "Ours.");
    write("out/LICENSE", "Ours.");
    assert!(export("out", "bf16") < whole * 6 / 10);
    assert_eq!([read("out/README.md"), read("out/LICENSE")], ["Ours."; 2]);

    std::fs::create_dir(at("hf/additional_chat_templates")).unwrap();
    write("hf/additional_chat_templates/rag.jinja", "documents");
    run(["import", &at("hf"), "--dir", &at("other")]).done();
    let templates = serde_json::json!([
        { "name": "default", "template": read("hf/chat_template.jinja") }, { "name": "rag", "template": "documents" },
    ]);
    assert_eq!(json("other/imports/hf/tokenizer_config.json")["chat_template"], templates);
}

/// Chat tokens were added to a tokenizer without resizing its model.
#[test]
fn a_tokenizer_with_more_tokens_than_its_model_is_noticed_before_a_session_is_created() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| text(&folder.path().join(name)).to_owned();
    std::fs::write(at("tokenizer.json"), tokenizer(260)).unwrap();
    std::fs::write(at("text.txt"), "w1 w2 w3 ".repeat(2000)).unwrap();
    std::fs::create_dir(at("hf")).unwrap();
    let parameters = vec![0.5; Shape::Gpt(SHAPE).parameter_count()];
    huggingface::export(at("hf").as_ref(), &Shape::Gpt(SHAPE), &parameters, &Default::default()).unwrap();
    let new = |more: [&str; 2]| {
        let (texts, tokenizer, dir) = (at("text.txt"), at("tokenizer.json"), at("founder"));
        let words = ["new", "tune", "--data", &texts, "--tokenizer", &tokenizer, "--dir", &dir];
        run([&words[..], &more, &["--print-manifest"]].concat())
    };
    let grown = new(["--from", &at("hf")]);
    assert!(grown.stdout.contains("vocabulary = 260") && grown.stderr.contains("4 more tokens"), "{grown:?}");
    new(["--model", "gpt:tiny"])
        .refused(1, &["tokenizer.json", "260 tokens, but the model's vocabulary has only 256"]);
}
