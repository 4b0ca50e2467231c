// The gradient of the position table: `running` summed over the sequences.

@group(0) @binding(0) var<storage, read> running: array<vec4f>;
@group(0) @binding(1) var<storage, read_write> gradients: array<vec4f>;
// The first row of each sequence, and the row after its last. An end of 0 follows the last sequence.
@group(0) @binding(2) var<storage, read> begins: array<u32>;
@group(0) @binding(3) var<storage, read> ends: array<u32>;

@compute @workgroup_size(64)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 64u + index;
    if place >= LENGTH * VECTORS {
        return;
    }
    var sum = vec4f();
    for (var sequence = 0u; ends[sequence] != 0u; sequence++) {
        if begins[sequence] + place / VECTORS < ends[sequence] {
            sum += running[begins[sequence] * VECTORS + place];
        }
    }
    gradients[place] = sum;
}
