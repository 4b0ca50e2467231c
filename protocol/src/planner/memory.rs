//! Estimates a peer's memory use, item by item. This is the only memory model: the node also uses it to
//! refuse sessions that a machine cannot train.
//!
//! The numbers describe `compute`'s CPU engine, which every peer has, since a follower evaluates with
//! it.

use crate::agreed::manifest::Manifest;
use crate::model::{Family, Model};

/// Parts of a batch that have gradients of their own.
const SHARDS: u64 = 4;
/// The model size from which the engine writes its part of a checkpoint directly to a file.
pub const CHECKPOINTS_IN_FILES: u64 = 1 << 22;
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
    pub fn items(&self) -> impl Iterator<Item = &(&'static str, u64)> {
        self.held.iter().chain(&self.passing)
    }
}

fn sum(items: &[(&'static str, u64)]) -> u64 {
    items.iter().fold(0, |sum: u64, (_, bytes)| sum.saturating_add(*bytes))
}

/// The memory of a session whose slots count `selected` contributions, with `threads` compute threads.
pub fn memory(manifest: &Manifest, selected: u32, threads: u32) -> Memory {
    let method = &manifest.method;
    let n = manifest.model.parameters();
    let fragment = manifest.layout().fragments.iter().map(|fragment| fragment.len).max().unwrap_or(0);
    let blob = method.blob_bytes(fragment as usize);
    let arrays = manifest.arrays() as u64;
    let times = |count: u64, bytes: u64| count.saturating_mul(bytes);
    // Of the next state only the fragment of the slot is new; it is computed on plain copies, with the mean.
    let members = u64::from(method.estimates().unwrap_or(0));
    let estimates = times(n, 4 * members);
    // With EF21, also plain copies of all estimates, and new pages for the counted members.
    let counted = members.min(u64::from(selected));
    let candidate = times(fragment, 4 * (arrays + arrays + 1 + members + counted));
    let kept = if method.feedback().is_some() { 4 } else { 0 };
    // The checkpoint record and its inputs: the residual, or the whole state for a small model.
    let checkpoint = if n < CHECKPOINTS_IN_FILES { 2 * (12 + kept) } else { 4 + 2 * kept };
    let checkpoint = times(n, checkpoint);
    let encoding = times(fragment, 8 + kept).saturating_add(blob);
    let sent = if method.feedback().is_some() { times(fragment, 4) } else { 0 };
    // Every fragment may be in flight, with its pending residual and its anchor.
    let sent = if method.kept_in_theta().is_some() { times(n, 8) } else { sent };
    let window = u64::from(method.window());
    let returning = if window > 1 { times(blob, window + 1) } else { 0 };
    if let Some(method) = method.one_byte() {
        return forward_only(manifest, threads, method.blob_bytes().saturating_mul(u64::from(selected)));
    }
    let adapted = manifest.model.language().filter(|model| model.adapters.is_some());
    // An external model's own state is in another process, and often on a GPU.
    let local = |bytes: u64| if manifest.model.is_external() { 0 } else { bytes };
    let held = [
        ("the program", PROGRAM),
        (
            "the model, whose adapters are trained",
            times(adapted.map_or(0, |model| model.family.parameters()), 4),
        ),
        ("parameters", local(times(n, 4))),
        // Both moments are there for every parameter; Muon leaves the second one of its matrices unused.
        ("optimizer moments", local(times(n, 8))),
        ("gradients", local(times(n, 4).saturating_add(tensors_in_work(manifest, threads)))),
        ("activations", activations(manifest, threads)),
        ("outer state", times(n, 4 * arrays)),
        // 4 bytes per parameter and member.
        ("what is known of every member's gradient", estimates),
        ("own gradient and momentum", if members > 0 { times(n, 16) } else { 0 }),
        ("residual", times(n, kept).saturating_add(sent)),
        ("what was sent and may come back", returning),
    ];
    let passing = [
        ("candidate state", candidate),
        // Its pages are shared until the state has moved on.
        ("a snapshot being written", times(n, 4 * (arrays + counted))),
        ("a slot's contributions", times(blob, u64::from(selected))),
        ("a checkpoint or contribution being written", local(checkpoint).max(encoding)),
    ];
    // Pages are allocated and freed constantly. Two real peers with gpt:small used a fifth more than the
    // other items add up to.
    let kept_free = sum(&held).saturating_add(sum(&passing)) / 5;
    let passing = passing.into_iter().chain([("what the allocator keeps", kept_free)]);
    let there = |(_, bytes): &(&str, u64)| *bytes > 0;
    Memory { held: held.into_iter().filter(there).collect(), passing: passing.filter(there).collect() }
}

/// The memory of a session that trains with forward passes only.
fn forward_only(manifest: &Manifest, threads: u32, contributions: u64) -> Memory {
    let n = manifest.model.parameters();
    let times = |bytes: u64| n.saturating_mul(bytes);
    let held = [
        ("the program", PROGRAM),
        ("parameters", times(4)),
        ("theta, and where it is moved along a direction", times(8)),
        ("activations of a layer", one_layer(manifest, threads)),
        ("outer state", times(4)),
    ];
    let passing = [
        ("candidate state", times(8)),
        ("a snapshot being written", times(4)),
        ("a slot's contributions", contributions),
    ];
    let kept_free = (sum(&held) + sum(&passing)) / 5;
    let passing = passing.into_iter().chain([("what the allocator keeps", kept_free)]);
    Memory { held: held.into(), passing: passing.collect() }
}

/// Activations of one layer's forward pass, for each thread.
fn one_layer(manifest: &Manifest, threads: u32) -> u64 {
    let all = activations(manifest, threads);
    match manifest.model.is_of_texts() {
        true => all / u64::from(manifest.model.layers().max(1)),
        false => all,
    }
}

/// Threads that each have a part of a batch.
fn workers(manifest: &Manifest, threads: u32) -> u64 {
    SHARDS.min(u64::from(manifest.training.batch)).min(threads.into()).max(1)
}

/// The gradients of the largest tensor, which each of them has for itself.
fn tensors_in_work(manifest: &Manifest, threads: u32) -> u64 {
    let model = &manifest.model;
    // In a language model, that is the token embedding.
    let width =
        model.language().filter(|language| language.adapters.is_none()).map(|language| {
            match language.family {
                Family::Gpt(shape) => shape.width,
                Family::Decoder(shape) => shape.width,
            }
        });
    let table = width.zip(model.vocabulary()).map(|(width, tokens)| u64::from(width) * u64::from(tokens));
    let largest = table.unwrap_or(u64::MAX);
    largest.min(model.parameters()).saturating_mul(4 * workers(manifest, threads))
}

/// The activations kept for the backward pass, for each thread that has a part of the batch.
fn activations(manifest: &Manifest, threads: u32) -> u64 {
    let batch = u64::from(manifest.training.batch);
    let (parts, workers) = (SHARDS.min(batch).max(1), workers(manifest, threads));
    let rows = batch.div_ceil(parts).saturating_mul(u64::from(manifest.model.context()));
    let values = match manifest.model {
        Model::Gpt(_) | Model::Llama(_) | Model::Language(_) | Model::TokenRows(_) => {
            manifest.model.language().map_or(0, |model| of_texts(&model.family, rows))
        }
        Model::Mlp(shape) => {
            let hidden = u64::from(shape.layers).saturating_mul(u64::from(shape.hidden));
            (2 * hidden + u64::from(shape.inputs) + 2 * u64::from(shape.classes)).saturating_mul(rows)
        }
        Model::Dense(shape) => {
            let hidden = u64::from(shape.layers).saturating_mul(u64::from(shape.hidden));
            (2 * hidden + u64::from(shape.inputs) + 2 * u64::from(shape.outputs)).saturating_mul(rows)
        }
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

/// The activations of a language model for `rows` positions.
fn of_texts(family: &Family, rows: u64) -> u64 {
    let (row, vocabulary) = match family {
        Family::Gpt(shape) => {
            let (layers, width) = (u64::from(shape.layers), u64::from(shape.width));
            let row = (12 * layers + 16).saturating_mul(width) + 2 * layers * u64::from(shape.heads);
            (row, shape.vocabulary)
        }
        Family::Decoder(shape) => {
            let (width, hidden) = (u64::from(shape.width), u64::from(shape.hidden));
            // Besides the blocks' activations: the final norm, the gradients being propagated, and the
            // feed-forward gradients.
            let passing = 4 * width + 5 * hidden;
            (u64::from(shape.layers) * shape.kept_by_block() + passing, shape.vocabulary)
        }
    };
    row.saturating_mul(rows).saturating_add(logits(vocabulary, rows))
}

/// Logits and their gradient, of this many rows at a time.
fn logits(vocabulary: u32, rows: u64) -> u64 {
    let vocabulary = u64::from(vocabulary.max(1));
    2 * ((1 << 18) / vocabulary).max(256).min(rows).saturating_mul(vocabulary)
}
