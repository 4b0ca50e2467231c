//! The one budget for the system's memory. The estimates of `new` and `join` and every engine fit themselves to it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use driftless_compute::{GpuEngine, GpuMemory, SharedBudget};
use driftless_platform::machine;
use driftless_presets::settings::ExpectedPeers;
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::{Hash, planner};
use serde_json::{Value, json};

use super::device::{Compute, Device};
use super::{gpu_driver, memory, options_of, trained_shape_of};

/// An allowance for a GPU's driver, its compiler and the compiled kernels.
const DRIVER: u64 = 400_000_000;

/// The user's limit for this process.
static LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);
static CLAIMS: Mutex<Vec<Weak<Claim>>> = Mutex::new(Vec::new());

/// Sets the limit for the engines that start from now on.
pub fn limit_memory(bytes: Option<u64>) {
    LIMIT.store(bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
}

/// The bytes that a session needs, including the node's own part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Need {
    /// With the pass or the threads that the budget allows.
    pub bytes: u64,
    /// With the smallest pass, or one thread.
    pub least: u64,
    /// If memory were plentiful.
    pub ample: u64,
    /// Whether a GPU takes a part of them.
    pub has_shared_gpu: bool,
}

impl Need {
    /// Whether the engine should start again, smaller or larger, after the user's limit has changed.
    pub fn changes_with(&self, before: Option<u64>, now: Option<u64>) -> bool {
        let [before, now] = [before, now].map(|limit| limit.unwrap_or(u64::MAX));
        (self.least..self.bytes).contains(&now) || (now > before && self.bytes < self.ample)
    }
}

/// A running engine's part of the budget, which sessions that start later cannot have.
#[derive(Debug)]
pub(super) struct Claim {
    session: Hash,
    need: Need,
}

impl Claim {
    /// The claim lasts until the result is dropped.
    pub(super) fn new(session: Hash, need: Need) -> Arc<Claim> {
        let claim = Arc::new(Claim { session, need });
        let mut all = CLAIMS.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|other| other.strong_count() > 0);
        all.push(Arc::downgrade(&claim));
        claim
    }

    fn all() -> Vec<Arc<Claim>> {
        CLAIMS.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade).collect()
    }
}

/// What a session needs, if its built-in engine is running.
pub fn need_of(session: Hash) -> Option<Need> {
    Claim::all().iter().rfind(|claim| claim.session == session).map(|claim| claim.need)
}

/// The bytes that one session may use.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    /// What the user's limit and the machine allow.
    limit: u64,
    /// What can be had without swapping.
    free: u64,
}

impl Budget {
    /// The budget under this limit of the user's.
    pub fn under(limit: Option<u64>) -> Budget {
        let limit = limit.into_iter().chain(memory::total()).min().unwrap_or(u64::MAX);
        Budget { limit, free: machine::free_memory().unwrap_or(u64::MAX) }
    }

    /// The budget of a session that starts in this process, beside the others.
    pub(crate) fn of(session: Hash) -> Budget {
        let whole = Budget::under(Some(LIMIT.load(Ordering::Relaxed)));
        let others = Claim::all().into_iter().filter(|claim| claim.session != session);
        Budget { limit: others.map(|claim| claim.need.bytes).fold(whole.limit, u64::saturating_sub), ..whole }
    }

    /// What engines are sized for. It leaves room for errors of the estimate, and for other programs.
    fn preferred(self) -> u64 {
        (self.limit / 20 * 19).min(self.free / 10 * 9)
    }

    /// What is left for a GPU without memory of its own, beside `host` bytes. Metal recommends at most two thirds of the machine.
    pub(super) fn for_gpu(self, host: u64) -> SharedBudget {
        let most = machine::total_memory().map_or(u64::MAX, |total| total / 3 * 2);
        let left = |bytes: u64| bytes.saturating_sub(host).saturating_sub(DRIVER).min(most);
        SharedBudget::new(left(self.preferred()), left(self.limit))
    }

    /// What is left for a script's process, as the trainer protocol states it.
    pub(crate) fn for_script(self, manifest: &Manifest) -> Value {
        let left = |bytes: u64| bytes.saturating_sub(node_bytes(manifest));
        let is_limited = self.limit < machine::total_memory().unwrap_or(u64::MAX);
        json!({ "limit": is_limited.then(|| left(self.limit)), "free": left(self.preferred()) })
    }

    /// The most CPU threads that fit, up to `threads`. Those of a narrow model have activations of their own, and their number
    /// does not change any result.
    pub(super) fn on_cpu(self, manifest: &Manifest, threads: usize) -> (usize, Need) {
        let with = |threads| cpu_bytes(manifest, threads);
        let (least, ample) = (with(1), with(threads));
        let most = if least <= self.preferred() { self.preferred() } else { self.limit.max(least) };
        let fitting = (1..=threads).rfind(|threads| with(*threads) <= most).unwrap_or(threads);
        let kept = self.for_activations(manifest, threads);
        (fitting, Need { bytes: with(fitting) + kept, least, ample: ample + kept, has_shared_gpu: false })
    }

    /// The further bytes with which the CPU engine need not recompute activations, or zero if there is no room for them.
    pub(super) fn for_activations(self, manifest: &Manifest, threads: usize) -> u64 {
        let further = planner::memory_without_recomputation(manifest, threads as u32);
        if cpu_bytes(manifest, threads).saturating_add(further) <= self.preferred() { further } else { 0 }
    }

    /// Logs what an engine was given, with a warning if that costs much speed.
    pub(super) fn report(self, need: Need) {
        let [bytes, ample, free] = [need.bytes, need.ample, self.free].map(|bytes| bytes.div_ceil(1_000_000));
        if need.bytes > self.free {
            tracing::warn!(
                "training needs {bytes} MB of memory, but only {free} MB are free, so the system may swap; close other programs"
            );
        } else if need.bytes < need.ample && !need.has_shared_gpu {
            tracing::warn!(
                "training uses fewer threads to stay within {bytes} MB of memory. All of them need {ample} MB: close other \
                 programs, or raise the limit with `driftless set --memory SIZE`"
            );
        } else {
            tracing::info!("training needs {bytes} MB of memory");
        }
    }

    /// What the built-in engine would need on this machine. `planned` is the planner's figure for the CPU with all threads,
    /// which may be for another role and number of peers.
    pub fn estimate(self, manifest: &Manifest, compute: &Compute, planned: u64) -> Need {
        let (_, on_cpu) = self.on_cpu(manifest, compute.threads);
        let need = self.estimate_gpu(manifest, compute).unwrap_or(on_cpu);
        Need {
            bytes: need.bytes.saturating_add(planned).saturating_sub(cpu_bytes(manifest, compute.threads)),
            ..need
        }
    }

    /// `None` if the CPU would train.
    fn estimate_gpu(self, manifest: &Manifest, compute: &Compute) -> Option<Need> {
        // Counting the buffers of a model that the machine cannot hold could take long.
        if manifest.model.is_external() || super::check_size(manifest).is_err() {
            return None;
        }
        let (trained, is_auto) = (trained_shape_of(&manifest.model), compute.device == Device::Auto);
        let gpu = gpu_driver::find(compute.device_for(trained.shape())).ok()??;
        if !gpu.is_shared {
            return Some(on_gpu(manifest, GpuMemory::default()));
        }
        let (options, budget) = (options_of(manifest, 1), self.for_gpu(node_bytes(manifest)));
        let base = manifest.origin.base().map(|file| file.length);
        let f16 = compute.gpu_options(trained.shape(), options.optimizer).uses_f16(gpu.has_matrix_units);
        let memory = GpuEngine::estimate_shared(&trained, options, f16, base, budget).ok()?;
        (!is_auto || budget.allows(memory)).then(|| on_gpu(manifest, memory))
    }
}

/// The need beside a GPU engine. It covers the CPU engine too, which takes over if the GPU fails.
pub(super) fn on_gpu(manifest: &Manifest, gpu: GpuMemory) -> Need {
    let (host, fallback) =
        (node_bytes(manifest).saturating_add(DRIVER), planner::memory(manifest, 1, 1).held());
    let [bytes, least, ample] = [gpu.bytes, gpu.least, gpu.ample]
        .map(|bytes| host.saturating_add(if gpu.is_shared { bytes } else { 0 }).max(fallback));
    Need { bytes, least, ample, has_shared_gpu: gpu.is_shared }
}

/// The need of a peer that only follows.
pub(super) fn to_follow(manifest: &Manifest, threads: usize) -> Need {
    let bytes = planner::memory_to_follow(manifest, contributors(manifest), threads as u32).total();
    Need { bytes, least: bytes, ample: bytes, has_shared_gpu: false }
}

/// The node's own part: the program, the replicated state and the updates.
pub fn node_bytes(manifest: &Manifest) -> u64 {
    planner::memory_without_engine(manifest, contributors(manifest)).total()
}

fn cpu_bytes(manifest: &Manifest, threads: usize) -> u64 {
    planner::memory(manifest, contributors(manifest), threads as u32).total()
}

/// The number of updates to expect in a slot.
fn contributors(manifest: &Manifest) -> u32 {
    // A script's rates are for one process, however many are expected.
    let planned = manifest.tuned_for.filter(|_| !manifest.model.is_external());
    let expected = planned.map_or(ExpectedPeers::default().count(), u32::from);
    expected.min(manifest.max_contributors.into())
}

#[cfg(test)]
mod tests {
    use driftless_protocol::agreed::committee::Committee;
    use driftless_protocol::agreed::manifest::Data;

    use super::*;

    const MB: u64 = 1_000_000;

    #[test]
    fn the_lower_of_the_limit_and_the_free_memory_decides_on_the_threads() {
        let committee = Committee::SoleVoter { key: Default::default() };
        let mut manifest = Manifest::preset("gpt:small")
            .unwrap()
            .manifest(committee, Data::Private { max_tokens_per_slot: 1 });
        manifest.training.batch = 64;
        // Each of up to four threads keeps 88 values for 4,096 positions of 384 channels, which are 554 MB. The rest is about as much.
        let threads = |limit, free| Budget { limit: limit * MB, free: free * MB }.on_cpu(&manifest, 8).0;
        assert_eq!(
            [threads(9000, 9000), threads(2000, 9000), threads(9000, 2100), threads(500, 9000)],
            [8, 2, 2, 1]
        );
    }

    #[test]
    fn activations_are_recomputed_only_if_memory_is_short() {
        let committee = Committee::SoleVoter { key: Default::default() };
        let mut manifest = Manifest::preset("gpt:small")
            .unwrap()
            .manifest(committee, Data::Private { max_tokens_per_slot: 1 });
        manifest.training.batch = 256;
        // A thread has 16,384 positions of 384 channels. Six blocks keep 12 values each, or else their inputs and one block's 12.
        let kept = |free: u64| Budget { limit: u64::MAX, free: free * MB }.for_activations(&manifest, 1) / MB;
        assert_eq!([kept(1500), kept(9000)], [0, 1362]);
    }

    #[test]
    fn a_running_engine_lowers_the_budget_of_other_sessions() {
        let need = Need { bytes: 1000 * MB, least: 0, ample: 0, has_shared_gpu: false };
        let (session, other) = (Hash([1; 32]), Hash([2; 32]));
        let claim = Claim::new(session, need);
        assert!(Budget::of(other).limit <= Budget::under(None).limit - 1000 * MB);
        assert_eq!(need_of(session), Some(need));
        drop(claim);
        assert_eq!(need_of(session), None);
    }

    #[test]
    fn an_engine_restarts_only_for_a_limit_under_which_it_could_have_another_size() {
        let need = Need { bytes: 4, least: 2, ample: 8, has_shared_gpu: true };
        assert_eq!([1, 3, 5, 9].map(|now| need.changes_with(Some(6), Some(now))), [false, true, false, true]);
        assert!(!Need { bytes: 8, ..need }.changes_with(Some(9), None));
    }
}
