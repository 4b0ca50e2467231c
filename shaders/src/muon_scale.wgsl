// Divides each matrix by its norm.

@group(0) @binding(0) var<storage, read> squares: array<f32>;
@group(0) @binding(1) var<storage, read_write> matrices: array<vec4f>;

// Smaller norms count as zero, because their squares underflow.
const SMALLEST: f32 = 1e-15;

fn work(group: vec3u, groups: vec3u, index: u32) {
    var sum = 0.0;
    for (var i = index; i < SHARES; i += 256u) {
        sum += squares[group.y * SHARES + i];
    }
    let norm = sqrt(sum_of_lanes(index, vec2f(sum, 0.0)).x);
    let place = group.x * 256u + index;
    if place < ROWS * VECTORS {
        matrices[group.y * ROWS * VECTORS + place] *= select(0.0, 1.0 / norm, norm > SMALLEST);
    }
}
