// Softmax cross-entropy of ROWS rows of logits. Writes each row's loss in nats and, if GRADIENT is 1, replaces the
// logits by their gradient.
//
// A row holds VECTORS x 4 values. The first COLUMNS are logits, and the padding gets a gradient of 0. A row whose
// target is out of range is ignored. Follows logits.wgsl.

@group(0) @binding(0) var<storage, read_write> logits: array<stored_logits>;
@group(0) @binding(1) var<storage, read> targets: array<u32>;
@group(0) @binding(2) var<storage, read_write> nats: array<f32>;
@group(0) @binding(3) var<storage, read> numbers: Numbers;

const LOWEST: f32 = -3.4e38;

// Merges two pairs of (largest logit, sum of exp(logit - largest)). It is commutative bit for bit, so all lanes agree.
fn combine(a: vec2f, b: vec2f) -> vec2f {
    let larger = select(b, a, a.x > b.x);
    let other = select(a, b, a.x > b.x);
    return vec2f(larger.x, larger.y + other.y * exp(other.x - larger.x));
}

// The logits of a vector, with the padding masked out.
fn masked(stored: stored_logits, vector: u32) -> vec4f {
    let column = vec4u(4u * vector) + vec4u(0u, 1u, 2u, 3u);
    return select(vec4f(LOWEST), load_logits(stored), column < vec4u(COLUMNS));
}

fn work(group: vec3u, groups: vec3u, index: u32) {
    let row = (group.x + group.y * groups.x) * AT_ONCE + index / LANES;
    let lane = index % LANES;
    let place = min(row, ROWS - 1u);
    var found = vec2f(LOWEST, 0.0);
    for (var v = lane; v < VECTORS; v += LANES) {
        let value = masked(logits[place_of(place, v)], v);
        let largest = max(max(value.x, value.y), max(value.z, value.w));
        found = combine(found, vec2f(largest, dot(exp(value - largest), vec4f(1.0))));
    }
    found = combine_lanes(index, found);
    if row >= ROWS {
        return;
    }
    let expected = targets[row];
    let counts = expected < COLUMNS;
    // The lane that owns the target's vector reads it before it is overwritten.
    if counts && lane == (expected / 4u) % LANES {
        nats[row] = log(found.y) - (load_logits(logits[place_of(row, expected / 4u)])[expected % 4u] - found.x);
    }
    if !counts && lane == 0u {
        nats[row] = 0.0;
    }
    if GRADIENT == 0u {
        return;
    }
    let scale = select(0.0, numbers.share * numbers.scale, counts);
    for (var v = lane; v < VECTORS; v += LANES) {
        let at = place_of(row, v);
        let probabilities = exp(masked(logits[at], v) - found.x) / found.y;
        let column = vec4u(4u * v) + vec4u(0u, 1u, 2u, 3u);
        logits[at] = store_logits(scale * (probabilities - select(vec4f(), vec4f(1.0), column == vec4u(expected))));
    }
}
