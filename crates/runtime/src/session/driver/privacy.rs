//! Reports to the site's privacy records what the session knows: who can fetch updates, and signs of another copy of the folder.

use std::collections::BTreeMap;

use driftless_protocol::session::event::{Event, Waiting};
use driftless_protocol::session::{Hold, Obstacle};

use super::Driver;
use crate::privacy::OwnNoise;
use crate::session::wait::{Matter, Wait};

impl Driver {
    /// Runs before the session's outputs are acted on. A failed write is tried again the next time.
    pub(super) fn update_privacy_records(&self) {
        let site = &self.parts.site;
        if !site.is_audited() {
            return;
        }
        let (control, me) = (&self.session.state().control, self.parts.control.key());
        let counted = control.member(&me).map_or(0, |member| u64::from(member.counted));
        let twin = site.budget().is_some()
            && matches!(
                self.session.obstacle(self.now()),
                Some(Obstacle::Twin | Obstacle::Plain(Waiting::Barred))
            );
        let members = control.members.iter().map(|member| member.key).chain(control.seats.iter().copied());
        let admissions =
            self.parts.members.admissions().map(|admissions| admissions.admitted()).unwrap_or_default();
        let invited = admissions.into_iter().chain(self.parts.charter.token_issuer());
        let peers = members.map(|key| (key, true)).chain(invited.map(|key| (key, false)));
        let observed = site.observe(control.height, counted, twin);
        if let Err(error) = observed.and(site.add_recipients(peers.filter(|(key, _)| *key != me))) {
            tracing::warn!("the privacy records cannot be written: {error}");
        }
    }

    /// Tells the user of each other member that has declared its noise since the last call.
    pub(super) async fn report_noise(&mut self) {
        let (declarations, me) = (self.session.state().control.declarations(), self.parts.control.key());
        let noisy: BTreeMap<_, _> =
            declarations.iter().filter_map(|(member, declared)| Some((*member, declared.noise?))).collect();
        let known = std::mem::replace(&mut self.noisy, noisy.clone());
        for (member, noise) in
            noisy.into_iter().filter(|(member, noise)| *member != me && known.get(member) != Some(noise))
        {
            self.report(Event::AddsNoise { member, noise }).await;
        }
    }

    pub(super) fn own_noise(&self) -> OwnNoise {
        OwnNoise::new(self.parts.site.budget().is_some(), &self.parts.charter.manifest)
    }

    /// Replaces the reason for a wait if the site itself holds back its updates.
    pub(super) fn explain_hold(&self, wait: Wait) -> Wait {
        let (matter, what, advice) = match self
            .session
            .hold()
            .filter(|_| matches!(wait.matter, Matter::Draw | Matter::Lease))
        {
            Some(Hold::Alone) => (
                Matter::Beginning,
                "this site is the only member, and keeps its privacy budget until another one joins".into(),
                "others join with the invitation that `driftless invite` prints",
            ),
            Some(Hold::Unexpected(key)) => (
                Matter::Stopped,
                format!("this site sends no updates, because {key} takes part and is not in --expect-sites"),
                "ask the creator to remove that key, or stop this program and `driftless join` again with a list that has it",
            ),
            Some(Hold::Converged) => (
                Matter::Converged,
                "the validation loss has stopped improving, so training has finished".into(),
                "this peer stays online for sites that join later; `driftless resume` trains on, and `driftless stop` ends it",
            ),
            Some(Hold::Paused) => (
                Matter::Stopped,
                "the session's owner has paused training for all members".into(),
                "it resumes by itself when the owner runs `driftless change --resume`",
            ),
            _ => return wait,
        };
        Wait { matter, what, mends_itself: true, advice: vec![advice.into()], ..wait }
    }
}
