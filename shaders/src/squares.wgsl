// The sum of squares of VECTORS x 4 values. Each of GROUPS workgroups writes a partial sum, and outcome.wgsl adds
// them.

@group(0) @binding(0) var<storage, read> values: array<vec4f>;
@group(0) @binding(1) var<storage, read_write> shares: array<f32>;

fn work(group: vec3u, groups: vec3u, index: u32) {
    var sum = vec4f();
    for (var v = group.x * 256u + index; v < VECTORS; v += GROUPS * 256u) {
        let value = values[v];
        sum += value * value;
    }
    let total = sum_of_lanes(index, vec2f(dot(sum, vec4f(1.0)), 0.0)).x;
    if index == 0u {
        shares[group.x] = total;
    }
}
