// Prepares queries, keys and values for attention, from a product with channels in their natural order. Query and key
// heads are normalised if NORMED is 1, and rotated by RoPE into the paired layout of epilogue_rotary.wgsl.
//
// Each invocation handles one of the HEADS + 2 x KEY_HEADS heads of a row. A head has D4 vectors, of which the first R4
// are rotated.

// (ROWS, all heads, D), in half vectors.
@group(0) @binding(0) var<storage, read> unrotated: array<vec2f>;
// (2, D), in half vectors: the gains of queries, then of keys.
@group(0) @binding(1) var<storage, read> gains: array<vec2f>;
// (LENGTH, D4): two cosines, then their sines.
@group(0) @binding(2) var<storage, read> angles: array<vec4f>;
@group(0) @binding(3) var<storage, read_write> into: array<stored_into>;
// (ROWS, all heads): 1 / root mean square.
@group(0) @binding(4) var<storage, read_write> inverses: array<f32>;

@compute @workgroup_size(64)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 64u + index;
    let all = HEADS + 2u * KEY_HEADS;
    if place >= ROWS * all {
        return;
    }
    let head = place % all;
    let first = place * D4;
    if head >= HEADS + KEY_HEADS {
        for (var i = 0u; i < D4; i++) {
            let half = 2u * (first + i);
            into[first + i] = store_into(vec4f(unrotated[half], unrotated[half + 1u]));
        }
        return;
    }
    var inverse = 1.0;
    if NORMED == 1u {
        var squares = 0.0;
        for (var i = 0u; i < 2u * D4; i++) {
            let half = unrotated[2u * first + i];
            squares += dot(half, half);
        }
        inverse = 1.0 / sqrt(squares / f32(4u * D4) + EPSILON);
    }
    inverses[place] = inverse;
    let gain = select(0u, 2u * D4, head >= HEADS);
    for (var i = 0u; i < D4; i++) {
        // The two channels of a pair are half of the rotated part apart.
        let halves = select(vec2u(2u * i, 2u * i + 1u), vec2u(i, i + R4), i < R4);
        var one = unrotated[2u * first + halves.x] * inverse;
        var other = unrotated[2u * first + halves.y] * inverse;
        if NORMED == 1u {
            one *= gains[gain + halves.x];
            other *= gains[gain + halves.y];
        }
        let angle = angles[place / all % LENGTH * D4 + i];
        into[first + i] = store_into(vec4f(one * angle.xy - other * angle.zw, other * angle.xy + one * angle.zw));
    }
}
