// The backward pass of the per-head norm, in place. Each invocation handles one head of one row, as in heads.wgsl.

// (ROWS, all heads, D4)
@group(0) @binding(0) var<storage, read> unrotated: array<vec4f>;
@group(0) @binding(1) var<storage, read> gains: array<vec4f>;
@group(0) @binding(2) var<storage, read> inverses: array<f32>;
@group(0) @binding(3) var<storage, read_write> gradients: array<stored_gradients>;

@compute @workgroup_size(64)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 64u + index;
    let all = HEADS + 2u * KEY_HEADS;
    let head = place % all;
    if place >= ROWS * all || head >= HEADS + KEY_HEADS {
        return;
    }
    let first = place * D4;
    let gain = select(0u, D4, head >= HEADS);
    let inverse = inverses[place];
    var projected = 0.0;
    for (var i = 0u; i < D4; i++) {
        projected += dot(load_gradients(gradients[first + i]) * gains[gain + i], unrotated[first + i]);
    }
    let back = projected * inverse * inverse / f32(4u * D4);
    for (var i = 0u; i < D4; i++) {
        let weighted = load_gradients(gradients[first + i]) * gains[gain + i];
        gradients[first + i] = store_gradients(inverse * (weighted - back * unrotated[first + i]));
    }
}
