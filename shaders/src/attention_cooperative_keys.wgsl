// The gradients of keys and values on matrix units. The walk covers the queries of all heads that share the keys.
// Workgroups: (K, blocks of keys, sequences).

@group(0) @binding(4) var<storage, read> means: array<f32>;
/// (R): the position after the last of each row's packed sequence.
@group(0) @binding(BOUNDS) var<storage, read> ends: array<u32>;

/// For each of two tiles, its queries' logarithms and then their means.
var<workgroup> of_queries: array<vec4f, TILE>;

var<private> first_head: u32;

fn visible_to(key: u32) -> vec2u {
    return vec2u(key, ends[sequence + key]);
}

fn head_at(step: u32) -> u32 {
    return first_head + step % SHARING;
}

fn tile_at(step: u32) -> Tile {
    return Tile(span.x + step / SHARING * TILE, Head(QKV, head_at(step) * D4), Head(OUTPUT_GRADIENTS, head_at(step) * D4));
}

/// This invocation's vector of `of_queries` for a tile.
fn fetch_of_queries(window: u32, step: u32) -> vec4f {
    let queries = tile_at(step).start + thread % (TILE / 4u) * 4u + vec4u(0u, 1u, 2u, 3u);
    let at = (window * HEADS + head_at(step)) * LENGTH + min(queries, vec4u(span.y - 1u));
    if thread < TILE / 4u {
        return vec4f(logarithms[at.x], logarithms[at.y], logarithms[at.z], logarithms[at.w]);
    }
    if thread < TILE / 2u {
        return vec4f(means[at.x], means[at.y], means[at.z], means[at.w]);
    }
    return vec4f();
}

fn stage_of_queries(step: u32, values: vec4f) {
    if thread < TILE / 2u {
        of_queries[step % 2u * (TILE / 2u) + thread] = values;
    }
}

fn work(group: vec3u) {
    locate(group.z, group.y);
    first_head = group.x * SHARING;
    var keys: Owned;
    var values: Owned;
    fetch_tile(0u);
    stage_of_queries(0u, fetch_of_queries(group.z, 0u));
    var coming = fetch_of_queries(group.z, 1u);
    load_owned(Head(QKV, KEYS + group.x * D4), &keys);
    load_owned(Head(QKV, VALUES + group.x * D4), &values);
    var key_gradients: Sums;
    var value_gradients: Sums;
    begin_walk();
    for (var step = 0u; step < SHARING * tiles(); step++) {
        multiply(&keys, 0u);
        multiply(&values, 1u);
        workgroupBarrier();
        advance(step + 2u);
        stage_of_queries(step + 1u, coming);
        coming = fetch_of_queries(group.z, step + 2u);
        let scores = masked_scores(tile_at(step).start);
        for (var i = 0u; i < QUADS; i++) { // unrolled
            let at = step % 2u * (TILE / 2u) + share * QUADS + i;
            let probabilities = exp2(scores[i] * SCALE - of_queries[at]);
            weigh(0u, i, probabilities * (score(1u, share * QUADS + i) - of_queries[at + TILE / 4u]));
            weigh(1u, i, probabilities);
        }
        workgroupBarrier();
        accumulate(&key_gradients, 0u);
        accumulate(&value_gradients, 1u);
        part = STAGE - part;
    }
    store_rows(&key_gradients, SCALE * LN_2, KEYS + group.x * D4);
    store_rows(&value_gradients, 1.0, VALUES + group.x * D4);
}
