// Updates Muon's momentum, packs the matrices to be orthogonalised, and sums their squares.
//
// Each matrix has ROWS rows of VECTORS x 4 values. `places` holds its offset and row stride in the parameter arrays,
// in vectors.

@group(0) @binding(0) var<storage, read> places: array<vec2u>;
@group(0) @binding(1) var<storage, read> gradients: array<vec4f>;
@group(0) @binding(2) var<storage, read_write> momentum: array<vec4f>;
@group(0) @binding(3) var<storage, read> outcomes: array<f32>;
@group(0) @binding(4) var<storage, read_write> matrices: array<vec4f>;
// (matrices, SHARES)
@group(0) @binding(5) var<storage, read_write> squares: array<f32>;

fn work(group: vec3u, groups: vec3u, index: u32) {
    let place = group.x * 256u + index;
    var u = vec4f();
    if place < ROWS * VECTORS {
        let at = places[group.y].x + place / VECTORS * places[group.y].y + place % VECTORS;
        let gradient = gradients[at] * outcomes[1];
        let m = MOMENTUM * momentum[at] + gradient;
        u = gradient + MOMENTUM * m;
        // Skip the update if this step or an earlier one was not finite.
        if outcomes[0] == 0.0 {
            momentum[at] = m;
        }
        matrices[group.y * ROWS * VECTORS + place] = u;
    }
    let total = sum_of_lanes(index, vec2f(dot(u, u), 0.0)).x;
    if index == 0u {
        squares[group.y * SHARES + group.x] = total;
    }
}
