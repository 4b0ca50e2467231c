// The codec of protocol/src/method/codec/uniform.rs: each block is a step, then each value as a stochastically rounded
// multiple of it in BITS bits. The random numbers are the CPU's, but a GPU's division may differ in the last bit.
// Follows difference.wgsl and largest.wgsl.

const LEVELS: f32 = f32((1u << (BITS - 1u)) - 1u);
// The largest step of which 128 are still finite.
const LARGEST_STEP: f32 = 0x1.fffffep+120f;
const SMALLEST_STEP: f32 = 0x1p-126f;

var<workgroup> codes: array<u32, 2048>;

// The product of two 64-bit numbers, each as its low and high half.
fn multiply(a: vec2u, b: vec2u) -> vec2u {
    let a_low = a.x & 0xffffu;
    let a_high = a.x >> 16u;
    let b_low = b.x & 0xffffu;
    let b_high = b.x >> 16u;
    let first = a_high * b_low + ((a_low * b_low) >> 16u);
    let second = a_low * b_high + (first & 0xffffu);
    let carried = a_high * b_high + (first >> 16u) + (second >> 16u);
    return vec2u(a.x * b.x, carried + a.x * b.y + a.y * b.x);
}

fn shifted(a: vec2u, bits: u32) -> vec2u {
    return vec2u((a.x >> bits) | (a.y << (32u - bits)), a.y >> bits);
}

// The seed of a block's random numbers, as in protocol/src/method/codec/noise.rs.
fn seed(block: u32) -> u32 {
    var word = slice.key ^ multiply(vec2u(block + 1u, 0u), vec2u(0x7f4a7c15u, 0x9e3779b9u));
    word = multiply(word ^ shifted(word, 30u), vec2u(0x1ce4e5b9u, 0xbf58476du));
    word = multiply(word ^ shifted(word, 27u), vec2u(0x133111ebu, 0x94d049bbu));
    return word.x ^ word.y;
}

// The random numbers of four values in a block, in [0, 1).
fn noise(seed: u32, first: u32) -> vec4f {
    var word = vec4u(seed) + (vec4u(first) + vec4u(0u, 1u, 2u, 3u)) * 0x9e3779b9u;
    word = (word ^ (word >> vec4u(16u))) * 0x7feb352du;
    word = (word ^ (word >> vec4u(15u))) * 0x846ca68bu;
    word ^= word >> vec4u(16u);
    return vec4f(word >> vec4u(8u)) * 0x1p-24f;
}

fn rounded(values: vec4f, step: f32, noise: vec4f) -> vec4u {
    let magnitudes = vec4i(min(floor(abs(values) / step + noise), vec4f(LEVELS)));
    return vec4u(select(magnitudes, -magnitudes, values < vec4f())) & vec4u((1u << BITS) - 1u);
}

@compute @workgroup_size(256)
fn main(@builtin(workgroup_id) group: vec3u, @builtin(local_invocation_index) index: u32) {
    let block = group.x * 8u + index / 32u;
    let lane = index % 32u;
    let vector = block * 64u + lane * 2u;
    var values = array(difference(vector), difference(vector + 1u));
    let scale = largest_magnitude(index, values);
    let step = min(bitcast<f32>(min(scale, NOT_FINITE - 1u)) / LEVELS, LARGEST_STEP);
    let kept = step >= SMALLEST_STEP;
    let of_block = seed(slice.first + block);
    for (var i = 0u; i < 2u; i++) {
        let first = lane * 8u + i * 4u;
        var four = rounded(values[i], select(1.0, step, kept), noise(of_block, first));
        for (var place = 0u; place < 4u; place++) {
            codes[index / 32u * 256u + first + place] = select(0u, four[place], kept);
        }
    }
    workgroupBarrier();
    let start = block * (1u + 8u * BITS);
    if lane == 0u {
        // A non-finite magnitude is written unchanged, so that the decoder rejects it.
        encoded[start] = select(select(0u, bitcast<u32>(step), kept), scale, scale >= NOT_FINITE);
    }
    for (var word = lane; word < 8u * BITS; word += 32u) {
        // All codes that have a bit in this word.
        let first_bit = 32u * word;
        var packed = 0u;
        for (var code = first_bit / BITS; code * BITS < first_bit + 32u; code++) {
            let bits = codes[index / 32u * 256u + code];
            let at = code * BITS;
            packed |= select(bits << (at - first_bit), bits >> (first_bit - at), at < first_bit);
        }
        encoded[start + 1u + word] = packed;
    }
}
