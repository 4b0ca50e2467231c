// Sums the partial results of norm_backward.wgsl into the gradients of gains and biases, for all norms at once.

// SHARES vectors per norm, starting with (GROUPS, VECTORS): the gain and, for layer norm, the bias.
@group(0) @binding(0) var<storage, read> shares: array<vec4f>;
// The gradients of each norm, STRIDE vectors apart.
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
