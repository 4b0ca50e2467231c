// Applies Muon's orthogonalised update to the parameters.

@group(0) @binding(0) var<storage, read> places: array<vec2u>;
@group(0) @binding(1) var<storage, read> matrices: array<vec4f>;
@group(0) @binding(2) var<storage, read_write> parameters: array<vec4f>;
@group(0) @binding(3) var<storage, read> numbers: Numbers;
@group(0) @binding(4) var<storage, read> outcomes: array<f32>;

@compute @workgroup_size(256)
fn main(@builtin(workgroup_id) group: vec3u, @builtin(local_invocation_index) index: u32) {
    let place = group.x * 256u + index;
    if place >= ROWS * VECTORS || outcomes[0] != 0.0 {
        return;
    }
    let at = places[group.y].x + place / VECTORS * places[group.y].y + place % VECTORS;
    let change = numbers.muon_step * LENGTH * matrices[group.y * ROWS * VECTORS + place];
    parameters[at] = numbers.muon_keep * parameters[at] - change;
}
