// Computes the gradients of the per-head norms' gains. It must run before heads_backward.wgsl overwrites its input.
// Each workgroup sums one vector of the queries' or keys' gains over all rows.

@group(0) @binding(0) var<storage, read> unrotated: array<vec4f>;
@group(0) @binding(1) var<storage, read> inverses: array<f32>;
@group(0) @binding(2) var<storage, read> gradients: array<stored_gradients>;
// (2, D4)
@group(0) @binding(3) var<storage, read_write> gains: array<vec4f>;

var<workgroup> sums: array<vec4f, 256>;

@compute @workgroup_size(256)
fn main(@builtin(workgroup_id) group: vec3u, @builtin(local_invocation_index) index: u32) {
    let of_keys = group.x >= D4;
    let begin = select(0u, HEADS, of_keys);
    let count = select(HEADS, KEY_HEADS, of_keys);
    var sum = vec4f();
    for (var i = index; i < ROWS * count; i += 256u) {
        let place = i / count * (HEADS + 2u * KEY_HEADS) + begin + i % count;
        let vector = place * D4 + group.x % D4;
        sum += load_gradients(gradients[vector]) * unrotated[vector] * inverses[place];
    }
    sums[index] = sum;
    workgroupBarrier();
    for (var distance = 128u; distance > 0u; distance /= 2u) {
        if index < distance {
            sums[index] += sums[index + distance];
        }
        workgroupBarrier();
    }
    if index == 0u {
        gains[group.x] = sums[0];
    }
}
