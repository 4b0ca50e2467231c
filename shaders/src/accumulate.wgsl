// Accumulates VECTORS x 4 values onto those of earlier micro-batches, or overwrites them if FIRST is 1.

@group(0) @binding(0) var<storage, read> values: array<vec4f>;
@group(0) @binding(1) var<storage, read_write> sums: array<vec4f>;

@compute @workgroup_size(256)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 256u + index;
    if place >= VECTORS {
        return;
    }
    if FIRST == 1u {
        sums[place] = values[place];
    } else {
        sums[place] += values[place];
    }
}
