//! What a session does, as far as that depends on its rules. Other code asks here, and never compares the number.

use super::{
    Admission, Data, EXTENSIBLE_RULES, Manifest, Pacing, PlannedLink, STRICT_RULES, TABLE_RULES, TimedRounds,
    Weight,
};
use crate::method::{Combine, Method, masking};

/// One answer for each behaviour that differs between versions of the rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Features {
    /// Only members and invited peers receive the session's messages and data.
    pub closed: bool,
    /// A delegate can revoke only the tickets that it signed.
    pub revocation_by_issuer: bool,
    /// Secure aggregation uses a roster and fresh keys in every round.
    pub round_keys: bool,
    /// A masked sum has all sites of its roster, so that their masks cancel and no shares are needed.
    pub whole_rosters: bool,
    /// Contributions are clipped chunk by chunk.
    pub chunk_clipping: bool,
    /// Voters spot-check contributions, and ban members that fail.
    pub spot_checks: bool,
    /// Members may declare their noise.
    pub declarations: bool,
    /// The table is split by the hashes of its rows, and read in the dialect of rules 6, in which 25% is 0.25 and times are in UTC.
    pub normalized_cells: bool,
    /// Peers validate the table's model while they train, and keep the best one.
    pub validation: bool,
    /// Training stops when the validation loss no longer improves.
    pub early_stopping: bool,
    /// A site may protect each of its records with DP-SGD.
    pub record_privacy: bool,
    /// The text dataset may be stored as tokens or in shards, with its documents separated by the model's special tokens.
    pub token_datasets: bool,
    /// The manifest and the control page each have a list of extensions.
    pub extensions: bool,
    /// Invitations can be restricted and revoked, and members removed.
    pub revocations: bool,
    /// The first four seats go to invited candidates after two counted slots.
    pub quick_seats: bool,
    /// A fast member's tokens count towards the schedule beyond twice the median.
    pub full_work: bool,
    /// They also count in full in the mean, which weak updates do not shorten. Open sessions keep their bounds instead.
    pub full_weights: bool,
    /// A member's leases follow the work that it has delivered, and only they limit how far it trains ahead.
    pub growing_leases: bool,
    /// Members contribute at the same times, and not after the same number of steps, until the owner sets a period.
    pub timed_rounds: Option<TimedRounds>,
    /// A merge of Streaming DiLoCo keeps the steps since the contribution in full. In a timed round those may be a whole round's.
    pub keeps_steps: bool,
    /// How sites with their own data are weighted, unless it is by their tokens.
    pub site_weight: Option<Weight>,
    /// The owner can roll back, combine changes and reset the voters, and votes alone while too few others can. States list their
    /// ancestors, and updates are bounded by those of recent rounds.
    pub recovery: bool,
    /// TernLoCo's contributors stay selected while they are counted, and further members only take the places of others. In an open
    /// session they take turns regardless, since a few keys could otherwise keep everybody out.
    pub reserves: bool,
    /// Blocks come no faster than peers with this link can follow. It applies to periodic updates from a shared dataset.
    pub planned_link: Option<PlannedLink>,
    /// The session is not closed, but its messages and data are only for peers that have an invitation or its manifest.
    pub invited_readers: bool,
    /// Such a session asks for an invitation that is still valid, and not for the manifest. Its members can invite followers.
    pub revocable_readers: bool,
    /// The end and the schedule follow the rows that invited sites report. The manifest's are for epochs of this many samples.
    pub pooled_epochs: Option<u64>,
    /// A step of SPSA or FZOO takes any number of invited members and grows with them. Only steps that have an effect are counted.
    pub flexible_steps: bool,
}

impl Features {
    /// Whether any peer that connects can read the session, without an invitation.
    pub fn is_public(&self) -> bool {
        !self.closed && !self.invited_readers
    }

    /// Whether a revocation or a ban also ends the right to read the session.
    pub fn revokes_reading(&self) -> bool {
        self.closed || self.revocable_readers
    }
}

impl Manifest {
    /// Whether the extension `full_work` is set and applies: the session averages updates from a shared dataset.
    pub(crate) fn counts_full_work(&self) -> bool {
        self.full_work
            && !self.data.is_private()
            && self.method.averaged_codec().is_some()
            && matches!(self.combine, Combine::Mean | Combine::EncodedMean(_))
    }

    /// The number of members that must join before training starts.
    pub fn required_members(&self) -> u16 {
        self.min_members.max(self.data.start_with())
    }

    /// What the session counts as tokens, in the plural.
    pub fn unit(&self) -> &'static str {
        match self.data.schema() {
            Some(_) if self.method.is_exact() => "rounds",
            Some(_) => "rows",
            None => "tokens",
        }
    }

    /// The most sites in a masked sum.
    pub fn max_masked_sites(&self) -> usize {
        if self.whole_rosters { masking::MOST } else { masking::MOST_WITH_SHARES }
    }

    /// Whether a member takes further steps on a fragment while its update is under way.
    pub fn trains_during_exchanges(&self) -> bool {
        matches!(self.method, Method::StreamingDiLoCo(_) | Method::TernLoCo(_))
            && self.method.overrun_steps() > 0
    }

    /// Whether a merge overwrites most of the steps that were taken during its exchange, although they are counted. The extension
    /// `keeps_steps` prevents that.
    pub fn overwrites_steps(&self) -> bool {
        matches!(&self.method, Method::StreamingDiLoCo(method) if method.overwrites_steps())
            && !self.features().keeps_steps
    }

    /// Sets the extension `keeps_steps` if a new session needs it, and its rules allow extensions.
    pub fn keep_steps(&mut self) {
        if self.overwrites_steps() && self.features().extensions {
            self.keeps_steps = true;
        }
    }

    /// The warning for a session that [overwrites steps](Self::overwrites_steps).
    pub fn overwriting_warning(&self) -> Option<String> {
        self.overwrites_steps().then(|| {
            format!(
                "with alpha = {}, each merge overwrites steps that were taken during its exchange, although they are counted. Create \
                 the session with tau = 0 and max_overrun = \"strict\", or under rules 7 with the extension keeps_steps",
                self.method.alpha()
            )
        })
    }

    /// The extension `lookahead`, if it applies. The residual has to offset it.
    pub(crate) fn lookahead(&self) -> Option<f32> {
        let Method::TernLoCo(method) = &self.method else { return None };
        self.lookahead.filter(|_| method.beta >= 0.125)
    }

    /// The share of the extension `crowd_warmup` that has passed after this many counted `tokens`, while it lasts.
    pub(crate) fn warming_up(&self, tokens: u64) -> Option<f32> {
        let share = tokens as f32 / (self.crowd_warmup? * self.training.budget_tokens as f32);
        (share < 1.0).then_some(share)
    }

    /// The extension `epoch_samples`, if `pooled_epochs` is set and applies. In an open session, any peer could move the end.
    fn pooled_epochs(&self, weight: Option<Weight>) -> Option<u64> {
        let applies = matches!(weight, Some(Weight::Rows { .. }))
            && self.admission != Admission::Open
            && !self.method.is_lockstep();
        self.epoch_samples.filter(|_| self.pooled_epochs && applies)
    }

    /// What a session with this manifest does. A [`Charter`](crate::agreed::charter::Charter) has it ready.
    pub fn features(&self) -> Features {
        let strict = self.rules >= STRICT_RULES;
        let table = strict && self.data.schema().is_some() && !self.old_table_reading;
        let screened = strict && self.averages_unknown_members();
        let (closed, owner) = (self.rules >= TABLE_RULES && self.is_for_members(), self.owner);
        let invited_readers = self.invited_readers && self.admission != Admission::Open && !closed;
        let full_work = self.counts_full_work();
        let overlaps = self.trains_during_exchanges();
        let timed_rounds =
            self.timed_rounds.filter(|_| full_work && overlaps && self.pacing == Pacing::Uniform);
        let site_weight = match &self.data {
            Data::Private { .. } if !self.method.is_lockstep() => {
                self.max_site_weight.map(|at_most| Weight::Rows { at_most })
            }
            data => data.site_settings().map(|sites| sites.weight),
        };
        Features {
            recovery: self.recovery && owner.is_some(),
            reserves: self.reserves && self.admission != Admission::Open,
            planned_link: self
                .planned_link
                .filter(|_| self.method.has_periodic_slots() && !self.data.is_private() && !self.is_masked()),
            site_weight,
            flexible_steps: self.flexible_steps && self.method.is_lockstep(),
            pooled_epochs: self.pooled_epochs(site_weight),
            full_work,
            full_weights: full_work && !screened,
            growing_leases: full_work && self.method.trains_on() || timed_rounds.is_some(),
            timed_rounds,
            keeps_steps: matches!(self.method, Method::StreamingDiLoCo(_))
                && (timed_rounds.is_some() || self.keeps_steps),
            closed,
            invited_readers,
            revocable_readers: invited_readers && self.revocable_readers && owner.is_some(),
            revocation_by_issuer: strict,
            round_keys: strict && self.is_masked(),
            whole_rosters: self.whole_rosters && self.is_masked(),
            chunk_clipping: screened,
            spot_checks: screened,
            declarations: strict,
            normalized_cells: table,
            validation: table && !self.method.is_exact(),
            early_stopping: table && self.stop_at.is_none(),
            record_privacy: table && self.data.is_private(),
            token_datasets: strict && self.model.is_of_texts(),
            extensions: self.rules >= EXTENSIBLE_RULES,
            revocations: closed || owner.is_some(),
            quick_seats: owner.is_some() && self.admission != Admission::Open,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PeerKey;
    use crate::agreed::committee::Committee;

    #[test]
    fn the_warmup_of_the_peers_factor_lasts_for_its_share_of_the_schedule() {
        let (committee, data) =
            (Committee::SoleVoter { key: PeerKey::default() }, Data::Private { max_tokens_per_slot: 1 });
        let mut manifest = Manifest::preset("gpt:tiny").unwrap().manifest(committee, data);
        assert_eq!(manifest.warming_up(0), None);
        (manifest.crowd_warmup, manifest.training.budget_tokens) = (Some(0.5), 800);
        assert_eq!([0, 100, 400].map(|tokens| manifest.warming_up(tokens)), [Some(0.0), Some(0.25), None]);
    }
}
