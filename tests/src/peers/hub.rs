//! A stand-in for the Hugging Face Hub, with one model.
//!
//! The path of the endpoint chooses how it behaves: `/working`, `/refusing` (as for a gated model), `/stalling` (in the middle of the
//! weights), `/breaking` (every download of them that is not resumed), or `/moved` (the commit is gone).

use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};

use driftless_compute::huggingface::{self, ExportOptions, Precision};
use driftless_compute::{GptShape, rng};
use driftless_protocol::Hash;
use serde_json::json;

/// The model's name.
pub const MODEL: &str = "friends/base";
/// Its commit.
pub const COMMIT: &str = "c0ffee";
const FILES: [&str; 2] = ["config.json", "model.safetensors"];

/// Writes a GPT-2 of one layer that reads bytes, in bfloat16. Many `positions` make it large, but no slower.
pub fn write_model(folder: &Path, width: usize, positions: usize, seed: u64) {
    let shape = GptShape { layers: 1, heads: 2, width, context: positions, vocabulary: 256 };
    let options = ExportOptions { precision: Precision::Bf16, ..ExportOptions::default() };
    huggingface::export(folder, &shape.into(), &rng::initialise(shape, seed), &options).unwrap();
}

/// Serves the model in a folder until this process ends.
pub fn serve(listener: TcpListener, folder: &Path) -> SocketAddr {
    let (address, folder) = (listener.local_addr().unwrap(), folder.to_owned());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let folder = folder.clone();
            std::thread::spawn(move || answer(stream, folder));
        }
    });
    address
}

fn answer(mut stream: TcpStream, folder: PathBuf) -> io::Result<()> {
    let head: Vec<String> =
        BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let target = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
    let (behaviour, path) = target.trim_start_matches('/').split_once('/').unwrap_or_default();
    let range = head
        .iter()
        .find_map(|line| line.strip_prefix("range: bytes=")?.trim_end_matches('-').parse::<usize>().ok());
    let read = |file: &str| std::fs::read(folder.join(file)).unwrap_or_default();
    let file = FILES.into_iter().find(|file| path == format!("{MODEL}/resolve/{COMMIT}/{file}"));
    let (status, body) = match (behaviour, file) {
        ("moved", _) => (404, Vec::new()),
        ("refusing", Some(_)) => (403, Vec::new()),
        (_, Some(file)) => (if range.is_some() { 206 } else { 200 }, read(file)),
        _ if path.starts_with(&format!("api/models/{MODEL}/revision/")) => {
            (200, json!({ "sha": COMMIT }).to_string().into())
        }
        _ if path.starts_with(&format!("api/models/{MODEL}/tree/{COMMIT}")) => {
            let entry = |(file, bytes): (&str, Vec<u8>)| json!({ "type": "file", "path": file, "size": bytes.len(), "oid": Hash::of(&bytes).to_string() });
            (200, json!(FILES.map(|file| entry((file, read(file))))).to_string().into())
        }
        _ => (404, Vec::new()),
    };
    let (from, all) = (range.unwrap_or(0).min(body.len()), body.len());
    let fields = format!(
        "content-length: {}\r\ncontent-range: bytes {from}-{}/{all}",
        all - from,
        all.saturating_sub(1)
    );
    write!(stream, "HTTP/1.1 {status} \r\n{fields}\r\nconnection: close\r\n\r\n")?;
    let is_cut = file == Some(FILES[1]) && (behaviour == "stalling" || behaviour == "breaking" && from == 0);
    stream.write_all(&body[from..if is_cut { from.max(all / 2) } else { all }])?;
    if is_cut && behaviour == "stalling" {
        io::copy(&mut stream, &mut io::sink())?;
    }
    Ok(())
}
