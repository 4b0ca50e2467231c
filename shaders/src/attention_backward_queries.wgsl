// Computes the gradients of queries. Each workgroup owns one tile of queries of one head and loops over the keys that
// they attend to. Workgroups: (tiles of queries, H, sequences).

/// (R, H x D4)
@group(0) @binding(4) var<storage, read> outputs: array<stored_outputs>;
/// (sequences, H, T): the dot product of each output with its gradient, for the kernel for keys.
@group(0) @binding(5) var<storage, read_write> means: array<f32>;

/// This lane's part of the dot product of a row's outputs with their gradients.
fn mean_part(row: u32, column: u32) -> f32 {
    let place = (sequence + min(row, LENGTH - 1u)) * HEADS * D4 + column;
    var sum = 0.0;
    for (var i = lane; i < D4; i += LANES) {
        sum += dot(load_outputs(outputs[place + i]), load_qkv(output_gradients[place + i]));
    }
    return sum;
}

/// The probabilities of one query for the keys from `key` on. They are zero for masked keys.
fn probabilities(products: vec4<f32>, logarithm: f32, query: u32, key: u32) -> vec4<f32> {
    let first = firsts[sequence + min(query, LENGTH - 1u)];
    return select(exp2(products * SCALE - logarithm), vec4<f32>(), masked(first, query, key));
}

@compute @workgroup_size(THREADS)
fn main(@builtin(local_invocation_index) index: u32, @builtin(workgroup_id) dispatched: vec3<u32>) {
    let id = first_group() + dispatched;
    locate(index, id.z);
    // The last queries attend to the most keys, so they are scheduled first.
    let first = (TILES - 1u - id.x) * 4u * GROUPS;
    let head = id.y;
    let row = first + 4u * group;
    let column = head * D4;
    let kept = (id.z * HEADS + head) * LENGTH;
    let mean = sum_of_lanes(vec4<f32>(
        mean_part(row, column),
        mean_part(row + 1u, column),
        mean_part(row + 2u, column),
        mean_part(row + 3u, column),
    ));
    if (lane < 4u && row + lane < LENGTH) {
        means[kept + row + lane] = mean[lane];
    }
    let logarithm = vec4<f32>(
        logarithms[kept + min(row, LENGTH - 1u)],
        logarithms[kept + min(row + 1u, LENGTH - 1u)],
        logarithms[kept + min(row + 2u, LENGTH - 1u)],
        logarithms[kept + min(row + 3u, LENGTH - 1u)],
    );

    var gradients = array<mat4x4<f32>, PARTS>();
    for (var start = first_keys(first); start < min(first + 4u * GROUPS, LENGTH); start += 4u * LANES) {
        let keys = Rows(QKV, start, KEYS + head / SHARING * D4);
        let values = Rows(QKV, start, VALUES + head / SHARING * D4);
        let key = start + 4u * lane;
        let products = multiply(Rows(QKV, first, column), keys);
        let of_probabilities = multiply(Rows(OUTPUT_GRADIENTS, first, column), values);
        let of_scores = mat4x4<f32>(
            probabilities(products[0], logarithm.x, row, key) * (of_probabilities[0] - mean.x),
            probabilities(products[1], logarithm.y, row + 1u, key) * (of_probabilities[1] - mean.y),
            probabilities(products[2], logarithm.z, row + 2u, key) * (of_probabilities[2] - mean.z),
            probabilities(products[3], logarithm.w, row + 3u, key) * (of_probabilities[3] - mean.w),
        );
        accumulate(&gradients, of_scores, keys);
    }
    store_rows(&gradients, vec4<f32>(SCALE * LN_2), row, column);
}
