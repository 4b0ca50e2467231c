// The workgroup memory of cooperative.wgsl as arrays of vectors, which take the fewest instructions.

const ELEMENTS = 1u;

var<workgroup> staged: array<vec4h, STAGED>;
var<workgroup> results: array<vec4f, RESULTS>;

fn stage(at: u32, halves: vec2u) {
    staged[at] = bitcast<vec4h>(halves);
}

fn result(at: u32) -> vec4f {
    return results[at];
}

fn set_result(at: u32, value: vec4f) {
    results[at] = value;
}
