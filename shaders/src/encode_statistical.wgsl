// The codec of protocol/src/method/codec/statistical.rs: each chunk of 4096 values is the means of its four bins in
// f16, then two bits per value. Each of 256 lanes handles 16 values. Follows difference.wgsl and the lane reduction.

fn there(vector: u32) -> vec4f {
    return select(vec4f(), vec4f(1.0), are_there(vector));
}

fn work(group: vec3u, groups: vec3u, index: u32) {
    let first = group.x * 1024u + index * 4u;
    var values: array<vec4f, 4>;
    var sum = vec4f();
    var count = vec4f();
    for (var i = 0u; i < 4u; i++) {
        values[i] = difference(first + i);
        sum += values[i];
        count += there(first + i);
    }
    let all = sum_of_lanes(index, vec2f(dot(sum, vec4f(1.0)), dot(count, vec4f(1.0))));
    let mean = all.x / all.y;
    var squares = vec4f();
    for (var i = 0u; i < 4u; i++) {
        let centred = (values[i] - mean) * there(first + i);
        squares += centred * centred;
    }
    let variance = sum_of_lanes(index, vec2f(dot(squares, vec4f(1.0)), 0.0)).x / all.y;
    let width = 1.5 * sqrt(variance);

    var sums = array<vec4f, 4>();
    var counts = array<vec4f, 4>();
    var word = 0u;
    for (var i = 0u; i < 4u; i++) {
        let value = values[i];
        let bins = vec4u(value >= vec4f(mean - width)) + vec4u(value >= vec4f(mean)) + vec4u(value >= vec4f(mean + width));
        for (var bin = 0u; bin < 4u; bin++) {
            let mine = select(vec4f(), there(first + i), bins == vec4u(bin));
            sums[bin] += mine * value;
            counts[bin] += mine;
        }
        let four = select(vec4u(), bins, are_there(first + i)) << (vec4u(0u, 2u, 4u, 6u) + vec4u(8u * i));
        word |= four.x | four.y | four.z | four.w;
    }
    var means = vec4f();
    for (var bin = 0u; bin < 4u; bin++) {
        let found = sum_of_lanes(index, vec2f(dot(sums[bin], vec4f(1.0)), dot(counts[bin], vec4f(1.0))));
        means[bin] = clamp(found.x / max(found.y, 1.0), -65504.0, 65504.0);
    }
    let start = group.x * 258u;
    if index == 0u {
        // A non-finite value makes the sum non-finite. Two means are then NaN, which the decoder rejects.
        let finite = (bitcast<u32>(all.x) & 0x7f800000u) != 0x7f800000u;
        encoded[start] = select(0x7e007e00u, pack2x16float(means.xy), finite);
        encoded[start + 1u] = pack2x16float(means.zw);
    }
    encoded[start + 2u + index] = word;
}
