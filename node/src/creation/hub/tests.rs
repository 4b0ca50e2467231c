use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const CONFIG: &str =
    r#"{"model_type": "gpt2", "n_layer": 1, "n_head": 1, "n_embd": 4, "n_positions": 4, "vocab_size": 4}"#;
const WEIGHTS: &str = "0123456789abcdef";
const CARD: &str = "---\nconfigs:\n- config_name: a\n- config_name: b\n---";
/// The repositories of the mock, each with its files.
const REPOSITORIES: [(&str, &[(&str, &str)]); 8] = [
    ("owner/tiny", &[("model.safetensors", WEIGHTS), ("config.json", CONFIG), ("onnx/model.onnx", "other")]),
    ("owner/gguf", &[("tiny.Q4_K_M.gguf", WEIGHTS)]),
    ("owner/awq", &[("model.safetensors", WEIGHTS), ("config.json", r#"{"quantization_config": {}}"#)]),
    (
        "owner/shards",
        &[
            ("config.json", CONFIG),
            (INDEX, r#"{"weight_map": {"a": "one.safetensors"}}"#),
            ("one.safetensors", WEIGHTS),
            ("model-00001-of-00002.safetensors", "stale"),
        ],
    ),
    (
        "datasets/owner/chats",
        &[("data/train.jsonl", "{}"), ("data/test.jsonl", "{}"), ("../escape.jsonl", "{}")],
    ),
    ("datasets/owner/two", &[("README.md", CARD), ("a/train.jsonl", "{}"), ("b/train.jsonl", "{}")]),
    ("datasets/owner/huge", &[("a.txt", "small"), ("b.txt", "an exabyte")]),
    ("datasets/owner/short", &[("a.txt", "a page of a proxy")]),
];

/// The body and the headers of an answer. The Parquet branch has another commit with the same files, and a page lists one file.
fn body_of(url: &reqwest::Url) -> Option<(String, String)> {
    let path = url.path().replace("decade", "c0ffee");
    REPOSITORIES.iter().find_map(|(name, files)| {
        let api = format!("/api/{}{name}", if name.starts_with("datasets/") { "" } else { "models/" });
        let revisions = [("main", "c0ffee"), ("v1", "c0ffee"), ("refs%2Fconvert%2Fparquet", "decade")];
        if let Some((_, sha)) = revisions.iter().find(|(revision, _)| path == format!("{api}/revision/{revision}")) {
            return Some((json!({ "sha": sha, "siblings": [] }).to_string(), String::new()));
        }
        if path == format!("{api}/tree/c0ffee") {
            let at: usize = url.query().unwrap().parse().unwrap_or(0);
            let (file, body) = files[at];
            let size = match body {
                "an exabyte" => 1_000_000_000_000_000_000,
                "a page of a proxy" => 100,
                body => body.len() as u64,
            };
            let oid = blake3::hash(body.as_bytes()).to_string();
            let page = json!([{ "type": "directory", "path": "d" }, { "type": "file", "path": file, "size": size, "oid": oid }]);
            let next = files.get(at + 1).map(|_| format!("link: <?0>; rel=\"first\", <?{}>; rel=\"next\"\r\n", at + 1));
            return Some((page.to_string(), next.unwrap_or_default()));
        }
        let file = files.iter().find(|(file, _)| path == format!("/{name}/resolve/c0ffee/{file}"));
        file.map(|(_, body)| ((*body).into(), String::new()))
    })
}

#[derive(Default)]
struct Log {
    /// The heads of the requests, in lower case.
    requests: Vec<String>,
    /// What goes wrong with the next requests for weights.
    faults: VecDeque<&'static str>,
}

/// A Hub on loopback. It redirects to itself under another name for weights, and serves as an HTTP proxy too.
struct Mock {
    port: u16,
    log: Arc<Mutex<Log>>,
    home: tempfile::TempDir,
}

impl Mock {
    async fn start() -> Mock {
        let (listener, log) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::<Mutex<Log>>::default());
        let (port, shared) = (listener.local_addr().unwrap().port(), Arc::clone(&log));
        tokio::spawn(async move {
            loop {
                tokio::spawn(answer(listener.accept().await.unwrap().0, Arc::clone(&shared)));
            }
        });
        Mock { port, log, home: tempfile::tempdir().unwrap() }
    }

    /// Its endpoint has no address, so a request that bypassed the proxy would fail.
    fn connection(&self, timeout: Duration) -> Connection {
        self.connection_with("secret", timeout)
    }

    fn connection_with(&self, token: &str, timeout: Duration) -> Connection {
        let access = Access {
            endpoint: "http://hub.invalid".parse().unwrap(),
            token: Some(token.into()),
            proxy: Some(format!("http://127.0.0.1:{}", self.port)),
            timeout,
            wait: Duration::ZERO,
            traffic: None,
        };
        let output = Output::new(true);
        Connection {
            client: Some(Client::new(access, output).unwrap()),
            cache: self.home.path().into(),
            output,
        }
    }

    fn requested(&self) -> String {
        std::mem::take(&mut self.log.lock().unwrap().requests).concat()
    }
}

async fn answer(stream: TcpStream, log: Arc<Mutex<Log>>) {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let url: reqwest::Url = head.split(' ').nth(1).unwrap().parse().unwrap();
    let (head, path, is_store) = (head.to_lowercase(), url.path(), url.host_str() == Some("store.invalid"));
    let from = head
        .split_once("range: bytes=")
        .map_or(0, |(_, rest)| rest.split('-').next().unwrap().parse().unwrap());
    let is_expired = head.contains("bearer expired");
    log.lock().unwrap().requests.push(head);
    let is_served = is_store && url.query().is_some();
    let fault = if is_served { log.lock().unwrap().faults.pop_front() } else { None };
    let (status, header, body) = match (body_of(&url), fault) {
        _ if is_expired => (401, String::new(), String::new()),
        (None, _) => (404, String::new(), String::new()),
        _ if is_weights(path) && !is_store => {
            (302, format!("location: http://store.invalid{path}\r\n"), String::new())
        }
        _ if is_store && !is_served => (307, format!("location: {path}?signed\r\n"), String::new()),
        (_, Some(code @ ("503" | "429"))) => {
            (code.parse().unwrap(), "retry-after: 0\r\n".into(), String::new())
        }
        (_, Some("limit")) => (429, "ratelimit: \"resolvers\";r=0;t=0\r\n".into(), String::new()),
        (Some((body, header)), _) if from == 0 || fault == Some("whole") => (200, header, body),
        (Some((body, _)), _) => (206, format!("content-range: bytes {from}-15/16\r\n"), body[from..].into()),
    };
    let sent = if matches!(fault, Some("cut" | "stall")) { &body[..4] } else { &body };
    let answer = format!(
        "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {}\r\n{header}\r\n{sent}",
        body.len()
    );
    stream.write_all(answer.as_bytes()).await.unwrap();
    if fault == Some("stall") {
        std::future::pending::<()>().await;
    }
}

const PATIENT: Duration = Duration::from_secs(600);

fn model(name: &str) -> Name<'_> {
    Name::of_model(Path::new(name)).unwrap()
}

fn dataset(name: &str) -> Name<'_> {
    Name::of_dataset(Path::new(name)).unwrap()
}

#[tokio::test]
async fn a_model_is_downloaded_once_and_an_unusable_one_is_refused_before_its_weights() {
    let mock = Mock::start().await;
    let hub = mock.connection(PATIENT);
    let folder = hub.model(model("owner/tiny"), Files::Settings).await.unwrap();
    assert_eq!(folder, mock.home.path().join("models--owner--tiny/snapshots/c0ffee"));
    assert!(!mock.requested().contains("safetensors"));
    hub.model(model("owner/tiny"), Files::All).await.unwrap();
    assert_eq!(std::fs::read_to_string(folder.join("model.safetensors")).unwrap(), WEIGHTS);
    for request in &mock.log.lock().unwrap().requests {
        assert_eq!(request.contains("bearer secret"), request.contains("//hub.invalid"), "{request}");
    }
    let again = mock.requested();
    assert!(["config", "onnx", "/api/"].iter().all(|part| !again.contains(part)), "{again}");

    let refusals = [("owner/gguf", "GGUF"), ("owner/awq", "quantized"), ("owner/tiny@v2", "revision")];
    for (name, reason) in refusals {
        let error = hub.model(model(name), Files::All).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert!(!mock.requested().contains("safetensors"));
    let shards = hub.model(model("owner/shards@v1"), Files::All).await.unwrap();
    assert!(shards.join("one.safetensors").exists() && !mock.requested().contains("00001"));

    // The Hub does not know this commit by its name.
    assert_eq!(hub.model(model("owner/tiny@c0ffee"), Files::All).await.unwrap(), folder);
    let offline = Connection { client: None, ..hub };
    assert_eq!(offline.model(model("owner/tiny"), Files::All).await.unwrap(), folder);
    assert!(offline.model(model("owner/none"), Files::All).await.is_err());
}

#[tokio::test]
async fn a_download_continues_after_faults_until_they_bring_nothing() {
    for (faults, timeout) in [
        (&["503", "cut", "429", "503", "503", "503", "cut", "503"][..], PATIENT),
        (&["cut", "whole"], PATIENT),
        (&["stall"], Duration::from_secs(2)),
    ] {
        let mock = Mock::start().await;
        mock.log.lock().unwrap().faults.extend(faults);
        let folder = mock.connection(timeout).model(model("owner/tiny"), Files::All).await.unwrap();
        assert_eq!(std::fs::read_to_string(folder.join("model.safetensors")).unwrap(), WEIGHTS, "{faults:?}");
        assert!(mock.requested().contains("range: bytes=3-"), "{faults:?}");
    }
    let mock = Mock::start().await;
    mock.log.lock().unwrap().faults.extend(["503"; 6]);
    let error =
        mock.connection(PATIENT).model(model("owner/tiny"), Files::All).await.unwrap_err().to_string();
    assert!(error.contains("503") && error.contains("continues the download"), "{error}");
    assert_eq!(client::delay("120"), Some(Duration::from_secs(120)));
    assert_eq!(client::delay("Fri, 31 Dec 1999 23:59:59 GMT"), Some(Duration::ZERO));
}

#[tokio::test]
async fn a_dataset_is_pinned_and_only_what_is_read_is_downloaded() {
    let mock = Mock::start().await;
    let hub = mock.connection(PATIENT);
    let (folder, pinned) = hub.dataset(dataset("owner/chats")).await.unwrap();
    assert_eq!(pinned, "hf://datasets/owner/chats@c0ffee");
    let requested = mock.requested();
    assert!(
        folder.join("data/train.jsonl").exists()
            && !requested.contains("test")
            && !requested.contains("escape")
    );

    let error = hub.dataset(dataset("owner/two")).await.unwrap_err().to_string();
    assert!(
        error.contains("hf://datasets/owner/two@main/PATH") && !mock.requested().contains("train"),
        "{error}"
    );
    for part in ["a", "b/train.jsonl"] {
        let (path, pinned) = hub.dataset(dataset(&format!("hf://datasets/owner/two/{part}"))).await.unwrap();
        assert!(path.exists() && path.ends_with(part) && pinned.ends_with(&format!("@c0ffee/{part}")));
    }
    let offline = Connection { client: None, ..hub };
    assert_eq!(offline.dataset(dataset("hf://datasets/owner/chats@c0ffee")).await.unwrap().0, folder);
    assert!(offline.dataset(dataset("hf://datasets/owner/chats/data/test.jsonl")).await.is_err());
}

#[tokio::test]
async fn an_expired_login_does_not_block_a_public_model() {
    let mock = Mock::start().await;
    let folder =
        mock.connection_with("expired", PATIENT).model(model("owner/tiny"), Files::All).await.unwrap();
    assert_eq!(std::fs::read_to_string(folder.join("model.safetensors")).unwrap(), WEIGHTS);
}

#[tokio::test]
async fn a_rate_limit_is_waited_out() {
    let (mock, began) = (Mock::start().await, std::time::Instant::now());
    mock.log.lock().unwrap().faults.push_back("limit");
    mock.connection(PATIENT).model(model("owner/tiny"), Files::All).await.unwrap();
    assert!(began.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn another_commit_takes_its_unchanged_files_from_the_cache() {
    let mock = Mock::start().await;
    let hub = mock.connection(PATIENT);
    hub.dataset(dataset("owner/chats")).await.unwrap();
    assert!(mock.requested().contains("resolve"));
    for branch in ["refs/convert/parquet", "~parquet"] {
        let (folder, pinned) =
            hub.dataset(dataset(&format!("hf://datasets/owner/chats@{branch}/data"))).await.unwrap();
        assert_eq!(pinned, "hf://datasets/owner/chats@decade/data");
        assert_eq!(std::fs::read_to_string(folder.join("train.jsonl")).unwrap(), "{}");
    }
    assert!(!mock.requested().contains("resolve"));
}

#[tokio::test]
async fn sizes_are_checked_before_and_after_a_download() {
    let mock = Mock::start().await;
    let hub = mock.connection(PATIENT);
    let refusal = async |name| hub.dataset(dataset(name)).await.unwrap_err().to_string();
    assert!(refusal("owner/huge").await.contains("needs 1.0 EB") && !mock.requested().contains("resolve"));
    for _ in 0..2 {
        assert!(refusal("owner/short").await.contains("it has 17 bytes, but the Hub lists 100"));
    }
    let file = hub.dataset(dataset("owner/chats")).await.unwrap().0.join("data/train.jsonl");
    std::fs::write(&file, "{").unwrap();
    assert!(refusal("owner/chats").await.contains(&format!("delete {}", file.display())));
    std::fs::remove_file(&file).unwrap();
    hub.dataset(dataset("owner/chats")).await.unwrap();
    assert_eq!(std::fs::read_to_string(file).unwrap(), "{}");
}

#[tokio::test]
async fn the_listing_of_an_earlier_release_serves_offline_and_is_replaced_online() {
    let mock = Mock::start().await;
    let (hub, root) = (mock.connection(PATIENT), mock.home.path().join("datasets--owner--two"));
    hub.dataset(dataset("hf://datasets/owner/two/a")).await.unwrap();
    std::fs::write(
        root.join("driftless/c0ffee.json"),
        r#"{"sha":"c0ffee","siblings":[{"rfilename":"a/train.jsonl"}]}"#,
    )
    .unwrap();
    let offline = Connection { client: None, ..mock.connection(PATIENT) };
    for (connection, part) in [(&offline, "a"), (&hub, "b"), (&offline, "b")] {
        connection.dataset(dataset(&format!("hf://datasets/owner/two/{part}"))).await.unwrap();
    }
}

#[test]
fn paths_are_not_names() {
    assert_eq!(model("HuggingFaceTB/SmolLM2-135M-Instruct").revision, "main");
    assert_eq!(dataset("teknium/OpenHermes-2.5@v1").revision, "v1");
    // Tests run in the crate's folder, which has `src`.
    for path in
        ["smollm2", "smollm2/", "./model", "../model", "/models/a", "a/b/c", "a/b/", "a/b c", "src/typo"]
    {
        assert_eq!(Name::of_model(Path::new(path)), None, "{path}");
    }
    for path in ["typo/patients.csv", "hf://datasets/a/b/../c"] {
        assert_eq!(Name::of_dataset(Path::new(path)), None, "{path}");
    }
}
