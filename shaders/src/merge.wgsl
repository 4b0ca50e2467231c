// Merges a fragment's new outer parameters into the local ones: theta <- ALPHA x theta + (1 - ALPHA) x outer.

@group(0) @binding(0) var<storage, read> outer: array<vec4f>;
@group(0) @binding(1) var<storage, read_write> theta: array<vec4f>;

@compute @workgroup_size(256)
fn main(@builtin(global_invocation_id) id: vec3u) {
    theta[id.x] = ALPHA * theta[id.x] + (1.0 - ALPHA) * outer[id.x];
}
