// The entry point of the kernels for the COUNT token rows that are trained beside LoRA adapters. The including kernel defines
// `work(row, column)`, which is called for ROWS x ACROSS places.

// In ascending order.
@group(0) @binding(0) var<storage, read> trained_tokens: array<u32>;

@compute @workgroup_size(64)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 64u + index;
    if place < ROWS * ACROSS {
        work(place / ACROSS, place % ACROSS);
    }
}
