// Updates Muon's momentum, and sums the squares of the matrices to be orthogonalised. SHARES workgroups share a matrix.

@group(0) @binding(1) var<storage, read> gradients: array<vec4f>;
@group(0) @binding(2) var<storage, read_write> momentum: array<vec4f>;
@group(0) @binding(3) var<storage, read> outcomes: array<f32>;
// (matrices, SHARES)
@group(0) @binding(4) var<storage, read_write> squares: array<f32>;

fn work(group: vec3u, groups: vec3u, index: u32) {
    var sum = 0.0;
    // Skip the update if this step or an earlier one was not finite.
    for (var place = group.x * 256u + index; place < SIZE && outcomes[0] == 0.0; place += SHARES * 256u) {
        let at = parameter_at(group.y, place);
        let gradient = gradients[at] * outcomes[1];
        let m = MOMENTUM * momentum[at] + gradient;
        let u = gradient + MOMENTUM * m;
        momentum[at] = m;
        sum += dot(u, u);
    }
    let total = sum_of_lanes(index, vec2f(sum, 0.0)).x;
    if index == 0u {
        squares[group.y * SHARES + group.x] = total;
    }
}
