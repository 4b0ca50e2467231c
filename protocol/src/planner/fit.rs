//! Checks a plan against memory, disk and bandwidth limits, and suggests the nearest configuration that
//! fits.

use std::fmt;

use super::{Circumstances, Line, Memory, Peers, Plan, Role, pace, plan};
use crate::agreed::manifest::{Manifest, Preset};
use crate::basics::quantity;
use crate::method::MethodName;
use crate::model::Model;

/// A peer's resource limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Limits {
    /// Bytes of memory.
    pub memory: Option<u64>,
    /// Bytes of disk.
    pub disk: Option<u64>,
}

/// One reason why a session cannot run as planned.
#[derive(Clone, PartialEq, Debug)]
pub enum Misfit {
    /// Not enough memory.
    Memory {
        /// The amount needed.
        needed: Memory,
        /// The amount available.
        limit: u64,
    },
    /// Not enough disk space.
    Disk {
        /// The peer's role.
        role: Role,
        /// The amount needed.
        needed: u64,
        /// The amount available.
        limit: u64,
    },
    /// A link is slower than the manifest's minimum bandwidth, so its pushes time out.
    Line {
        /// The peer's role.
        role: Role,
        /// Its bytes per second, in the slower direction.
        rate: u64,
        /// The minimum bandwidth.
        slowest: u64,
    },
    /// At the manifest's minimum bandwidth, a slot's contributions cannot arrive before the slot times
    /// out.
    Slot {
        /// Bytes that a contributor receives or sends per slot.
        bytes: u64,
        /// Contributions of a slot.
        drawn: u32,
        /// Bytes of one.
        blob: u64,
        /// The minimum bandwidth, in bytes per second.
        slowest: u64,
        /// The longest that a slot waits, in seconds.
        longest: u64,
    },
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Misfit::Memory { needed, limit } => {
                let sum: Vec<String> = needed
                    .items()
                    .map(|(what, bytes)| format!("{} {}", quantity::bytes(*bytes), label(what)))
                    .collect();
                let (total, limit) = (quantity::bytes(needed.total()), quantity::bytes(*limit));
                write!(f, "memory: {} = {total}, but only {limit} is available", sum.join(" + "))
            }
            Misfit::Disk { role, needed, limit } => {
                let (needed, limit) = (quantity::bytes(*needed), quantity::bytes(*limit));
                write!(f, "disk: a {} needs {needed}, but only {limit} is available", role.as_str())
            }
            Misfit::Line { role, rate, slowest } => write!(
                f,
                "bandwidth: a {} has {}/s, but the session requires at least {}/s (`slowest_link`)",
                role.as_str(),
                quantity::bytes(*rate),
                quantity::bytes(*slowest)
            ),
            Misfit::Slot { bytes, drawn: selected, blob, slowest, longest } => write!(
                f,
                "slowest link: a round's {} contributions of {} total {} with overhead and take {} s at \
                 the session's minimum bandwidth of {}/s (`slowest_link`), but a round times out after \
                 {longest} s (`deadline.maximum`)",
                selected.saturating_sub(1),
                quantity::bytes(*blob),
                quantity::bytes(*bytes),
                bytes / slowest.max(&1),
                quantity::bytes(*slowest)
            ),
        }
    }
}

/// Every reason against a plan.
pub fn misfits(manifest: &Manifest, around: &Circumstances, limits: Limits, plan: &Plan) -> Vec<Misfit> {
    let mut found = Vec::new();
    let present = Role::ALL.into_iter().filter(|role| around.peers.with_role(*role) > 0);
    let roles: Vec<Role> = present.collect();
    let memory = roles.iter().map(|role| &plan.roles.of(*role).memory).max_by_key(|memory| memory.total());
    if let (Some(limit), Some(needed)) = (limits.memory, memory)
        && needed.total() > limit
    {
        found.push(Misfit::Memory { needed: needed.clone(), limit });
    }
    let slowest = manifest.slowest_link;
    for role in roles {
        let needed = plan.roles.of(role).disk.total();
        if let Some(limit) = limits.disk.filter(|limit| needed > *limit) {
            found.push(Misfit::Disk { role, needed, limit });
        }
        let Line { up, down } = *around.lines.of(role);
        let rate = [up.limit(), down.limit()].into_iter().flatten().min();
        if let Some(rate) = rate.filter(|rate| *rate < slowest) {
            found.push(Misfit::Line { role, rate, slowest });
        }
    }
    let longest = manifest.deadline.maximum.0 / 1_000_000;
    // The first contribution of a member may be much longer than the next ones.
    let fragments = manifest.layout().fragments.into_iter().map(|fragment| fragment.len as usize);
    let blob =
        fragments.map(|values| manifest.method.blob_bytes(values)).max().unwrap_or(0) + manifest.wide_bytes();
    // With an encoded mean, a contributor sends a copy to each voter and passes on one result.
    let drawn = if manifest.combine.encoding().is_some() { around.peers.voters + 1 } else { plan.drawn };
    let bytes = ((f64::from(drawn.saturating_sub(1)) * blob as f64 + super::result_bytes(manifest))
        * pace::WIRE) as u64;
    if bytes / slowest.max(1) > longest {
        found.push(Misfit::Slot { bytes, drawn, blob, slowest, longest });
    }
    found
}

/// How a message names an item of the memory estimate. The items' own names are keys in `plan --json`.
fn label(item: &str) -> &str {
    match item {
        "the model, whose adapters are trained" => "frozen base model",
        "what is known of every member's gradient" => "EF21 gradient estimates",
        "what was sent and may come back" => "updates in flight",
        "theta, and where it is moved along a direction" => "perturbed parameters",
        "what the allocator keeps" => "allocator overhead",
        other => other,
    }
}

/// A similar configuration that fits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Nearest {
    /// The same with another method.
    Method(MethodName),
    /// The same with this many contributors.
    Contributors(u32),
    /// The same method with a smaller model.
    Model(&'static str),
}

impl fmt::Display for Nearest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Nearest::Method(name) => write!(f, "--method {name} fits"),
            Nearest::Contributors(1) => write!(f, "1 contributor fits"),
            Nearest::Contributors(count) => write!(f, "{count} contributors fit"),
            Nearest::Model(name) => write!(f, "--model {name} fits"),
        }
    }
}

/// The nearest session that fits: another method, else fewer contributors, else a smaller model.
pub fn nearest(
    manifest: &Manifest,
    name: Option<MethodName>,
    around: &Circumstances,
    limits: Limits,
) -> Option<Nearest> {
    let fits = |manifest: &Manifest, around: &Circumstances| {
        let plan = plan(manifest, around);
        manifest.check().is_ok() && misfits(manifest, around, limits, &plan).is_empty()
    };
    let others = MethodName::general().filter(|other| Some(*other) != name && !other.is_fine_tuning());
    let with = |other: MethodName| Some((other, changed(manifest, manifest.model, other)?));
    let mut methods = others.filter_map(with);
    if let Some((other, _)) = methods.find(|(_, manifest)| fits(manifest, around)) {
        return Some(Nearest::Method(other));
    }
    let fewer = |contributors: u32| {
        let peers = Peers { contributors, voters: around.peers.voters.min(contributors), ..around.peers };
        fits(manifest, &Circumstances { peers, ..*around })
    };
    if let Some(count) = most(around.peers.contributors.saturating_sub(1), fewer) {
        return Some(Nearest::Contributors(count));
    }
    let size = manifest.model.parameters();
    let smaller = Model::NAMES.into_iter().rev().find(|smaller| {
        let is_smaller = |model: &Model| model.is_like(&manifest.model) && model.parameters() < size;
        let model = Model::named(smaller).ok().filter(is_smaller);
        let changed = model.and_then(|model| changed(manifest, model, name.unwrap_or(MethodName::DEFAULT)));
        changed.is_some_and(|changed| fits(&changed, around))
    });
    smaller.map(Nearest::Model)
}

/// The session with a named model and a method that suits it; none if the model has no name.
fn changed(manifest: &Manifest, model: Model, name: MethodName) -> Option<Manifest> {
    let known = Model::NAMES.into_iter().find(|known| Model::named(known) == Ok(model))?;
    let preset = Manifest::preset(known).ok()?.with_method(name);
    let Preset { model, method, training } = preset;
    let changed = Manifest { model, method, training, ..manifest.clone() };
    Some(Manifest { rules: changed.needed_rules(), ..changed })
}

/// The largest count from 1 to `high` that satisfies `holds`, which must be monotonic.
fn most(high: u32, holds: impl Fn(u32) -> bool) -> Option<u32> {
    let (mut low, mut high) = (0, high);
    while low < high {
        let middle = low + (high - low).div_ceil(2);
        if holds(middle) { low = middle } else { high = middle - 1 }
    }
    (low > 0).then_some(low)
}
