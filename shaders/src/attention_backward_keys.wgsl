// Computes the gradients of keys and values. Each workgroup owns one tile of keys and loops over the queries that
// attend to them, and over all query heads that share those keys. Workgroups: (tiles of keys, K, sequences).

/// (sequences, H, T): the dot product of each output with its gradient, written by the kernel for queries.
@group(0) @binding(4) var<storage, read> means: array<f32>;

/// The probabilities of one key for four queries from `query` on. They are zero for earlier queries, for those of
/// a later packed sequence, and past the end.
fn probabilities(products: vec4<f32>, logarithm: vec4<f32>, key: u32, query: u32) -> vec4<f32> {
    let queries = vec4<u32>(query, query + 1u, query + 2u, query + 3u);
    let seen = (queries >= vec4<u32>(key)) & (queries < vec4<u32>(LENGTH)) & (firsts_of(query) <= vec4<u32>(key));
    return select(vec4<f32>(), exp2(products * SCALE - logarithm), seen);
}

@compute @workgroup_size(THREADS)
fn main(@builtin(local_invocation_index) index: u32, @builtin(workgroup_id) dispatched: vec3<u32>) {
    let id = first_group() + dispatched;
    locate(index, id.z);
    let first = id.x * 4u * GROUPS;
    let row = first + 4u * group;
    let keys = Rows(QKV, first, KEYS + id.y * D4);
    let values = Rows(QKV, first, VALUES + id.y * D4);

    var key_gradients = array<mat4x4<f32>, PARTS>();
    var value_gradients = array<mat4x4<f32>, PARTS>();
    for (var head = id.y * SHARING; head < (id.y + 1u) * SHARING; head++) {
        let kept = (id.z * HEADS + head) * LENGTH;
        for (var start = first; start < LENGTH; start += 4u * LANES) {
            if firsts[sequence + start] >= first + 4u * GROUPS {
                // These and all further queries belong to later packed sequences.
                break;
            }
            let queries = Rows(QKV, start, head * D4);
            let output_rows = Rows(OUTPUT_GRADIENTS, start, head * D4);
            let query = start + 4u * lane;
            let places = kept + min(vec4<u32>(query, query + 1u, query + 2u, query + 3u), vec4<u32>(LENGTH - 1u));
            let logarithm = vec4<f32>(
                logarithms[places.x],
                logarithms[places.y],
                logarithms[places.z],
                logarithms[places.w],
            );
            let products = multiply(keys, queries);
            let weights = mat4x4<f32>(
                probabilities(products[0], logarithm, row, query),
                probabilities(products[1], logarithm, row + 1u, query),
                probabilities(products[2], logarithm, row + 2u, query),
                probabilities(products[3], logarithm, row + 3u, query),
            );
            accumulate(&value_gradients, weights, output_rows);
            let of_probabilities = multiply(values, output_rows);
            let mean = vec4<f32>(means[places.x], means[places.y], means[places.z], means[places.w]);
            let of_scores = mat4x4<f32>(
                weights[0] * (of_probabilities[0] - mean),
                weights[1] * (of_probabilities[1] - mean),
                weights[2] * (of_probabilities[2] - mean),
                weights[3] * (of_probabilities[3] - mean),
            );
            accumulate(&key_gradients, of_scores, queries);
        }
    }
    store_rows(&value_gradients, vec4<f32>(1.0), row, VALUES + id.y * D4);
    store_rows(&key_gradients, vec4<f32>(SCALE * LN_2), row, KEYS + id.y * D4);
}
