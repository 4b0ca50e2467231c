// Applies Muon's orthogonalised update to the parameters.

@group(0) @binding(1) var<storage, read> matrices: array<stored_matrices>;
@group(0) @binding(2) var<storage, read_write> parameters: array<vec4f>;
@group(0) @binding(3) var<storage, read> numbers: Numbers;
@group(0) @binding(4) var<storage, read> outcomes: array<f32>;

@compute @workgroup_size(256)
fn main(@builtin(workgroup_id) group: vec3u, @builtin(local_invocation_index) index: u32) {
    for (var place = group.x * 256u + index; place < SIZE && outcomes[0] == 0.0; place += SHARES * 256u) {
        let at = parameter_at(group.y, place);
        let change = numbers.muon_step * LENGTH * load_matrices(matrices[group.y * SIZE + place]);
        parameters[at] = numbers.muon_keep * parameters[at] - change;
    }
}
