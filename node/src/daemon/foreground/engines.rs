//! Chooses the engine of each session, and replaces PyTorch if it fails.

use driftless_protocol::Hash;

use super::Foreground;
use super::hosted::Hosted;
use crate::daemon::saved;
use crate::error::CommandError;
use crate::pytorch::{self, EngineName, Inputs, Trainer};
use crate::terminal::report::{Line, Report};

impl Hosted {
    /// Resolves to the trainer that this session gets at its first start.
    pub(super) fn choose_engine(
        &self,
        dir: &std::path::Path,
    ) -> impl Future<Output = Result<Option<Trainer>, CommandError>> + use<> {
        let (manifest, folder, device) =
            (self.manifest.clone(), self.folder.clone(), self.options.compute.device.clone());
        // A session with a recipe can also be joined with a script, and is then resumed for that.
        let awaits_script =
            self.uses_script || (manifest.model.is_external() && Inputs::read(&folder).is_none());
        let is_open = !self.has_chosen_engine && self.options.contribute && !awaits_script;
        let may_vote = self.options.stand;
        let settings =
            saved::settings(&folder).and_then(|stored| self.typed.clone().or(stored).or_those_of(dir));
        async move {
            if !is_open {
                return Ok(None);
            }
            let wanted = settings?.engine;
            let choice = pytorch::choose(&manifest, &folder, wanted, (&device, may_vote)).await?;
            if choice.is_none()
                && wanted.unwrap_or_default() == EngineName::Auto
                && pytorch::has_failed(&folder)
            {
                tracing::info!(
                    "PyTorch failed to start before, so the built-in engine trains; --engine pytorch tries it again"
                );
            }
            Ok(choice.map(Trainer::new))
        }
    }
}

impl Foreground {
    /// Restarts a session whose trainer has failed with the built-in engine, or else ends it.
    pub(super) async fn replace_failed_trainers(&mut self) {
        let mut failed: Vec<(Hash, String)> = Vec::new();
        for (session, hosted) in &mut self.sessions {
            let is_needed =
                hosted.running.as_ref().is_some_and(|running| !running.is_closing) && !hosted.is_ending;
            let is_needed = is_needed && !hosted.is_finished();
            let trainer = hosted.trainer.as_mut().filter(|_| is_needed);
            failed.extend(
                trainer.and_then(|trainer| trainer.failure(&hosted.folder)).map(|reason| (*session, reason)),
            );
        }
        for (session, reason) in failed {
            let Some(hosted) = self.sessions.get_mut(&session) else { continue };
            if hosted.trainer.take_if(|trainer| trainer.choice.has_fallback).is_some() {
                hosted.must_restart = true;
                let text = format!("PyTorch has failed ({reason}), so the built-in engine takes over");
                let line = Line {
                    session: Some(hosted.id.clone()),
                    at: hosted.seconds(),
                    ..Line::new(Report::Warning { text })
                };
                self.say(line);
            } else {
                let text = format!(
                    "PyTorch has failed ({reason}) for the reason above; `driftless run` tries again"
                );
                self.failure.get_or_insert(CommandError::Failed(text));
                self.end(session).await;
            }
        }
    }
}
