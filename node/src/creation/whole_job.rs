//! Estimates a fine-tuning job from the first command until everybody has the result, beside its fastest member alone.

use std::time::Duration;

use driftless_presets::settings::Settings;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::planner::{ON_A_LINE, plan};

use super::hub::Name;
use super::original;
use super::request::Request;
use super::source::Source;
use crate::terminal::output::duration;
use driftless_protocol::basics::quantity::bytes;

/// The creator trains alone until the others have the model.
pub(crate) struct WholeJob {
    /// What each of the others downloads, and whether it comes from the Hub.
    bytes: u64,
    is_from_hub: bool,
    /// The time of that download.
    pub download_seconds: f64,
    pub seconds: f64,
    /// The time that the fastest member would need for the same loss.
    pub seconds_alone: f64,
}

/// How many times as fast as the mean of the expected peers the fastest is.
pub(crate) fn lead(settings: &Settings, request: &Request) -> f64 {
    let peers = settings.around.peers.contributors;
    let (fast, spread) = (f64::from(peers / 4), request.peers.spread.filter(|_| peers >= 4).unwrap_or(1.0));
    spread * f64::from(peers) / (f64::from(peers) + fast * (spread - 1.0))
}

impl WholeJob {
    /// `None` unless a pretrained model is fine-tuned, and the peers' speedup is known.
    pub(crate) fn of(settings: &Settings, request: &Request) -> Option<WholeJob> {
        let (Settings { manifest, around, .. }, Source::Pretrained(model)) = (settings, &request.source)
        else {
            return None;
        };
        let (creator, other) = (around.lines.voter, around.lines.contributor);
        let time =
            |bytes: u64, rate: Rate| rate.limit().map_or(0.0, |rate| bytes as f64 * ON_A_LINE / rate as f64);
        let is_on_hub = Name::pinned_model(&model.folder).is_some();
        let published = if is_on_hub { 2 * original::shape(manifest)?.parameter_count() as u64 } else { 0 };
        let stored = manifest.origin.base().map_or(4 * manifest.model.parameters(), |base| base.length);
        let is_from_hub = is_on_hub && !manifest.data.is_private();
        let others = f64::from(around.peers.contributors - 1);
        let download_seconds = match (is_from_hub, creator.up.limit().zip(other.up.limit())) {
            _ if others == 0.0 => 0.0,
            (true, _) => time(published, other.down),
            // The creator sends every byte once, and all uplinks together carry the other copies.
            (false, uplinks) => {
                let all = uplinks.map_or(0.0, |(first, each)| {
                    others * stored as f64 * ON_A_LINE / (first as f64 + others * each as f64)
                });
                all.max(time(stored, creator.up)).max(time(stored, other.down))
            }
        };
        let step = f64::from(manifest.training.batch) * f64::from(manifest.model.context());
        let by_one = around.tokens as f64 / (around.steps_per_second * step);
        // With an early invitation, the others download from the Hub while the creator does.
        let first = time(published, creator.down);
        let later = if is_from_hub { (download_seconds - first).max(0.0) } else { download_seconds };
        let alone = later.min(by_one);
        let together = (1.0 - alone / by_one) * plan(manifest, around).pace.seconds;
        Some(WholeJob {
            bytes: if is_from_hub { published } else { stored },
            is_from_hub,
            download_seconds,
            seconds: first + later + together,
            seconds_alone: first + (alone + together * settings.speedup?.machines) / lead(settings, request),
        })
    }

    pub(crate) fn speedup(&self) -> f64 {
        self.seconds_alone / self.seconds
    }

    /// The estimate as a sentence without its full stop.
    pub(crate) fn text(&self) -> String {
        let [whole, download, alone] = [self.seconds, self.download_seconds, self.seconds_alone]
            .map(|seconds| duration(Duration::from_secs(seconds.ceil() as u64)));
        let source = if self.is_from_hub { "the Hub" } else { "the creator and each other" };
        format!(
            "The whole job takes about {whole}, including {download} in which the others download the model ({}) from {source}. The \
             fastest member alone needs {alone} for the same loss, so the speedup is {:.1}",
            bytes(self.bytes),
            self.speedup()
        )
    }
}
