// Spreads ROWS rows of adapters' matrices B over the diagonal blocks of a matrix with rows of VECTORS vectors.

@group(0) @binding(0) var<storage, read> compact: array<vec4f>;
@group(0) @binding(1) var<storage, read_write> into: array<stored_into>;

@compute @workgroup_size(256)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 256u + index;
    let row = place / VECTORS;
    if row < ROWS {
        into[place] = store_into(select(vec4f(), compact[row * RANK + place % RANK], is_on_diagonal(row, place % VECTORS)));
    }
}
