// Merges a fragment's new outer parameters, or a correction, into the local ones: theta <- ALPHA x theta + BETA x outer.

@group(0) @binding(0) var<storage, read> outer: array<vec4f>;
@group(0) @binding(1) var<storage, read_write> theta: array<vec4f>;

@compute @workgroup_size(256)
fn main(@builtin(global_invocation_id) id: vec3u) {
    theta[id.x] = ALPHA * theta[id.x] + BETA * outer[id.x];
}
