use std::sync::{Arc, Mutex};

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

const CONFIG: &str =
    r#"{"model_type": "gpt2", "n_layer": 1, "n_head": 1, "n_embd": 4, "n_positions": 4, "vocab_size": 4}"#;
/// The repositories of the mock, each with its files.
const REPOSITORIES: [(&str, &[(&str, &str)]); 3] = [
    (
        "owner/tiny",
        &[("model.safetensors", "weights"), ("config.json", CONFIG), ("onnx/model.onnx", "other")],
    ),
    ("owner/gguf", &[("tiny.Q4_K_M.gguf", "weights")]),
    ("owner/awq", &[("model.safetensors", "weights"), ("config.json", r#"{"quantization_config": {}}"#)]),
];

fn body_of(path: &str) -> Option<String> {
    REPOSITORIES.iter().find_map(|(name, files)| {
        if path == format!("/api/models/{name}/revision/main") {
            let siblings: Vec<_> = files.iter().map(|(file, _)| json!({ "rfilename": file })).collect();
            return Some(json!({ "sha": "c0ffee", "siblings": siblings }).to_string());
        }
        files
            .iter()
            .find(|(file, _)| path == format!("/{name}/resolve/c0ffee/{file}"))
            .map(|(_, body)| (*body).into())
    })
}

/// Serves the repositories on loopback, and records the requested paths.
async fn serve(listener: TcpListener, requests: Arc<Mutex<Vec<String>>>) {
    loop {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).await.unwrap() > 2 {}
        let path = head.split(' ').nth(1).unwrap_or_default();
        requests.lock().unwrap().push(path.into());
        let (status, body) = body_of(path).map_or((404, String::new()), |body| (200, body));
        let (len, etag) = (body.len(), blake3::hash(body.as_bytes()));
        // Like some mirrors, it has no ETag for the weights.
        let etag =
            if path.ends_with(".safetensors") { String::new() } else { format!("etag: \"{etag}\"\r\n") };
        let answer = format!(
            "HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: {len}\r\ncontent-range: bytes 0-0/{len}\r\n\
             {etag}x-repo-commit: c0ffee\r\n\r\n{body}"
        );
        stream.write_all(answer.as_bytes()).await.unwrap();
    }
}

#[tokio::test]
async fn a_model_is_downloaded_once_and_an_unusable_one_is_refused_before_its_weights() {
    let (home, requests, output) = (tempfile::tempdir().unwrap(), Arc::default(), Output::new(true));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let server = tokio::spawn(serve(listener, Arc::clone(&requests)));
    let cache = Cache::new(home.path().join("hub"));
    let api = api_builder(cache.clone()).with_endpoint(endpoint).with_progress(false).build().unwrap();
    let hub = Hub { api: Some(api), cache: cache.clone() };
    let requested = || std::mem::take(&mut *requests.lock().unwrap()).join(" ");

    let folder = hub.fetch("owner/tiny", Files::Settings, output).await.unwrap();
    assert_eq!(folder, home.path().join("hub/models--owner--tiny/snapshots/c0ffee"));
    assert!(!requested().contains("safetensors"));
    hub.fetch("owner/tiny", Files::All, output).await.unwrap();
    assert_eq!(std::fs::read_to_string(folder.join("model.safetensors")).unwrap(), "weights");
    let again = requested();
    assert!(!again.contains("config") && !again.contains("onnx"), "{again}");

    for (name, reason) in [("owner/gguf", "GGUF"), ("owner/awq", "quantized"), ("owner/none", "HF_TOKEN")] {
        let error = hub.fetch(name, Files::All, output).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    assert!(!requested().contains("safetensors"));

    server.abort();
    assert!(server.await.unwrap_err().is_cancelled());
    for hub in [hub, Hub { api: None, cache }] {
        assert_eq!(hub.fetch("owner/tiny", Files::All, output).await.unwrap(), folder);
        assert!(hub.fetch("owner/none", Files::All, output).await.is_err());
    }
}

#[test]
fn paths_are_not_names() {
    assert!(model_name(Path::new("HuggingFaceTB/SmolLM2-135M-Instruct")).is_some());
    // Tests run in the crate's folder, which has `src`.
    for path in ["smollm2", "smollm2/", "./model", "../model", "/models/a", "a/b/c", "a/b c", "src/typo"] {
        assert_eq!(model_name(Path::new(path)), None, "{path}");
    }
}
