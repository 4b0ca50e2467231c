//! Checks that no member has more influence on the parameters than the manifest allows. The limits are
//! recomputed independently from the manifest, the block and the control page before it.
//!
//! - A slot counts each member at most once, and only selected members that are not banned.
//! - A claim covers at most the largest work of `max_lag + 2` slots (H, or the manifest's largest number
//!   of steps), has no more tokens than its steps can contain, and on stream 0 uses each sample of the
//!   member's leases at most once.
//! - A contribution's weight is its claim, capped by its leases and by twice the slot's median. Exactly
//!   that much is added to the session's tokens. Sites that are weighted by their rows have that weight
//!   instead, up to the manifest's cap. With `full_work`, up to eight medians are added to the tokens, and the
//!   median caps nothing unless the session is open and clipped.
//! - If not all members are selected, those with fewer than 8 counted slots get at most a quarter of the
//!   positions, or those that the others leave. With `reserves`, that applies to the free positions: counted members
//!   keep theirs, and one candidate with twice a voter's bandwidth may take a position.
//! - A block admits at most 16 members, and a session 4096. Each member leases at most one slot's
//!   largest work beyond the open slots, or beyond the periods that it may train ahead. A growing lease
//!   may instead reach twelve times the work that the block counts.
//!
//! The shuffle that selects members is repeated by the fold checker. This one checks only how many are
//! selected, and of which kind.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use driftless_protocol::agreed::block::{Block, Closing, Counted, Item};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Admission, Held, Pacing, Weight};
use driftless_protocol::agreed::membership::{ControlPage, Draw, Lease, Member};
use driftless_protocol::agreed::transition::{Aggregation, Part};
use driftless_protocol::basics::identity::PeerKey;
use driftless_protocol::method::Method;

/// Members that one block admits.
const ADMITTED: usize = 16;
/// Members of a session.
const MEMBERS: usize = 4096;
/// A member that was counted in fewer slots is a newcomer.
const NEWCOMER: u32 = 8;
/// Newcomers get one in this many of the selected positions.
const SHARE: usize = 4;

/// The checker, with the configuration that sets the limits.
#[derive(Debug)]
pub(super) struct Influence {
    charter: Arc<Charter>,
}

/// A block, what it follows and what it led to.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step<'a> {
    /// The control page before it.
    pub before: &'a ControlPage,
    /// The block.
    pub block: &'a Block,
    /// The control page after it.
    pub after: &'a ControlPage,
    /// The aggregated contributions, with their weights.
    pub aggregations: &'a [Aggregation],
}

impl Influence {
    /// A checker for a session with this charter.
    pub(super) fn new(charter: Arc<Charter>) -> Influence {
        Influence { charter }
    }

    /// A block was certified.
    ///
    /// # Errors
    /// Whose influence is too large.
    pub(crate) fn observe(&self, step: Step<'_>) -> Result<(), String> {
        let Step { before, block, after, aggregations } = step;
        self.draws(before, block, &[], |draw| draw.members.is_none())?;
        // If turns are extended, the block that opens a slot selects for it before it changes the
        // members in any other way.
        if block.items.iter().all(|item| matches!(item, Item::Close(_) | Item::Roll(_))) {
            let first = aggregations.iter().filter(|aggregation| aggregation.slot.stream == 0);
            let counted: Vec<PeerKey> = first.flat_map(|one| &one.parts).map(|part| part.member).collect();
            let is_opened = |draw: &Draw| draw.members.is_some() && !before.has_draw(draw.ordinal);
            self.draws(after, block, &counted, is_opened)?;
        }
        let mut tokens = 0;
        for closing in block.closings() {
            let weights = self.closing(before, block, closing)?;
            if closing.slot.stream == 0 {
                // A round of sites counts the mean of their tokens.
                let sites = if self.charter.manifest.data.site_settings().is_some() {
                    weights.len() as u64
                } else {
                    1
                };
                tokens += weights.iter().map(|(_, tokens, _)| tokens / sites).sum::<u64>();
            }
            let parts = aggregations.iter().find(|aggregation| aggregation.slot == closing.slot);
            let parts = parts.map_or(&[][..], |aggregation| &aggregation.parts);
            let part = |part: &Part| (part.member, part.tokens, part.weight);
            let parts: Vec<(PeerKey, u64, u64)> = parts.iter().map(part).collect();
            if parts != weights {
                return Err(format!(
                    "{:?} is aggregated with weights that differ from its counted work",
                    closing.slot
                ));
            }
        }
        tokens += self.updates(block, after)?;
        // A script's scheduler cannot go back, so a rollback must leave its tokens as they are.
        let rewound = block.rollback().filter(|_| !self.charter.manifest.model.is_external());
        if after.counted_tokens != rewound.map_or(before.counted_tokens, |to| to.tokens) + tokens {
            let counted = after.counted_tokens as i128 - i128::from(before.counted_tokens);
            return Err(format!("{counted} tokens are counted, the block has {tokens}"));
        }
        self.members(before, block, after)
    }

    /// Tokens of the updates that a coordinator merges: those of a round are the mean of its members'.
    fn updates(&self, block: &Block, after: &ControlPage) -> Result<u64, String> {
        let Some(method) = self.charter.manifest.method.fedcompass() else { return Ok(0) };
        for merged in block.merged() {
            let rate = f64::from(f32::from_bits(merged.rate));
            if !(rate > 0.0 && rate <= method.alpha + 1e-6) || merged.steps > method.most_steps {
                return Err(format!(
                    "{} has weight {rate} for {} steps",
                    merged.member.short(),
                    merged.steps
                ));
            }
        }
        let clients = after.coordination().into_iter().flat_map(|known| &known.schedule.clients);
        let active = clients.filter(|client| !client.lost).count().max(1) as u64;
        let steps: u64 = block.merged().iter().map(|merged| u64::from(merged.steps)).sum();
        let step = u64::from(self.charter.manifest.training.batch) * self.charter.tokens_per_sample();
        Ok(steps * step / active)
    }

    /// The most steps between two contributions so far.
    fn largest_steps(&self, control: &ControlPage) -> u32 {
        match self.charter.manifest.pacing {
            Pacing::Uniform | Pacing::Decoupled { .. } => {
                control.changed_periods().fold(self.charter.manifest.method.period(), u32::max)
            }
            Pacing::Proportional { maximum, .. } => maximum,
        }
    }

    /// Checks the selections that this block records, after a round that has `counted` these members.
    fn draws(
        &self,
        before: &ControlPage,
        block: &Block,
        counted: &[PeerKey],
        settled: impl Fn(&Draw) -> bool,
    ) -> Result<(), String> {
        let most = usize::from(self.charter.manifest.max_contributors);
        for draw in before.draws.iter().filter(|draw| settled(draw)) {
            let selected = before.drawn(draw.ordinal, block.parent, most);
            let ordinal = draw.ordinal;
            let distinct = selected.windows(2).all(|pair| pair[0] < pair[1]);
            let members: Vec<&Member> = selected.iter().filter_map(|key| before.member(key)).collect();
            if !distinct
                || members.len() != selected.len()
                || selected.len() != before.members.len().min(most)
            {
                return Err(format!(
                    "{} were selected for ordinal {ordinal}, but the limit is {most} members",
                    selected.len()
                ));
            }
            let kept = if draw.members.is_some() { self.kept(before, counted, &members) } else { Vec::new() };
            let is_free = |member: &&Member| !kept.contains(&member.key);
            let is_new = |member: &&Member| member.counted < NEWCOMER;
            let newcomers = members.into_iter().filter(is_free).filter(is_new).count();
            let established = before.members.iter().filter(is_free).filter(|member| !is_new(member)).count();
            let free = most - kept.len();
            let share = free.div_ceil(SHARE).max(free.saturating_sub(established));
            if before.members.len() > most && newcomers > share {
                return Err(format!(
                    "{newcomers} newcomers among {free} selected for ordinal {ordinal}, but the limit is \
                     {share}"
                ));
            }
        }
        Ok(())
    }

    /// Those of the `selected` members that did not need a free position.
    fn kept(&self, control: &ControlPage, counted: &[PeerKey], selected: &[&Member]) -> Vec<PeerKey> {
        if !self.charter.features.reserves {
            return Vec::new();
        }
        let slowest = control.seats.iter().map(|key| control.uplink(key)).filter(|rate| *rate > 0).min();
        let (staying, others): (Vec<&Member>, Vec<&Member>) =
            selected.iter().partition(|member| counted.contains(&member.key));
        let fast = others.into_iter().find(|member| {
            let is_fast = slowest.is_some_and(|slowest| control.uplink(&member.key) / 2 >= slowest);
            is_fast && member.stands && member.counted < NEWCOMER
        });
        staying.into_iter().chain(fast).map(|member| member.key).collect()
    }

    /// Tokens of each counted contribution, and what it may weigh.
    fn closing(
        &self,
        before: &ControlPage,
        block: &Block,
        closing: &Closing,
    ) -> Result<Vec<(PeerKey, u64, u64)>, String> {
        let slot = closing.slot;
        let selected =
            before.drawn(slot.ordinal, block.parent, self.charter.manifest.max_contributors.into());
        let selected: BTreeSet<PeerKey> = selected.into_iter().collect();
        let mut seen = BTreeSet::new();
        let mut claims = Vec::new();
        for counted in &closing.counted {
            let member = before.members.get(usize::from(counted.member));
            let member =
                member.ok_or_else(|| format!("{slot:?} counts a contributor that is not a member"))?;
            let wrong = |what: &str| Err(format!("{} in {slot:?}: {what}", member.key.short()));
            if !seen.insert(member.key) {
                return wrong("counted twice");
            }
            if !selected.contains(&member.key) {
                return wrong("counted without being selected");
            }
            if before.convicted.contains(&member.key) {
                return wrong("counted after it was banned");
            }
            match self.claim(before, closing, counted, member) {
                Ok(tokens) => claims.push((member.key, tokens, u64::from(counted.work.steps))),
                Err(what) => return wrong(what),
            }
        }
        let mut sorted: Vec<u64> = claims.iter().map(|(_, tokens, _)| *tokens).collect();
        sorted.sort_unstable();
        let middle = sorted.len() / 2;
        // Twice the median: for an even number the sum of the two in the middle.
        let cap = match (sorted.get(middle), sorted.len() % 2) {
            (None, _) => 0,
            (Some(median), 1) => 2 * median,
            (Some(upper), _) => upper + sorted[middle - 1],
        };
        let features = self.charter.features;
        let cap = if features.full_work && !self.charter.manifest.averages_unknown_members() {
            u64::MAX
        } else if features.flexible_steps {
            // In an open session, only the steps that half of the selected members took have an effect.
            let is_invited = self.charter.manifest.admission != Admission::Open;
            let has_effect = |at: &usize| is_invited || 2 * (sorted.len() - at) >= selected.len();
            (0..sorted.len()).rfind(has_effect).map_or(0, |at| sorted[at])
        } else {
            cap
        };
        let decoupled = matches!(self.charter.manifest.pacing, Pacing::Decoupled { .. });
        let by_site = self.charter.features.site_weight;
        let weighed = claims.into_iter().zip(&closing.counted).map(|((key, claimed, steps), counted)| {
            let tokens = claimed.min(cap);
            let weight = match self.charter.is_masked() {
                _ if let Some(Weight::Rows { at_most }) = by_site => {
                    counted.work.samples.len().min(at_most.into())
                }
                // No other peer could verify a weight that is applied under a mask.
                true => 1,
                false if decoupled => tokens * claimed / steps,
                false => tokens,
            };
            (key, if features.full_work { claimed.min(cap.saturating_mul(4)) } else { tokens }, weight)
        });
        Ok(weighed.collect())
    }

    /// The tokens of one contribution, at most what was leased.
    fn claim(
        &self,
        before: &ControlPage,
        closing: &Closing,
        counted: &Counted,
        member: &Member,
    ) -> Result<u64, &'static str> {
        let (manifest, work) = (&self.charter.manifest, &counted.work);
        let context = u64::from(manifest.model.context());
        let slots = u64::from(manifest.max_lag) + 2;
        let grown = if self.charter.features.growing_leases { 1 << 16 } else { 0 };
        if u64::from(work.steps) > slots * u64::from(self.largest_steps(before).max(grown)) {
            return Err("more steps than its leases allow");
        }
        if work.tokens > u64::from(work.steps) * u64::from(manifest.training.batch) * context {
            return Err("more tokens than its steps can contain");
        }
        let leased: u64 = member.leases.iter().map(|lease| u64::from(lease.samples)).sum();
        match manifest.data.held() {
            Held::ByEach { max_tokens_per_slot } if work.tokens > max_tokens_per_slot => {
                Err("more tokens than the manifest allows")
            }
            Held::ByEach { .. } => Ok(work.tokens),
            Held::ByAll { .. } if closing.slot.stream > 0 => Ok(work.tokens.min(leased * context)),
            Held::ByAll { .. } => {
                let mut used: Vec<u64> = work.samples.iter().collect();
                used.sort_unstable();
                if used.windows(2).any(|pair| pair[0] == pair[1]) {
                    return Err("a sample used twice");
                }
                let of = |position: &u64, lease: &Lease| {
                    position.checked_sub(lease.start).is_some_and(|at| at < u64::from(lease.samples))
                };
                if !used.iter().all(|position| member.leases.iter().any(|lease| of(position, lease))) {
                    return Err("samples that it did not lease");
                }
                Ok(work.tokens.min(used.len() as u64 * context))
            }
        }
    }

    /// The samples that a member may lease after a block because of its work.
    fn grown_lease(&self, before: &ControlPage, block: &Block, key: &PeerKey) -> u64 {
        let Some(index) = before.index_of(key).filter(|_| self.charter.features.growing_leases) else {
            return 0;
        };
        let counted = block.closings().flat_map(|closing| &closing.counted);
        let used = counted.filter(|one| usize::from(one.member) == index).map(|one| one.work.samples.len());
        let four_steps = 4 * u64::from(self.charter.manifest.training.batch);
        before.members[index].leased().max(12 * used.sum::<u64>()).max(four_steps)
    }

    fn members(&self, before: &ControlPage, block: &Block, after: &ControlPage) -> Result<(), String> {
        let joins = block.items.iter().filter(|item| matches!(item, Item::Join(_))).count();
        if joins > ADMITTED || after.members.len() > MEMBERS {
            return Err(format!(
                "{joins} members join in one block, out of {} in total",
                after.members.len()
            ));
        }
        let target = match self.charter.manifest.data.held() {
            Held::ByAll { .. } => {
                let slots = u64::from(match &self.charter.manifest.method {
                    Method::TernLoCo(method) => method.overrun.max(1),
                    other => other.window(),
                }) + 1;
                slots * u64::from(self.largest_steps(after)) * u64::from(self.charter.manifest.training.batch)
            }
            Held::ByEach { .. } => 0,
        };
        for member in &after.members {
            let leased: u64 = member.leases.iter().map(|lease| u64::from(lease.samples)).sum();
            if leased > target && leased > self.grown_lease(before, block, &member.key) {
                return Err(format!("{} leases {leased} samples of {target}", member.key.short()));
            }
            if after.convicted.contains(&member.key) {
                return Err(format!("{} was banned but is still a member", member.key.short()));
            }
        }
        let distinct = after.members.windows(2).all(|pair| pair[0].key < pair[1].key);
        if distinct { Ok(()) } else { Err("a key is a member twice".into()) }
    }
}
