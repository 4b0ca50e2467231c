// The gradient of the position table: `running` summed over the sequences.

@group(0) @binding(0) var<storage, read> running: array<vec4f>;
@group(0) @binding(1) var<storage, read_write> gradients: array<vec4f>;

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
    for (var sequence = 0u; sequence < SEQUENCES; sequence++) {
        sum += running[sequence * LENGTH * VECTORS + place];
    }
    gradients[place] = sum;
}
