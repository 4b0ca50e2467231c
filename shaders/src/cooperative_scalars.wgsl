// The workgroup memory of cooperative.wgsl as arrays of scalars. Metal loads matrices from no other.

const ELEMENTS = 4u;

var<workgroup> staged: array<f16, 4u * STAGED>;
var<workgroup> results: array<f32, 4u * RESULTS>;

fn stage(at: u32, halves: vec2u) {
    let value = bitcast<vec4h>(halves);
    staged[4u * at] = value.x;
    staged[4u * at + 1u] = value.y;
    staged[4u * at + 2u] = value.z;
    staged[4u * at + 3u] = value.w;
}

fn result(at: u32) -> vec4f {
    return vec4f(results[4u * at], results[4u * at + 1u], results[4u * at + 2u], results[4u * at + 3u]);
}

fn set_result(at: u32, value: vec4f) {
    results[4u * at] = value.x;
    results[4u * at + 1u] = value.y;
    results[4u * at + 2u] = value.z;
    results[4u * at + 3u] = value.w;
}
