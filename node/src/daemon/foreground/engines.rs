//! Chooses the engine of each session, and restarts or replaces PyTorch if it fails.

use super::hosted::Hosted;
use super::{Foreground, TICK};
use crate::daemon::saved;
use crate::error::CommandError;
use crate::pytorch::{self, Awaited, EngineName, Failure, Inputs, Trainer};
use crate::terminal::output::Output;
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
            let settings = settings?;
            let wanted = settings.engine;
            let choice = pytorch::choose(&manifest, &folder, wanted, (&device, may_vote)).await?;
            if choice.is_none()
                && wanted.unwrap_or_default() == EngineName::Auto
                && pytorch::has_failed(&folder)
            {
                tracing::info!(
                    "PyTorch failed to start before, so the built-in engine trains; --engine pytorch tries it again"
                );
            }
            Ok(choice.map(|choice| Trainer::new(choice, settings.pytorch())))
        }
    }

    /// Starts the trainer's process, if this session has one.
    pub(super) fn start_trainer(&mut self, dir: &std::path::Path, output: Output) {
        if let Some(trainer) = &mut self.trainer {
            trainer.start(dir, &self.folder, &self.manifest, &self.options.compute.device, output);
        }
    }

    /// Ends a trainer that hangs. Returns the failure of one that the session still needs.
    fn watch_trainer(&mut self) -> Option<Failure> {
        let (is_finished, running) = (self.is_finished(), self.running.as_ref()?);
        let (trainer, is_closing) = (self.trainer.as_mut()?, running.is_closing || self.is_ending);
        let awaited = running.control.script().and_then(|port| {
            if port.has_script() { port.open_exchange().map(Awaited::Answer) } else { Some(Awaited::Start) }
        });
        trainer.watch(awaited, is_closing, TICK);
        if is_closing || is_finished { None } else { trainer.failure(&self.folder) }
    }
}

impl Foreground {
    /// Starts a trainer that has failed again, or restarts its session with the built-in engine, or else ends that.
    pub(super) async fn supervise_trainers(&mut self) {
        let failed = self
            .sessions
            .iter_mut()
            .filter_map(|(session, hosted)| Some((*session, hosted.watch_trainer()?)));
        for (session, Failure { reason, may_restart }) in failed.collect::<Vec<_>>() {
            let Some(hosted) = self.sessions.get_mut(&session) else { continue };
            let consequence = if may_restart {
                hosted.start_trainer(self.node.folder().path(), self.output);
                "it starts again from its checkpoint"
            } else if hosted.trainer.take_if(|trainer| trainer.choice.has_fallback).is_some() {
                hosted.must_restart = true;
                "the built-in engine takes over"
            } else {
                let text = format!("PyTorch has failed ({reason}); `driftless run` tries again");
                self.failure.get_or_insert(CommandError::Failed(text));
                self.end(session).await;
                continue;
            };
            let text = format!("PyTorch has failed ({reason}), so {consequence}");
            let line = Line {
                session: Some(hosted.id.clone()),
                at: hosted.seconds(),
                ..Line::new(Report::Warning { text })
            };
            self.say(line);
        }
    }
}
