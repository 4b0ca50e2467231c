// Copies rows of VECTORS vectors: row r of `gathered` becomes row `indices[r]` of `source`, or zeros if that is not below ROWS.

@group(0) @binding(0) var<storage, read> indices: array<u32>;
@group(0) @binding(1) var<storage, read> source: array<stored_source>;
@group(0) @binding(2) var<storage, read_write> gathered: array<stored_source>;

@compute @workgroup_size(256)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 256u + index;
    if place >= ROWS * VECTORS {
        return;
    }
    let row = indices[place / VECTORS];
    var value = stored_source();
    if row < ROWS {
        value = source[row * VECTORS + place % VECTORS];
    }
    gathered[place] = value;
}
