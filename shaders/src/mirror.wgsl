// Completes symmetric matrices (N, N) from their lower triangles. Each invocation transposes one 4 x 4 block.

@group(0) @binding(0) var<storage, read_write> matrices: array<stored_into>;

@compute @workgroup_size(256)
fn main(@builtin(workgroup_id) group: vec3u, @builtin(local_invocation_index) index: u32) {
    const ROW = N / 4u;
    let down = group.y * 16u + index / 16u;
    let right = group.x * 16u + index % 16u;
    if right <= down || right >= ROW {
        return;
    }
    let below = (group.z * N + 4u * right) * ROW + down;
    let block = transpose(mat4x4f(
        load_into(matrices[below]),
        load_into(matrices[below + ROW]),
        load_into(matrices[below + 2u * ROW]),
        load_into(matrices[below + 3u * ROW]),
    ));
    for (var row = 0u; row < 4u; row++) {
        matrices[(group.z * N + 4u * down + row) * ROW + right] = store_into(block[row]);
    }
}
