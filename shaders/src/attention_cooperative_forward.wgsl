// The forward pass of attention_forward.wgsl on matrix units. Workgroups: (H, blocks of queries, sequences).
//
// The rows of a matrix cannot be rescaled, so a row's weights are relative to one reference, which comes from its first tile.
// If a later score is too large for that, the workgroup walks once more, with each row's largest score.

@group(0) @binding(0) var<storage, read> qkv: array<vec4u>;
@group(0) @binding(1) var<storage, read_write> outputs: array<stored_outputs>;
@group(0) @binding(2) var<storage, read_write> logarithms: array<f32>;
@group(0) @binding(BOUNDS) var<storage, read> firsts: array<u32>;

/// Base-2 logarithms of the first tile's largest weight, and of the largest that fits f16.
const FIRST_WEIGHT = -4.0;
const MAX_WEIGHT = 15.9;

var<workgroup> has_overflowed: atomic<u32>;
var<private> key_head: u32;

fn fetch(source: u32, row: u32, column: u32) -> vec4u {
    return qkv[row * (STRIDE4 / 2u) + column / 2u];
}

fn store(row: u32, column: u32, value: vec4f) {
    outputs[row * HEADS * D4 + column] = store_outputs(value);
}

fn visible_to(query: u32) -> vec2u {
    return vec2u(firsts[sequence + query], query + 1u);
}

fn tile_at(step: u32) -> Tile {
    return Tile(span.x + step * TILE, Head(0u, KEYS + key_head * D4), Head(0u, VALUES + key_head * D4));
}

fn largest_of(values: vec4f) -> f32 {
    return max(max(values.x, values.y), max(values.z, values.w));
}

fn first_reference(start: u32) -> f32 {
    var largest = vec4f(HIDDEN);
    for (var vector = 0u; vector < TILE / 4u; vector++) {
        largest = max(largest, masked(score(0u, vector), start + 4u * vector));
    }
    return largest_of(largest) * SCALE - FIRST_WEIGHT;
}

fn work(group: vec3u) {
    // The last queries attend to the most keys, so they are scheduled first.
    locate(group.z, BLOCKS - 1u - group.y);
    key_head = group.x / SHARING;
    if thread == 0u {
        atomicStore(&has_overflowed, 0u);
    }
    var queries: Owned;
    fetch_tile(0u);
    load_owned(Head(0u, group.x * D4), &queries);
    var reference = 0.0;
    for (var is_first_walk = true;; is_first_walk = false) {
        var sums: Sums;
        var total = vec4f();
        var largest = vec4f(HIDDEN);
        begin_walk();
        for (var step = 0u; step < tiles(); step++) {
            multiply(&queries, 0u);
            workgroupBarrier();
            advance(step + 2u);
            let start = tile_at(step).start;
            if is_first_walk && visible.x - start < TILE {
                reference = first_reference(start);
            }
            let scores = masked_scores(start);
            for (var i = 0u; i < QUADS; i++) { // unrolled
                let weights = exp2(scores[i] * SCALE - reference);
                largest = max(largest, scores[i]);
                total += weights;
                weigh(1u, i, weights);
            }
            workgroupBarrier();
            accumulate(&sums, 1u);
            part = STAGE - part;
        }
        if largest_of(largest) * SCALE - reference > MAX_WEIGHT {
            atomicStore(&has_overflowed, 1u);
        }
        let row = over_row(vec2f(dot(total, vec4f(1.0)), largest_of(largest)));
        if !is_first_walk || atomicLoad(&has_overflowed) == 0u {
            store_rows(&sums, 1.0 / row.x, group.x * D4);
            if share == 0u && origin + own < LENGTH {
                logarithms[(group.z * HEADS + group.x) * LENGTH + origin + own] = reference + log2(row.x);
            }
            return;
        }
        reference = row.y * SCALE;
        fetch_tile(0u);
    }
}
