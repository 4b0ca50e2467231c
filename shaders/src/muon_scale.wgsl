// Packs the matrices to be orthogonalised, each with a norm of NORM.

@group(0) @binding(1) var<storage, read> gradients: array<vec4f>;
@group(0) @binding(2) var<storage, read> momentum: array<vec4f>;
@group(0) @binding(3) var<storage, read> outcomes: array<f32>;
@group(0) @binding(4) var<storage, read> squares: array<f32>;
@group(0) @binding(5) var<storage, read_write> matrices: array<stored_matrices>;

// Smaller norms count as zero, because their squares underflow.
const SMALLEST: f32 = 1e-15;

fn work(group: vec3u, groups: vec3u, index: u32) {
    let own = select(0.0, squares[group.y * SHARES + index % SHARES], index < SHARES);
    let norm = sqrt(sum_of_lanes(index, vec2f(own, 0.0)).x);
    let factor = select(0.0, NORM / norm, norm > SMALLEST);
    for (var place = group.x * 256u + index; place < SIZE; place += SHARES * 256u) {
        let at = parameter_at(group.y, place);
        matrices[group.y * SIZE + place] = store_matrices(factor * (gradients[at] * outcomes[1] + MOMENTUM * momentum[at]));
    }
}
