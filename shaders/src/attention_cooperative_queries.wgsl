// The gradients of queries on matrix units. Workgroups: (H, blocks of queries, sequences).

@group(0) @binding(4) var<storage, read> outputs: array<vec4u>;
@group(0) @binding(5) var<storage, read_write> means: array<f32>;
@group(0) @binding(BOUNDS) var<storage, read> firsts: array<u32>;

var<private> key_head: u32;

fn visible_to(query: u32) -> vec2u {
    return vec2u(firsts[sequence + query], query + 1u);
}

fn tile_at(step: u32) -> Tile {
    return Tile(span.x + step * TILE, Head(QKV, KEYS + key_head * D4), Head(QKV, VALUES + key_head * D4));
}

/// This invocation's part of the dot product of its row's outputs with their gradients.
fn mean_part(head: u32) -> f32 {
    let first = ((sequence + position_of(own)) * HEADS + head) * (D4 / 2u);
    var sum = 0.0;
    for (var i = share; i < D4 / 2u; i += LANES / OWN) {
        let values = outputs[first + i];
        let gradients = output_gradients[first + i];
        for (var pair = 0u; pair < 4u; pair++) {
            sum += dot(unpack2x16float(values[pair]), unpack2x16float(gradients[pair]));
        }
    }
    return sum;
}

fn work(group: vec3u) {
    // The last queries attend to the most keys, so they are scheduled first.
    locate(group.z, BLOCKS - 1u - group.y);
    key_head = group.x / SHARING;
    let kept = (group.z * HEADS + group.x) * LENGTH + position_of(own);
    let logarithm = logarithms[kept];
    var queries: Owned;
    var of_outputs: Owned;
    fetch_tile(0u);
    load_owned(Head(QKV, group.x * D4), &queries);
    load_owned(Head(OUTPUT_GRADIENTS, group.x * D4), &of_outputs);
    let mean = over_row(vec2f(mean_part(group.x), 0.0)).x;
    if share == 0u && origin + own < LENGTH {
        means[kept] = mean;
    }
    var gradients: Sums;
    var largest = vec4f();
    begin_walk();
    for (var step = 0u; step < tiles(); step++) {
        multiply(&queries, 0u);
        multiply(&of_outputs, 1u);
        workgroupBarrier();
        advance(step + 2u);
        let scores = masked_scores(tile_at(step).start);
        for (var i = 0u; i < QUADS; i++) { // unrolled
            let of_scores = exp2(scores[i] * SCALE - logarithm) * (score(1u, share * QUADS + i) - mean);
            largest = max(largest, abs(of_scores));
            weigh(0u, i, of_scores);
        }
        workgroupBarrier();
        accumulate(&gradients, 0u);
        part = STAGE - part;
    }
    // Some GPUs turn a weight that is too large for f16 into the largest that fits. The result has to overflow instead.
    let has_overflowed = over_row(vec2f(0.0, max(max(largest.x, largest.y), max(largest.z, largest.w)))).y > 65504.0;
    store_rows(&gradients, select(SCALE * LN_2, 1e30, has_overflowed), group.x * D4);
}
