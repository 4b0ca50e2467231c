// Adds up what the workgroups of norm_backward.wgsl left, for all norms at once: the gradients of gains and biases.

// Of each norm SHARES vectors, which begin with (GROUPS, VECTORS): gain and, of a layer norm, bias.
@group(0) @binding(0) var<storage, read> shares: array<vec4f>;
// The same of each norm, STRIDE vectors apart.
@group(0) @binding(1) var<storage, read_write> gradients: array<vec4f>;

@compute @workgroup_size(64)
fn main(@builtin(workgroup_id) group: vec3u, @builtin(local_invocation_index) index: u32) {
    let v = group.x * 64u + index;
    if v >= VECTORS {
        return;
    }
    let norm = group.y;
    var sum = vec4f();
    for (var share = 0u; share < GROUPS; share++) {
        sum += shares[norm * SHARES + share * VECTORS + v];
    }
    gradients[norm * STRIDE + v] = sum;
}
