// Sets COUNT vectors to zero.

@group(0) @binding(0) var<storage, read_write> values: array<vec4f>;

@compute @workgroup_size(256)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 256u + index;
    if place < COUNT {
        values[place] = vec4f();
    }
}
