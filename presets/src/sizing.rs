//! Chooses a session's method, period and aggregation for the peers and links that its creator expects.
//!
//! The candidates are tried from the one that learns most from a token to the one that sends least, and the first with
//! which the planner counts nearly all compute wins. The exact mean comes before the encoded one.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::{Combine, EncodedMean, MethodName};
use driftless_protocol::planner::{Circumstances, ON_A_LINE, Plan, ShortenedPeriod, plan};

use crate::defaults::combine_for;

/// The longest period that is chosen. Peers drift apart in longer ones.
const LONGEST_PERIOD: u32 = 240;
/// The fraction of their time that the selected members must train.
const UTILIZATION: f64 = 0.95;
/// The numbers of contributors per slot that are tried.
const CONTRIBUTORS: [u16; 5] = [256, 192, 128, 96, 64];
/// Beyond this many members, most peers are not connected to a contribution's author.
pub(crate) const FULL_MESH: u32 = 64;

/// Which settings the creator has left open.
#[derive(Debug, Clone, Copy)]
pub struct Open {
    /// The method and its codec.
    pub method: bool,
    /// The period.
    pub period: bool,
    /// Whether the mean is encoded.
    pub aggregation: bool,
}

/// The chosen settings.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Sizing {
    /// The method.
    pub method: MethodName,
    /// Its period.
    pub period: u32,
    /// The aggregation rule.
    pub combine: Combine,
    max_contributors: u16,
    longest_deadline: Span,
    slowest_link: u64,
}

impl Sizing {
    /// Gives a manifest the deadline and the minimum bandwidth that its plan needs.
    pub(crate) fn limits(manifest: Manifest, plan: &Plan, around: &Circumstances) -> Manifest {
        sizing(MethodName::TernLoCo, &manifest, plan, around).apply(manifest)
    }

    /// Gives a manifest of the chosen method the other settings.
    #[must_use]
    pub fn apply(&self, mut manifest: Manifest) -> Manifest {
        manifest.method.set_period(self.period);
        manifest.deadline.maximum = self.longest_deadline;
        let Sizing { combine, max_contributors, slowest_link, .. } = *self;
        let manifest = Manifest { combine, max_contributors, slowest_link, ..manifest };
        Manifest { rules: manifest.rules.max(manifest.needed_rules()), ..manifest }
    }
}

/// Chooses the open settings. `draft` builds the manifest of a method with its presets, if there is a valid one. Returns
/// `None` if the default method is not one that averages updates, and then nothing is chosen.
pub fn choose(
    default: MethodName,
    open: Open,
    around: &Circumstances,
    draft: impl Fn(MethodName) -> Option<Manifest>,
) -> Option<Sizing> {
    let usual = draft(default).filter(|manifest| encoded(manifest).is_some())?;
    let thinner = [MethodName::TernLoCo, MethodName::TernLoCoThin]
        .into_iter()
        .filter(|name| open.method && *name != default);
    let mut drafts = vec![(default, usual)];
    drafts.extend(thinner.filter_map(|name| Some((name, draft(name)?))));

    let (name, mut last) = drafts.last()?.clone();
    while open.period && last.method.period() < LONGEST_PERIOD {
        last.method.set_period((last.method.period() * 9).div_ceil(8).min(LONGEST_PERIOD));
        drafts.push((name, last.clone()));
    }
    // All members contribute. Only if nothing else helps, fewer do.
    let most = around.peers.contributors.clamp(64, 256) as u16;
    let fewer =
        CONTRIBUTORS.into_iter().filter(|count| *count < most).map(|count| (name, last.clone(), count));
    let drafts = drafts.into_iter().map(|(name, manifest)| (name, manifest, most)).chain(fewer);

    let mut best: Option<(f64, Sizing)> = None;
    for (name, manifest, max_contributors) in drafts {
        let encoded =
            encoded(&manifest).filter(|_| open.aggregation && around.peers.count() > around.peers.voters);
        let is_crowd = around.peers.contributors > FULL_MESH;
        let given = (encoded.is_none() || !is_crowd).then_some(manifest);
        for manifest in given.into_iter().chain(encoded) {
            let manifest = Manifest { max_contributors, ..manifest };
            let plan = plan(&manifest, around);
            let (share, sizing) = (plan.counted_share(&around.peers), sizing(name, &manifest, &plan, around));
            // A period that stretches has no time to spare for a slow peer.
            if plan.pace.utilization >= UTILIZATION && plan.steps <= manifest.largest_steps() {
                return Some(sizing);
            }
            if best.is_none_or(|(most, _)| share > most) {
                best = Some((share, sizing));
            }
        }
    }
    best.map(|(_, sizing)| sizing)
}

/// The manifest with an encoded mean, if it has a mean and may encode it.
fn encoded(manifest: &Manifest) -> Option<Manifest> {
    let encoding = match manifest.combine {
        Combine::Mean => EncodedMean::default(),
        combine => combine.encoding()?,
    };
    let manifest = Manifest { combine: Combine::EncodedMean(encoding), ..manifest.clone() };
    Some(Manifest { combine: combine_for(&manifest), ..manifest })
        .filter(|manifest| manifest.method.averaged_codec().is_some())
}

/// The settings of a planned manifest, none of them stricter than it has to be. A slot may take twice the planned period.
fn sizing(method: MethodName, manifest: &Manifest, plan: &Plan, around: &Circumstances) -> Sizing {
    let step = Span((1e6 / around.steps_per_second) as u64);
    let steps = ShortenedPeriod::of(manifest, step).map_or(Span::ZERO, |shortened| shortened.needed.times(2));
    let period = Span::seconds((2.0 * plan.pace.period).min(86_400.0) as u64);
    let longest_deadline = manifest.deadline.maximum.max(period).max(steps).min(Span::seconds(86_400));
    let needed = match manifest.combine.encoding() {
        // The swarm's timeouts follow from the minimum bandwidth, so that is half of what a member uses.
        Some(_) => plan.roles.contributor.bytes.blobs_sent * plan.blobs.len() as f64 / plan.pace.period / 2.0,
        // All contributions must fit into the deadline.
        None => {
            (u64::from(plan.drawn) * plan.largest_blob()) as f64 * ON_A_LINE * 1e6 / longest_deadline.0 as f64
        }
    };
    Sizing {
        method,
        period: manifest.method.period(),
        combine: manifest.combine,
        max_contributors: manifest.max_contributors,
        longest_deadline,
        slowest_link: manifest.slowest_link.max(needed as u64),
    }
}
