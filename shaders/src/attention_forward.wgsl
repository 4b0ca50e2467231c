// Causal self-attention. Each workgroup computes the outputs of one tile of queries of one head, without storing the
// matrix of scores (FlashAttention-2, https://arxiv.org/abs/2307.08691). Workgroups: (tiles of queries, H, sequences).
//
// Further constants: HEADS (H); SHARING, the query heads per key-value head; KEYS and VALUES, the offsets of the first
// key and value in a row, in vectors; SCALE, which converts products to base-2 logarithms.

/// (R, STRIDE4)
@group(0) @binding(0) var<storage, read> qkv: array<stored_qkv>;
/// (R, H x D4)
@group(0) @binding(1) var<storage, read_write> outputs: array<stored_outputs>;
/// (sequences, H, T): the base-2 log-sum-exp of the scores.
@group(0) @binding(2) var<storage, read_write> logarithms: array<f32>;

/// The score of masked positions. It is finite because infinities are not portable.
const HIDDEN = -1e30;

fn fetch(source: u32, row: u32, column: u32) -> mat4x4<f32> {
    let at = places(row) * STRIDE4 + column;
    return mat4x4<f32>(load_qkv(qkv[at.x]), load_qkv(qkv[at.y]), load_qkv(qkv[at.z]), load_qkv(qkv[at.w]));
}

/// Applies the mask to the scores of the queries from `query` on (rows) and the keys from `key` on.
fn hide(scores: mat4x4<f32>, query: u32, key: u32) -> mat4x4<f32> {
    let first = firsts_of(query);
    let hidden = vec4<f32>(HIDDEN);
    return mat4x4<f32>(
        select(scores[0], hidden, masked(first.x, query, key)),
        select(scores[1], hidden, masked(first.y, query + 1u, key)),
        select(scores[2], hidden, masked(first.z, query + 2u, key)),
        select(scores[3], hidden, masked(first.w, query + 3u, key)),
    );
}

fn largest_of_rows(rows: mat4x4<f32>) -> vec4<f32> {
    let columns = transpose(rows);
    return max(max(columns[0], columns[1]), max(columns[2], columns[3]));
}

fn store(row: u32, column: u32, value: vec4<f32>) {
    outputs[row * HEADS * D4 + column] = store_outputs(value);
}

@compute @workgroup_size(THREADS)
fn main(@builtin(local_invocation_index) index: u32, @builtin(workgroup_id) dispatched: vec3<u32>) {
    let id = first_group() + dispatched;
    locate(index, id.z);
    // The last queries attend to the most keys, so they are scheduled first.
    let first = (TILES - 1u - id.x) * 4u * GROUPS;
    let head = id.y;
    let queries = Rows(0u, first, head * D4);

    // For each of the four rows: the running maximum, and this lane's part of the sum of exponentials.
    var largest = vec4<f32>(HIDDEN);
    var sum = vec4<f32>();
    var weighted = array<mat4x4<f32>, PARTS>();
    for (var key = first_keys(first); key < min(first + 4u * GROUPS, LENGTH); key += 4u * LANES) {
        let shared_head = head / SHARING * D4;
        let products = multiply(queries, Rows(0u, key, KEYS + shared_head));
        let scores = hide(products * SCALE, first + 4u * group, key + 4u * lane);
        let before = largest;
        largest = max(before, largest_of_lanes(largest_of_rows(scores)));
        let weights = mat4x4<f32>(
            exp2(scores[0] - largest.x),
            exp2(scores[1] - largest.y),
            exp2(scores[2] - largest.z),
            exp2(scores[3] - largest.w),
        );
        // While all keys of a row have been masked, its weights are meaningless. Its first real score makes this 0.
        let shrink = exp2(before - largest);
        sum = sum * shrink + vec4<f32>(1.0) * weights;
        for (var part = 0u; part < PARTS; part++) {
            weighted[part] = scale_rows(weighted[part], shrink);
        }
        accumulate(&weighted, weights, Rows(0u, key, VALUES + shared_head));
    }
    sum = sum_of_lanes(sum);
    let row = first + 4u * group;
    store_rows(&weighted, 1.0 / sum, row, head * D4);
    if (lane < 4u && row + lane < LENGTH) {
        logarithms[(id.z * HEADS + head) * LENGTH + row + lane] = largest[lane] + log2(sum[lane]);
    }
}
