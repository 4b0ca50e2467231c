//! Fits the presets of methods to the peers and links that a session's creator expects, with the planner's search.

use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::{Combine, MethodName};
use driftless_protocol::planner::{Circumstances, plan};

use crate::planning::{Choice, Recipe, Search, SearchSpace, UTILIZATION, takes_mean};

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
    draft(default).filter(takes_mean)?;
    let thinner = [MethodName::TernLoCo, MethodName::TernLoCoThin].into_iter().filter(|_| open.method);
    let Open { period, aggregation, .. } = open;
    let space =
        SearchSpace { around: *around, counts_optimizer: true, plan, batch: false, period, aggregation };
    let mut sizing = None;
    for (method, given) in
        [default].into_iter().chain(thinner).filter_map(|name| Some((name, draft(name).filter(takes_mean)?)))
    {
        let usual_steps = given.largest_steps();
        let Choice { manifest, plan, .. } = Search::new(space, given, Recipe::Preset).choose();
        let Manifest { combine, max_contributors, slowest_link, .. } = manifest;
        let (period, longest_deadline) = (manifest.method.period(), manifest.deadline.maximum);
        sizing = Some(Sizing { method, period, combine, max_contributors, longest_deadline, slowest_link });
        if plan.pace.utilization >= UTILIZATION && plan.steps <= usual_steps {
            break;
        }
    }
    sizing
}
