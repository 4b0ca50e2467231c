// The codec of protocol/src/method/codec/e3m0.rs, bit for bit: each block is its largest magnitude, then four bits per
// value. Follows difference.wgsl and largest.wgsl.

// 2^-119: blocks below it are zeros.
const SMALLEST: u32 = 0x04000000u;

// The sign, and how many of seven thresholds the magnitude reaches.
fn nibbles(values: vec4f, middle: f32) -> vec4u {
    var levels = vec4u();
    var threshold = middle;
    for (var level = 0u; level < 7u; level++) {
        levels += vec4u(abs(values) >= vec4f(threshold));
        threshold *= 0.5;
    }
    return ((bitcast<vec4u>(values) >> vec4u(28u)) & vec4u(8u)) | levels;
}

@compute @workgroup_size(256)
fn main(@builtin(workgroup_id) group: vec3u, @builtin(local_invocation_index) index: u32) {
    let block = group.x * 8u + index / 32u;
    let lane = index % 32u;
    let vector = block * 64u + lane * 2u;
    let values = array(difference(vector), difference(vector + 1u));
    let scale = largest_magnitude(index, values);
    let middle = 0.70710677 * bitcast<f32>(scale);
    let low = nibbles(values[0], middle) << vec4u(0u, 4u, 8u, 12u);
    let high = nibbles(values[1], middle) << vec4u(16u, 20u, 24u, 28u);
    let four = low | high;
    let word = four.x | four.y | four.z | four.w;
    let kept = scale >= SMALLEST;
    if lane == 0u {
        encoded[block * 33u] = select(0u, scale, kept);
    }
    encoded[block * 33u + 1u + lane] = select(0u, word, kept);
}
