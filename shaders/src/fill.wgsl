// Fills an array with random values between -AMPLITUDE and AMPLITUDE. A word is two float16 values if IS_HALF is 1, two bfloat16
// values if IS_BRAIN is 1, and otherwise one float32. The last also gives a quantized matrix its codes, scales and levels.

@group(0) @binding(0) var<storage, read_write> words: array<u32>;

@compute @workgroup_size(256)
fn main(@builtin(global_invocation_id) id: vec3u, @builtin(num_workgroups) groups: vec3u) {
    // The number of workgroups is the seed, so that arrays differ although they share this kernel.
    for (var place = id.x; place < arrayLength(&words); place += 256u * groups.x) {
        let bits = scrambled(place + (groups.x << 24u));
        let values = AMPLITUDE * (vec2f(vec2u(bits >> 16u, bits & 0xffffu)) / 32768.0 - 1.0);
        let floats = bitcast<vec2u>(values);
        let brain = (floats.x & 0xffff0000u) | (floats.y >> 16u);
        words[place] = select(select(floats.x ^ (bits & 0xffffu), brain, IS_BRAIN == 1u), pack2x16float(values), IS_HALF == 1u);
    }
}
