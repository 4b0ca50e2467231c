//! Estimates a peer's memory use, item by item. This is the only memory model: the node also uses it to
//! refuse sessions that a machine cannot train.
//!
//! The numbers describe `compute`'s CPU engine, which every peer has. A follower only evaluates with it.

use crate::agreed::manifest::{Manifest, Optimizer};
use crate::model::{Family, Model, Placement, Tensor};
use crate::session::contribute::LARGE_MODEL;

/// Parts of a batch that have gradients of their own.
const SHARDS: u64 = 4;
/// From this width on, a language model's threads share one set of activations.
const LARGE_WIDTH: u32 = 512;
/// The most positions of such a model's pass, unless one sample is longer.
const LARGE_ROWS: u64 = 1024;
/// The most values that the blocks keep for a backward pass unless memory is plentiful. Beyond it, they keep their inputs and
/// recompute the rest.
const MOST_KEPT: u64 = 1 << 28;
/// The model size from which the engine writes its part of a checkpoint directly to a file.
pub const CHECKPOINTS_IN_FILES: u64 = 1 << 22;
/// From this many parameters on, the engine frees its gradient while it saves, or encodes most of the model at once.
const FREED_FROM: u64 = 1 << 24;
/// From this many parameters on, a base model's blocks and its head are not mapped at the same time.
const RELEASED_FROM: u64 = 1 << 30;
/// The most freed memory that the allocator keeps.
const MOST_KEPT_FREE: u64 = 100 << 20;
/// The program, its threads' stacks and buffers, without a session.
const PROGRAM: u64 = 60 << 20;

/// Bytes of memory, by what they are for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Memory {
    /// Permanent allocations and their sizes in bytes.
    pub held: Vec<(&'static str, u64)>,
    /// Temporary allocations and their peak sizes.
    pub passing: Vec<(&'static str, u64)>,
}

impl Memory {
    /// The peak total.
    pub fn total(&self) -> u64 {
        sum(&self.held).saturating_add(sum(&self.passing))
    }

    /// What a session cannot run without.
    pub fn held(&self) -> u64 {
        sum(&self.held)
    }

    /// All of it, item by item.
    pub(crate) fn items(&self) -> impl Iterator<Item = &(&'static str, u64)> {
        self.held.iter().chain(&self.passing)
    }
}

fn sum(items: &[(&'static str, u64)]) -> u64 {
    items.iter().fold(0, |sum: u64, (_, bytes)| sum.saturating_add(*bytes))
}

/// The memory of a session whose slots count `selected` contributions, with `threads` compute threads.
pub fn memory(manifest: &Manifest, selected: u32, threads: u32) -> Memory {
    with_engine(manifest, selected, Some(threads))
}

/// The node's own part of [`memory`], if a GPU or another process trains.
pub fn memory_without_engine(manifest: &Manifest, selected: u32) -> Memory {
    with_engine(manifest, selected, None)
}

/// The memory of a peer that does not train. The system can drop the pages of a frozen base model, so those do not count.
pub fn memory_to_follow(manifest: &Manifest, selected: u32, threads: u32) -> Memory {
    let mut memory = memory_without_engine(manifest, selected);
    if !manifest.model.is_external() {
        memory.held.push(("parameters", manifest.model.parameters().saturating_mul(4)));
        memory.passing.push(("activations of a layer", one_layer(manifest, threads)));
    }
    memory
}

/// The bytes beyond [`memory`] with which the CPU engine keeps all activations instead of recomputing them.
pub fn memory_without_recomputation(manifest: &Manifest, threads: u32) -> u64 {
    let Some(model) = manifest.model.language() else { return 0 };
    let (blocks, rows) = (Blocks::of(&model.family), rows(manifest));
    let saved = blocks.layers.saturating_mul(blocks.kept).saturating_sub(blocks.kept_by_all(rows));
    saved.saturating_mul(rows).saturating_mul(4 * workers(manifest, threads))
}

/// `threads` is `None` without a CPU engine.
fn with_engine(manifest: &Manifest, selected: u32, threads: Option<u32>) -> Memory {
    let method = &manifest.method;
    let n = manifest.model.parameters();
    let fragment = manifest.layout().fragments.iter().map(|fragment| fragment.len).max().unwrap_or(0);
    let blob = method.blob_bytes(fragment as usize) + manifest.wide_bytes();
    let arrays = manifest.arrays() as u64;
    let times = |count: u64, bytes: u64| count.saturating_mul(bytes);
    // Of the next state only the fragment of the slot is new. It is computed on plain copies, with the mean.
    let members = u64::from(method.estimates().unwrap_or(0));
    let estimates = times(n, 4 * members);
    // With EF21, also plain copies of all estimates, and new pages for the counted members.
    let counted = members.min(u64::from(selected));
    let candidate = times(fragment, 4 * (arrays + 1 + members + counted));
    let kept = if method.feedback().is_some() { 4 } else { 0 };
    // What a checkpoint copies: everything for a small model, and otherwise at most the outer parameters.
    let checkpoint = match n {
        ..CHECKPOINTS_IN_FILES => 2 * (12 + kept),
        _ if n < LARGE_MODEL || method.window() > 1 => 4,
        _ => 0,
    };
    let encoding = times(fragment, 8 + kept).saturating_add(blob);
    // A contribution in flight keeps its pending residual, or the theta from which that follows. A peer alone waits for
    // nobody.
    let sent = times(if selected > 1 { n } else { fragment }, kept);
    let window = u64::from(method.window());
    let returning = if window > 1 { times(blob, window + 1) } else { 0 };
    if let Some(method) = method.one_byte() {
        return forward_only(manifest, threads, method.blob_bytes().saturating_mul(u64::from(selected)));
    }
    let (base, activations) =
        threads.map_or((0, 0), |threads| (base(manifest), activations(manifest, threads)));
    // An external model's own state is in another process, and often on a GPU.
    let local = |bytes: u64| if manifest.model.is_external() { 0 } else { bytes };
    let on_cpu = |bytes: u64| threads.map_or(0, |_| local(bytes));
    let in_work = threads.map_or(0, |threads| tensors_in_work(manifest, threads));
    let held = [
        ("the program", PROGRAM),
        ("the model, whose adapters are trained", base),
        ("parameters", on_cpu(times(n, 4))),
        ("optimizer moments", on_cpu(times(moments(manifest), 4))),
        ("gradients", on_cpu(times(n, 4).saturating_add(in_work))),
        ("activations", activations),
        ("outer state", times(n, 4 * arrays)),
        // 4 bytes per parameter and member.
        ("what is known of every member's gradient", estimates),
        ("own gradient and momentum", if members > 0 { times(n, 16) } else { 0 }),
        ("residual", times(n, kept).saturating_add(sent)),
        ("what was sent and may come back", returning),
    ];
    let freed = if n >= FREED_FROM { on_cpu(times(n, 4)) } else { 0 };
    let passing = [
        ("candidate state", candidate),
        // It shares its pages with the state, except for a fragment that moves on meanwhile.
        ("a snapshot being written", times(fragment, 4 * (arrays + counted))),
        ("a slot's contributions", times(blob, u64::from(selected))),
        (
            "a checkpoint or contribution being written",
            local(times(n, checkpoint)).max(encoding).saturating_sub(freed),
        ),
    ];
    // Pages are allocated and freed constantly. Two real peers with gpt:small used a fifth more than the
    // other items add up to. Large blocks go back to the system at once. A base model is mapped, and a large
    // model's activations are allocated once.
    let lasting = base.saturating_add(if is_large(&manifest.model) { activations } else { 0 });
    let kept_free = ((sum(&held).saturating_add(sum(&passing)) - lasting) / 5).min(MOST_KEPT_FREE);
    let passing = passing.into_iter().chain([("what the allocator keeps", kept_free)]);
    let there = |(_, bytes): &(&str, u64)| *bytes > 0;
    Memory { held: held.into_iter().filter(there).collect(), passing: passing.filter(there).collect() }
}

/// The values of the optimizer's moments. Muon has only a first one for the blocks' matrices.
pub(super) fn moments(manifest: &Manifest) -> u64 {
    let (model, all) = (&manifest.model, manifest.model.parameters().saturating_mul(2));
    match manifest.training.optimizer {
        Optimizer::Sgd => 0,
        Optimizer::Muon { .. } if model.language().is_some_and(|model| model.adapters.is_none()) => {
            let is_matrix =
                |tensor: &Tensor| matches!(tensor.placement, Placement::Block(_)) && tensor.shape.len() == 2;
            all - model.tensors().into_iter().filter(is_matrix).map(|tensor| tensor.len()).sum::<u64>()
        }
        _ => all,
    }
}

/// The part of a frozen base model that is mapped from its file at once. Without a file, it is assumed to have 32 bits.
fn base(manifest: &Manifest) -> u64 {
    let Some(model) = manifest.model.language().filter(|model| model.adapters.is_some()) else { return 0 };
    let parameters = model.family.parameters();
    let file = manifest.origin.base().map_or(parameters.saturating_mul(4), |file| file.length);
    if parameters < RELEASED_FROM {
        return file;
    }
    let Blocks { width, vocabulary, .. } = Blocks::of(&model.family);
    let table = 2 * width * u64::from(vocabulary);
    let tables = if matches!(model.family, Family::Decoder(shape) if !shape.tied) { 2 } else { 1 };
    file.saturating_sub(tables * table).max(table)
}

/// The memory of a session that trains with forward passes only.
fn forward_only(manifest: &Manifest, threads: Option<u32>, contributions: u64) -> Memory {
    let n = manifest.model.parameters();
    let times = |bytes: u64| n.saturating_mul(bytes);
    let held = [
        ("the program", PROGRAM),
        ("parameters", threads.map_or(0, |_| times(4))),
        ("theta, and where it is moved along a direction", times(8)),
        ("activations of a layer", threads.map_or(0, |threads| one_layer(manifest, threads))),
        ("outer state", times(4)),
    ];
    let passing = [
        ("candidate state", times(8)),
        ("a snapshot being written", times(4)),
        ("a slot's contributions", contributions),
    ];
    let kept_free = ((sum(&held) + sum(&passing)) / 5).min(MOST_KEPT_FREE);
    let passing = passing.into_iter().chain([("what the allocator keeps", kept_free)]);
    Memory { held: held.into(), passing: passing.collect() }
}

/// Activations of one layer's forward pass, for each thread.
fn one_layer(manifest: &Manifest, threads: u32) -> u64 {
    match manifest.model.language() {
        Some(model) => {
            let (rows, blocks) = (rows(manifest), Blocks::of(&model.family));
            let values = (blocks.kept + blocks.passing)
                .saturating_mul(rows)
                .saturating_add(logits(blocks.vocabulary, rows));
            values.saturating_mul(4 * workers(manifest, threads))
        }
        None => activations(manifest, threads),
    }
}

fn is_large(model: &Model) -> bool {
    model.language().is_some_and(|model| Blocks::of(&model.family).width >= LARGE_WIDTH.into())
}

/// The positions or table rows of one pass.
fn rows(manifest: &Manifest) -> u64 {
    let (batch, context) = (u64::from(manifest.training.batch), u64::from(manifest.model.context()));
    let parts = match is_large(&manifest.model) {
        true => batch.div_ceil((LARGE_ROWS / context.max(1)).max(1)),
        false => SHARDS.min(batch),
    };
    batch.div_ceil(parts.max(1)).saturating_mul(context)
}

/// Threads that each have a part of a batch.
fn workers(manifest: &Manifest, threads: u32) -> u64 {
    let threads = if is_large(&manifest.model) { 1 } else { threads };
    SHARDS.min(u64::from(manifest.training.batch)).min(threads.into()).max(1)
}

/// The gradients of the largest tensor, which each of them has for itself.
fn tensors_in_work(manifest: &Manifest, threads: u32) -> u64 {
    let model = &manifest.model;
    // In a language model, that is the token embedding.
    let whole = model
        .language()
        .filter(|language| language.adapters.is_none())
        .map(|language| Blocks::of(&language.family));
    let table = whole.map(|blocks| blocks.width * u64::from(blocks.vocabulary));
    let largest = table.unwrap_or(u64::MAX);
    largest.min(model.parameters()).saturating_mul(4 * workers(manifest, threads))
}

/// The activations kept for the backward pass, for each thread that has a part of the batch.
fn activations(manifest: &Manifest, threads: u32) -> u64 {
    let (rows, workers) = (rows(manifest), workers(manifest, threads));
    let dense = |inputs: u32, layers: u16, hidden: u32, outputs: u32| {
        (2 * u64::from(layers) * u64::from(hidden) + u64::from(inputs) + 2 * u64::from(outputs))
            .saturating_mul(rows)
    };
    let values = match manifest.model {
        Model::Gpt(_) | Model::Llama(_) | Model::Language(_) | Model::TokenRows(_) => manifest
            .model
            .language()
            .map_or(0, |model| of_texts(&model.family, rows, model.adapters.is_some())),
        Model::Mlp(shape) => dense(shape.inputs, shape.layers, shape.hidden, shape.classes),
        Model::Dense(shape) => dense(shape.inputs, shape.layers, shape.hidden, shape.outputs),
        Model::Regression(shape) => dense(shape.inputs, 0, 0, shape.outputs),
        Model::Ensemble(shape) => dense(shape.inputs, shape.layers, shape.whole().hidden, shape.outputs),
        // Feature maps and their im2col buffers, before and after each pooling.
        Model::Cnn(shape) => {
            let area = u64::from(shape.side).saturating_mul(u64::from(shape.side));
            let maps = u64::from(shape.channels) + 8 * u64::from(shape.filters);
            (10 * area.saturating_mul(maps) + 2 * u64::from(shape.classes)).saturating_mul(rows)
        }
        Model::Logistic(shape) => u64::from(shape.inputs).saturating_mul(rows),
        Model::External(_) => 0,
    };
    values.saturating_mul(4).saturating_mul(workers)
}

/// The sizes of a language model that determine its activations.
struct Blocks {
    layers: u64,
    width: u64,
    vocabulary: u32,
    /// The values per position that one block keeps for the backward pass.
    kept: u64,
    /// The values per position of the final norm and of the gradients being propagated.
    passing: u64,
}

impl Blocks {
    /// The values per position that all blocks keep in a pass of this many `rows`.
    fn kept_by_all(&self, rows: u64) -> u64 {
        let everything = self.layers.saturating_mul(self.kept);
        if everything.saturating_mul(rows) > MOST_KEPT {
            self.layers * self.width + self.kept
        } else {
            everything
        }
    }

    fn of(family: &Family) -> Blocks {
        match family {
            Family::Gpt(shape) => {
                let width = u64::from(shape.width);
                let (kept, passing) = (12 * width + 2 * u64::from(shape.heads), 16 * width);
                Blocks { layers: shape.layers.into(), width, vocabulary: shape.vocabulary, kept, passing }
            }
            Family::Decoder(shape) => {
                let width = u64::from(shape.width);
                let (kept, passing) = (shape.kept_by_block(), 4 * width + 5 * u64::from(shape.hidden));
                Blocks { layers: shape.layers.into(), width, vocabulary: shape.vocabulary, kept, passing }
            }
        }
    }
}

/// The activations of a language model for `rows` positions.
fn of_texts(family: &Family, rows: u64, is_frozen: bool) -> u64 {
    let blocks = Blocks::of(family);
    let (kept, Blocks { vocabulary, passing, .. }) = (blocks.kept_by_all(rows), blocks);
    // A trained head also needs a transposed copy of the logits' gradient.
    let logits = logits(vocabulary, rows) * if is_frozen { 1 } else { 2 };
    kept.saturating_add(passing).saturating_mul(rows).saturating_add(logits)
}

/// The logits of one block of rows.
fn logits(vocabulary: u32, rows: u64) -> u64 {
    let vocabulary = u64::from(vocabulary.max(1));
    ((1 << 18) / vocabulary).max(256).min(rows).saturating_mul(vocabulary)
}
