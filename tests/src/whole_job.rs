//! A fine-tuning job from its first command to its last: where friends get the model, who waits for whom, and how it continues.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use driftless_compute::huggingface;
use driftless_tests::peers::hub::{self, COMMIT, MODEL};
use driftless_tests::peers::program::{self, Outcome, Running, folder_with_text};
use serde_json::Value;

use crate::adapters::{chats, write_model};

const NODE: &str = "--threads 1 --device cpu --listen 127.0.0.1:0";

/// The command of a user who has the data folder `name` and a Hugging Face cache of her own. Nothing answers at her Hub.
fn command(home: &Path, name: &str, words: &str) -> Command {
    let mut command = Command::new(program::path());
    command
        .current_dir(home)
        .args(["--json", "--dir", name])
        .args(words.split_whitespace())
        .stdin(Stdio::null());
    command.env("HF_HOME", home.join(name).with_extension("hf")).env("HF_ENDPOINT", "http://127.0.0.1:1");
    ["HF_HUB_OFFLINE", "HF_HUB_CACHE", "HTTP_PROXY", "http_proxy"]
        .iter()
        .for_each(|name| _ = command.env_remove(name));
    command
}

fn last_digest(peer: &mut Running) -> Value {
    peer.until("the last block", |line| line["event"] == "block" && line["last"] == true)["digest"].clone()
}

fn invitation(creator: &mut Running) -> String {
    creator.event("founded")["invitation"].as_str().unwrap().to_owned()
}

#[test]
fn friends_get_the_model_from_the_nearest_source_that_has_it_and_end_with_one_digest() {
    let (folder, _) = folder_with_text();
    let home = folder.path();
    hub::write_model(&home.join("model"), 32, 2048, 1);
    hub::write_model(
        &home.join(format!("changed.hf/hub/models--friends--base/snapshots/{COMMIT}")),
        32,
        2048,
        2,
    );
    let address = hub::serve(TcpListener::bind("127.0.0.1:0").unwrap(), &home.join("model"));
    let start = |name: &str, behaviour: &str, words: &str| {
        let mut command = command(home, name, &format!("{words} {NODE}"));
        Running::of(
            command
                .env("HF_ENDPOINT", format!("http://{address}/{behaviour}"))
                .env("HF_HUB_DOWNLOAD_TIMEOUT", "3"),
        )
    };
    for (session, flags) in [("lora", "--lora 4 --base-bits 4"), ("full", "")] {
        let new = format!(
            "new {session} --from {MODEL} --data text.txt --context 16 --tokens 2000 --learning-rate 1e-7 {flags}"
        );
        let mut creator = start("creator", "working", &new);
        let join = format!("join {}", invitation(&mut creator));
        let digest = last_digest(&mut creator);
        let peers = "comes from the session's peers instead";
        let friends = match session {
            "lora" => &[
                ("working", "", "preparing the model from"),
                ("breaking", "", "trying again"),
                ("refusing", "", "403 Forbidden"),
                ("stalling", "", "timed out"),
                ("moved", "", "404 Not Found"),
                ("changed", "", "are not those of the session's model"),
                ("folder", "--base model", "preparing the model from"),
                ("declining", "--no-hub", "the peers (--base"),
            ][..],
            _ => &[("working", "", "in the Hugging Face cache")],
        };
        let started: Vec<_> =
            friends.iter().map(|(name, flags, _)| start(name, name, &format!("{join} {flags}"))).collect();
        for ((name, _, expected), mut friend) in friends.iter().zip(started) {
            assert_eq!(last_digest(&mut friend), digest, "{name}");
            let notes = friend.notes_at_end();
            assert!(notes.contains(expected), "{name}: {notes}");
            assert_eq!(
                notes.contains(peers),
                ["refusing", "stalling", "moved", "changed"].contains(name),
                "{name}: {notes}"
            );
        }
        creator.interrupt();
        let status = program::run(["status", session, "--dir", program::text(&home.join("working"))]);
        assert!(status.stderr.contains("--dtype bf16"), "{}", status.stderr);
    }
    assert!(!home.join("declining.hf").exists() && !home.join("folder.hf").exists());

    let export = |name: &str, words: &str| {
        Outcome::of(&mut command(home, name, &format!("export lora {words}"))).object()
    };
    for (name, flags, expected) in [
        ("working", "", "original"),
        ("folder", "", "original"),
        ("changed", "", "quantized"),
        ("moved", "--base model", "original"),
    ] {
        assert_eq!(export(name, &format!("--out {name}-model {flags}"))["merged_into"], expected, "{name}");
    }
    // The original's matrices are in the result, apart from what a few tiny steps have added.
    let distance = |model: &str| {
        let [original, merged] =
            ["model", model].map(|name| huggingface::import(&home.join(name)).unwrap().parameters);
        original.iter().zip(merged).map(|(one, other)| (one - other).abs()).sum::<f32>()
    };
    assert!(10.0 * distance("working-model") < distance("changed-model"));
    export("moved", "--adapters --out adapter");
    assert!(
        fs::read_to_string(home.join("adapter/adapter_config.json"))
            .unwrap()
            .contains(&format!("\"{MODEL}\""))
    );
}

#[test]
fn a_friend_downloads_the_model_before_the_creator_has_it() {
    let (folder, _) = folder_with_text();
    let home = folder.path();
    hub::write_model(&home.join("model"), 32, 2048, 1);
    let address = hub::serve(TcpListener::bind("127.0.0.1:0").unwrap(), &home.join("model"));
    let start = |name: &str, behaviour: &str, words: &str| {
        let mut command = command(home, name, &format!("{words} {NODE}"));
        Running::of(command.env("HF_ENDPOINT", format!("http://{address}/{behaviour}")))
    };
    let new = format!("new job --from {MODEL} --data text.txt --lora 4 --context 16 --tokens 2000");
    let join = |creator: &mut Running| {
        format!("join {}", creator.event("early_invitation")["invitation"].as_str().unwrap())
    };

    let mut creator = start("creator", "stalling", &new);
    let joining = join(&mut creator);
    let invited = Outcome::of(&mut command(home, "creator", "invite")).object();
    assert_eq!(format!("join {}", invited["invitation"].as_str().unwrap()), joining);
    let mut friend = start("friend", "working", &joining);
    let weights =
        home.join(format!("friend.hf/hub/models--friends--base/snapshots/{COMMIT}/model.safetensors"));
    program::eventually("the friend's download", || weights.exists().then_some(()));
    for peer in [&mut friend, &mut creator] {
        peer.signal(libc::SIGINT);
        peer.wait();
    }
    assert!(fs::read_dir(home.join("creator/sessions")).into_iter().flatten().next().is_none());

    let mut creator = start("creator", "working", &format!("{new} --min-members 2"));
    let mut friend = start("friend", "refusing", &join(&mut creator));
    assert_eq!(last_digest(&mut friend), last_digest(&mut creator));
    assert!(friend.notes_at_end().contains("preparing the model from"));
}

#[test]
fn friends_share_a_download_and_the_creator_waits_for_one_that_was_interrupted() {
    let (folder, _) = folder_with_text();
    let home = folder.path();
    hub::write_model(&home.join("model"), 136, 65_536, 1);
    let size = fs::metadata(home.join("model/model.safetensors")).unwrap().len();
    let start = |name: &str, words: &str| Running::of(&mut command(home, name, &format!("{words} {NODE}")));
    let new = "new job --from model --data text.txt --lora 4 --context 16 --batch 1 --stop-at 80 --least-step 1000000 --up 12Mbit";
    let mut creator = start("creator", new);
    let join = format!("join {}", invitation(&mut creator));
    let mut friends = ["a", "b", "c"].map(|name| start(name, &join));
    let digest = last_digest(&mut creator);
    friends[0].signal(libc::SIGKILL);
    friends[0].wait();
    assert!(friends[0].events("fetching").next().is_some() && friends[0].events("block").next().is_none());
    friends[0] = start("a", &join);
    for friend in &mut friends {
        assert_eq!(last_digest(friend), digest);
    }
    assert!(creator.notes_at_end().contains("which is still downloading"));
    let sent = creator.events("ended").last().unwrap()["bytes_sent"].as_u64().unwrap();
    assert!(size < sent && sent < size * 3 / 2, "{sent} of {size}");
}

#[test]
fn a_job_continues_for_an_epoch_on_other_data_and_from_its_adapter() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    write_model(&home.join("model"));
    fs::write(home.join("chats.jsonl"), chats(100)).unwrap();
    let long_answer = format!("w56 {}", "w57 ".repeat(40));
    fs::write(
        home.join("other.jsonl"),
        chats(40).replace("w51 w52 w53", &long_answer).replace("w54 w55", "w56"),
    )
    .unwrap();
    let json = |words: &str| Outcome::of(&mut command(home, "peer", words)).object();
    let train = |words: &str| {
        let mut creator = Running::of(&mut command(home, "peer", &format!("new {words} {NODE}")));
        assert_eq!(creator.wait(), Some(0));
        creator.events("block").last().unwrap()["tokens"].as_u64().unwrap()
    };
    let loss =
        |session: &str, data: &str| json(&format!("eval {session} --data {data}"))["loss"].as_f64().unwrap();
    // With `--seed`, a lone peer waits for each certificate, so every round has two steps on a machine of any speed.
    let recipe = "--lora 4 --learning-rate 2e-2 --batch 2 --period 2 --seed 1";
    let first = train(&format!("one --from model --data chats.jsonl --epochs 2 {recipe}"));
    let second = train("two --from one --epochs 1");
    let (epoch, round) = (90 * 16, 2 * 2 * 16);
    assert_eq!([first, second], [2, 3].map(|epochs| u64::next_multiple_of(epochs * epoch, round)));
    train("three --from two --data other.jsonl");
    let [before, after] = ["two", "three"].map(|session| loss(session, "other.jsonl"));
    assert!(after < before / 2.0, "{before} {after}");
    Outcome::of(&mut command(home, "peer", "verify three")).done();

    // The adapter's session has a higher rank, and hardly learns.
    json("export two --adapters --out adapter");
    train("four --from adapter --data chats.jsonl --lora 8 --learning-rate 1e-7 --stop-at 100");
    assert!((loss("four", "chats.jsonl") - loss("two", "chats.jsonl")).abs() < 1e-3);
    let answer =
        |words: &str| json(&format!("chat {words} --prompt w1 --temperature 0 --length 8"))["text"].clone();
    assert_eq!(answer("four --original"), answer("one --original"));
    assert_ne!(answer("four --original"), answer("four"));
}
