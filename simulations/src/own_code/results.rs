//! Ends the scripts of a run, and gives their metrics, their model and their output.

use std::path::Path;

use driftless_external_trainer::metrics::{Metrics, Reports};
use driftless_protocol::agreed::block::Height;
use driftless_protocol::session::event::Ending;
use serde_json::{Value, json};

use super::launcher::{shown, tail};
use super::process::LOG;
use crate::peer::Peer;
use crate::world::{Validation, World};

/// The results keep this much of the end of a script's output.
const MAX_LOG_BYTES: u64 = 1 << 22;

impl Peer {
    pub(super) fn has_left(&self) -> bool {
        self.ending().is_some_and(|ending| ending != Ending::Complete)
    }
}

impl World {
    /// Gives every script the final model, takes its reports on that, and lets it run to its end. The scripts take turns, since
    /// they may write to the same files.
    pub(crate) fn finish_scripts(&mut self) -> Result<(), String> {
        let (state, sites, mut reports) = (self.certified().clone(), self.training_sites(), Vec::new());
        for peer in 0..self.peers.len() {
            let is_complete = !self.peers[peer].has_left();
            if let Some(script) = &mut self.peers[peer].script {
                reports.extend(script.end(is_complete, &state)?.map(|report| (peer, report)));
                self.judge(peer, &[], &sites);
            }
        }
        while !reports.is_empty() {
            for (peer, report) in &reports {
                self.own.pool(*peer).add(
                    self.peers[*peer].key,
                    state.clone(),
                    report.clone(),
                    state.control.height,
                );
            }
            for (peer, _) in std::mem::take(&mut reports) {
                self.judge(peer, &[], &[]);
                let Some(script) = &mut self.peers[peer].script else { continue };
                self.own.pool(peer).inform(&mut script.port.validated());
                script.port.answer_final_report();
                reports.extend(script.next_final_report(&state)?.map(|report| (peer, report)));
            }
        }
        Ok(())
    }

    /// The states that the scripts have measured, each at the time when it was certified. The final one is at the run's end.
    pub(crate) fn script_curve(&self) -> Vec<Validation> {
        let point = |(height, reports): (&Height, &Reports)| {
            let mean = Metrics::mean(reports.values())?;
            let decided = height.checked_sub(1).and_then(|index| self.decided.get(index as usize));
            let (at, bytes_sent) = match *height == self.certified().control.height {
                true => (self.now.0, self.bytes_sent()),
                false => decided.map_or((0, 0), |decided| (decided.at.0, decided.sent)),
            };
            Some(Validation {
                seconds: at as f64 / 1e6,
                height: *height,
                tokens: decided.map_or(0, |decided| decided.tokens),
                bytes_sent,
                loss: Some(mean.loss.into()),
                accuracy: mean.accuracy.map(f64::from),
            })
        };
        self.own.measured.iter().filter_map(point).collect()
    }

    /// Adds the named metrics to a summary of [`World::script_curve`].
    pub(crate) fn add_script_metrics(&self, summary: &mut Value) {
        let named = |reports: &Reports| json!(Metrics::mean(reports.values()).unwrap_or_default().named);
        for (point, reports) in
            summary["validation"].as_array_mut().into_iter().flatten().zip(self.own.measured.values())
        {
            point["metrics"] = named(reports);
            point["peers"] = reports.len().into();
        }
        if let Some(reports) = self.own.measured.get(&self.certified().control.height) {
            summary["validation_metrics"] = named(reports);
        }
    }

    /// What a reader of the results must know about the scripts.
    pub(crate) fn script_warning(&self) -> Option<String> {
        let (script, _) = self.own.script_of(0)?;
        let metrics = match self.own.measured.get(&self.certified().control.height).map(Reports::len) {
            None if self.own.measured.is_empty() => Some("the script reports no metrics, so the results have only its training loss; report some with peer.validate()".into()),
            None => Some("the script has not validated the final model; do that after its loop, inside `with peer`".into()),
            Some(sites) => (sites < script.peers && self.charter.manifest.data.is_private())
                .then(|| format!("the final metrics cover only {sites} of the {} sites", script.peers)),
        };
        let left = self.own.left.first().map(|first| {
            format!(
                "{} of the scripts, such as that of peer {first}, left their loop before the session's end. Their peers kept voting, \
                 whereas real ones would stop; use peer.end() to end a session early",
                self.own.left.len()
            )
        });
        left.or(metrics)
    }

    /// The end of what the script of peer 0 has printed.
    pub(crate) fn script_output(&self) -> Option<String> {
        self.own.script_of(0).map(|(_, folder)| shown(&folder.join(LOG)))
    }

    /// Writes the final model into `out`, as peer 0 would export it.
    pub(crate) fn save_script_model(&self, out: &Path) -> Result<(), String> {
        let (script, folder) = self.own.script_of(0).ok_or("the simulation has no script")?;
        script.export(&self.charter, self.certified(), &folder, out)
    }

    /// Writes each script's output into the folder of a run.
    pub(crate) fn save_script_output(&self, run: &Path) -> Result<(), String> {
        let path = run.join("script-output");
        let write = || -> std::io::Result<()> {
            std::fs::create_dir(&path)?;
            for (peer, (_, folder)) in
                (0..self.peers.len()).map_while(|peer| self.own.script_of(peer)).enumerate()
            {
                // A peer that never started has no output.
                let text = tail(&folder.join(LOG), MAX_LOG_BYTES).unwrap_or_default();
                std::fs::write(path.join(format!("peer-{peer}.log")), text)?;
            }
            Ok(())
        };
        if self.own.has_script() {
            write().map_err(|error| format!("{}: {error}", path.display()))
        } else {
            Ok(())
        }
    }
}
