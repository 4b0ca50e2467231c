//! Pools the scripts' metrics with the node's rules. A report reaches all sites at once, and takes no bandwidth.

use driftless_external_trainer::Validated;
use driftless_external_trainer::metrics::{
    Candidate, Candidates, Criterion, Metrics, Plateau, Reports, Verdict, height_of,
};
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::block::Height;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::agreed::state::State;

/// The metrics of all sites with their own data, or of one peer with the shared dataset.
pub(super) struct Pool {
    candidates: Candidates,
    plateau: Plateau,
    /// Each site's latest report.
    latest: Reports,
    /// The reports on the state that was judged last.
    judged: Reports,
    /// The number of states that were judged after the best one.
    pub since_best: u32,
}

impl Pool {
    pub(super) fn new(manifest: &Manifest) -> Pool {
        let plateau = Plateau::after(Reports::new(), None, Criterion::of(manifest));
        Pool {
            candidates: Candidates::default(),
            plateau,
            latest: Reports::new(),
            judged: Reports::new(),
            since_best: 0,
        }
    }

    pub(super) fn add(&mut self, site: PeerKey, state: State, metrics: Metrics, head: Height) {
        self.latest.insert(site, metrics.clone());
        self.candidates.add(site, metrics, Some(state), head);
    }

    /// Judges the states on which none of the `awaited` sites will report, and returns their reports. A state is skipped if one
    /// of the `present` sites validates, but has not measured it.
    pub(super) fn judge(
        &mut self,
        head: &State,
        awaited: &[PeerKey],
        present: &[PeerKey],
    ) -> Vec<(Height, Reports)> {
        let mut all = Vec::new();
        self.candidates.follow(head);
        while let Some((height, Candidate { reports, .. })) =
            self.candidates.take(head, awaited, &self.latest)
        {
            let mut missing = self
                .judged
                .iter()
                .filter(|(site, _)| !reports.contains_key(*site) && present.contains(*site));
            if missing.any(|(_, last)| !self.candidates.has_lapsed(last.height, height)) {
                continue;
            }
            let is_new = height_of(&self.judged) < Some(height);
            match self.plateau.offer(&reports, 0, is_new) {
                Some(Verdict::Better | Verdict::Displaces) => self.since_best = 0,
                Some(_) => self.since_best += u32::from(is_new),
                None => {}
            }
            self.judged.clone_from(&reports);
            all.push((height, reports));
        }
        all
    }

    /// Gives a script the pooled metrics, and the state that the other sites have measured.
    pub(super) fn inform(&self, script: &mut Validated) {
        script.wanted = self.candidates.most_measured(script.lent).cloned();
        script.set_pooled(&self.judged, self.since_best);
    }
}
