//! Pooled epochs: the length of a private session follows the rows of all its sites, whichever of them created it.
//!
//! The manifest's `stop_at` and `epoch_samples` are the creator's estimates, and their ratio E is the number of epochs. A site that
//! joins after `since` tokens would be through its rows at `since + E * rows`. The end is the mean of those, weighted by the rows
//! as the updates are, so the model moves as far as with FedAvg's local epochs. Where the sites' tokens add up, as with
//! texts, `since` plays no part.

use super::block::Work;
use super::charter::Charter;
use super::membership::ControlPage;
use crate::basics::identity::PeerKey;

/// The latest end, as in a manifest.
const MAX_END: u128 = 1 << 60;

impl Charter {
    /// The counted samples of one epoch, once they follow from the sites' rows.
    pub fn pooled_epoch(&self, control: &ControlPage) -> Option<u64> {
        let (epoch, end) = self.estimated_length()?;
        let sites: Vec<_> = control.sites.iter().filter(|site| site.rows > 0).collect();
        if sites.is_empty() {
            return None;
        }
        // Scripts report distinct rows, which an epoch may repeat. All are taken to repeat them as often as the creator's.
        let creator = self.token_issuer().filter(|_| self.manifest.model.is_external());
        let creator = sites.iter().find(|site| Some(site.key) == creator);
        let estimated_rows = creator.map_or(epoch, |site| site.rows.into());
        let (mut weight, mut rows, mut missed) = (0_u128, 0_u128, 0_u128);
        for site in &sites {
            let own = u128::from(site.rows);
            weight += own;
            rows += own * own;
            missed += own * u128::from(site.since);
        }
        let samples = rows.saturating_mul(epoch) / estimated_rows;
        let samples = match self.counts_rounds() {
            true => samples.saturating_add(missed.saturating_mul(epoch) / end),
            // The tokens of all sites add up.
            false => samples.saturating_mul(sites.len() as u128),
        };
        let samples = samples.div_ceil(weight);
        Some(samples.clamp(1, MAX_END) as u64)
    }

    /// The end that has replaced the manifest's: the owner's, or else that of the pooled epochs.
    pub fn moved_end(&self, control: &ControlPage) -> Option<u64> {
        control.changed_end().or_else(|| {
            let (epoch, end) = self.estimated_length()?;
            Some((u128::from(self.pooled_epoch(control)?) * end / epoch).clamp(1, MAX_END) as u64)
        })
    }

    /// The manifest's epoch and end, if epochs are pooled. Neither is zero.
    fn estimated_length(&self) -> Option<(u128, u128)> {
        Some((self.features.pooled_epochs?.into(), self.manifest.stop_at?.into()))
    }

    /// Adds a site's rows to the epoch, before its `work` is counted. An end that the owner has set stays, and so does one
    /// over which a site spreads a record-level privacy budget.
    pub(crate) fn pool_rows(&self, control: &mut ControlPage, site: PeerKey, work: &Work) {
        if self.features.pooled_epochs.is_some() && control.changed_end().is_none() {
            let is_fixed =
                control.declarations().iter().any(|(_, one)| one.noise.is_some_and(|noise| noise.per_record));
            let rows = u32::try_from(work.samples.len().max(1)).unwrap_or(u32::MAX);
            // Listed without rows, it does not count as a late site once that budget has gone.
            control.add_site(site, if is_fixed { 0 } else { rows });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::block::Change;
    use crate::agreed::committee::Committee;
    use crate::agreed::manifest::{Admission, Data, EXTENSIBLE_RULES, Manifest, SiteSettings, Weight};
    use crate::agreed::membership::{Declaration, Noise};
    use crate::basics::identity::Signer;
    use crate::basics::positions::Positions;
    use crate::model::{ExternalShape, Model};

    fn key(site: u8) -> PeerKey {
        Signer::from_seed([site; 32]).key()
    }

    /// Site 0 creates a session of texts, with ten tokens for each of the `samples` that it expects.
    fn texts(samples: u64) -> (Charter, ControlPage) {
        let data = Data::Private { max_tokens_per_slot: 1 << 20 };
        let mut manifest =
            Manifest::preset("gpt:tiny").unwrap().manifest(Committee::SoleVoter { key: key(0) }, data);
        (manifest.name, manifest.rules, manifest.stop_at) =
            ("epochs".into(), EXTENSIBLE_RULES, Some(10 * samples));
        manifest.admission = Admission::Invitation { issuer: key(0) };
        (manifest.pooled_epochs, manifest.epoch_samples) = (true, Some(samples));
        manifest.max_site_weight = Some(u32::MAX);
        let charter = Charter::new(manifest).unwrap();
        let control = charter.genesis_control();
        (charter, control)
    }

    /// Site 0 creates a script's session of ten epochs.
    fn script(samples: u64) -> (Charter, ControlPage) {
        let (mut charter, control) = texts(samples);
        charter.manifest.model = Model::External(ExternalShape { parameters: 8, creator_group_size: 1 });
        charter.manifest.data =
            Data::Sites(SiteSettings { weight: Weight::Rows { at_most: u32::MAX }, start_with: 1 });
        (charter, control)
    }

    /// Returns the end after these sites have reported their rows.
    fn count((charter, control): &mut (Charter, ControlPage), sites: &[(u8, u32)]) -> u64 {
        for (site, rows) in sites {
            let work = Work { steps: 1, tokens: 1, samples: Positions::range(0, *rows), speed: 1 };
            charter.pool_rows(control, key(*site), &work);
        }
        assert_eq!(&ControlPage::from_bytes(&control.to_bytes()).unwrap(), control);
        charter.stop_at(control).unwrap()
    }

    #[test]
    fn the_end_is_the_same_for_every_creator() {
        // An epoch is a quarter of 100 and three quarters of 300.
        for [own, other] in [[100, 300], [300, 100]] {
            let mut session = script(own.into());
            assert_eq!(count(&mut session, &[]), u64::from(10 * own));
            assert_eq!(count(&mut session, &[(0, own), (1, other)]), 2500);
            assert_eq!(session.0.schedule_tokens(&session.1), 2500);
            assert_eq!(count(&mut texts(u64::from(4 * own)), &[(0, own), (1, other)]), 5000);
        }
    }

    #[test]
    fn a_late_site_moves_the_end_by_its_weight_and_counts_once() {
        let mut session = script(3000);
        assert_eq!(count(&mut session, &[(0, 3000)]), 30_000);
        session.1.counted_tokens = 26_000;
        // The first would end at 30,000, and the second, with a quarter of the weight, at 36,000.
        assert_eq!(count(&mut session, &[(0, 3000), (1, 1000)]), 31_500);
        session.1.counted_tokens = 28_000;
        assert_eq!(count(&mut session, &[(1, 5)]), 31_500);
        session.1.rewind_schedule(1000);
        assert_eq!(count(&mut session, &[]), 25_250);
    }

    #[test]
    fn repeated_rows_do_not_shorten_a_session() {
        let mut session = script(1000);
        assert_eq!(count(&mut session, &[(0, 20)]), 10_000);
        assert_eq!(count(&mut session, &[(1, 60)]), 25_000);
    }

    #[test]
    fn the_owner_and_a_record_level_budget_fix_the_end() {
        let (mut changed, mut protected) = (script(100), script(100));
        changed.1.record(Change::End(700));
        assert_eq!(count(&mut changed, &[(0, 100), (1, 3000)]), 700);
        let noise = Some(Noise { per_record: true, epsilon: 1.0_f32.to_bits() });
        protected.1.declare(key(1), Declaration { noise, ..Declaration::default() });
        assert_eq!(count(&mut protected, &[(0, 100), (1, 3000)]), 1000);
        protected.1.declare(key(1), Declaration::default());
        protected.1.counted_tokens = 900;
        assert_eq!(count(&mut protected, &[(0, 100)]), 1000);
    }

    #[test]
    fn the_largest_claim_does_not_overflow() {
        assert_eq!(count(&mut script(1 << 56), &[(0, 1), (1, u32::MAX)]), 1 << 60);
    }
}
