//! Writes event files for TensorBoard: `Event` messages of TensorFlow's `event.proto`, framed as TFRecords.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use driftless_protocol::PeerKey;
use prost::Message;

/// The shortest interval between two records of the training loss.
const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Message)]
struct Event {
    #[prost(double, tag = "1")]
    wall_time: f64,
    #[prost(int64, tag = "2")]
    step: i64,
    #[prost(string, optional, tag = "3")]
    file_version: Option<String>,
    #[prost(message, optional, tag = "5")]
    summary: Option<Summary>,
}

#[derive(Message)]
struct Summary {
    #[prost(message, repeated, tag = "1")]
    value: Vec<Scalar>,
}

#[derive(Message)]
struct Scalar {
    #[prost(string, tag = "1")]
    tag: String,
    #[prost(float, optional, tag = "2")]
    simple_value: Option<f32>,
}

/// One session's file. Its steps are the counted tokens.
pub(crate) struct EventFile {
    path: PathBuf,
    /// The time and the tokens of the last record of the training loss.
    last: Option<(Instant, u64)>,
    has_failed: bool,
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

impl EventFile {
    /// A new file in `dir`, in a run that is named after the session and the peer.
    pub(crate) fn new(dir: &Path, name: &str, peer: PeerKey) -> EventFile {
        let run = format!("{}-{}", name.replace(|sign: char| !sign.is_alphanumeric(), "-"), peer.short());
        let file = format!("events.out.tfevents.{}.{}", now().as_secs(), std::process::id());
        EventFile { path: dir.join(run).join(file), last: None, has_failed: false }
    }

    pub(crate) fn progress(
        &mut self,
        tokens: u64,
        loss: Option<f32>,
        tokens_per_second: f32,
        members: usize,
    ) {
        let is_due = self.last.is_none_or(|(at, before)| at.elapsed() >= INTERVAL && tokens > before);
        if let Some(loss) = loss.filter(|_| is_due) {
            self.last = Some((Instant::now(), tokens));
            self.add(
                tokens,
                &[
                    ("loss/training", loss),
                    ("tokens_per_second", tokens_per_second),
                    ("members", members as f32),
                ],
            );
        }
    }

    pub(crate) fn validation(&mut self, tokens: u64, loss: f64, accuracy: Option<f32>) {
        let scalars =
            [Some(("loss/validation", loss as f32)), accuracy.map(|share| ("accuracy/validation", share))];
        self.add(tokens, &scalars.into_iter().flatten().collect::<Vec<_>>());
    }

    fn add(&mut self, tokens: u64, scalars: &[(&str, f32)]) {
        let value =
            scalars.iter().map(|(tag, value)| Scalar { tag: (*tag).into(), simple_value: Some(*value) });
        let summary = Some(Summary { value: value.collect() });
        let event =
            Event { wall_time: now().as_secs_f64(), step: tokens as i64, file_version: None, summary };
        if let Err(error) = self.append(&event)
            && !std::mem::replace(&mut self.has_failed, true)
        {
            tracing::warn!("cannot write {}: {error}", self.path.display());
        }
    }

    fn append(&self, event: &Event) -> io::Result<()> {
        self.path.parent().map(std::fs::create_dir_all).transpose()?;
        let mut file = OpenOptions::new().create(true).append(true).open(&self.path)?;
        if file.metadata()?.len() == 0 {
            let file_version = Some("brain.Event:2".into());
            file.write_all(&record(&Event { wall_time: event.wall_time, file_version, ..Event::default() }))?;
        }
        file.write_all(&record(event))
    }
}

fn record(event: &Event) -> Vec<u8> {
    let masked =
        |bytes: &[u8]| crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes();
    let data = event.encode_to_vec();
    let length = (data.len() as u64).to_le_bytes();
    [&length[..], &masked(&length), &data, &masked(&data)].concat()
}
