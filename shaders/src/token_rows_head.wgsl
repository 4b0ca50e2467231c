// The gradient of the head's trained token rows, from that of ROWS rows of COLUMNS logits. These are stored in slices of
// SLICE tokens, as in cross_entropy.wgsl. If ADDS is 1, the result is added to `gradients`.

@group(0) @binding(1) var<storage, read> logits: array<f32>;
@group(0) @binding(2) var<storage, read> normed: array<stored_normed>;
@group(0) @binding(3) var<storage, read_write> gradients: array<vec4f>;

fn work(place: u32, token: u32, v: u32) {
    let first = token / SLICE * SLICE;
    let width = min(SLICE, COLUMNS - first);
    var sum = select(vec4f(), gradients[place], ADDS == 1u);
    for (var row = 0u; row < ROWS; row++) {
        sum += logits[first * ROWS + row * width + token - first] * load_normed(normed[row * VECTORS + v]);
    }
    gradients[place] = sum;
}
