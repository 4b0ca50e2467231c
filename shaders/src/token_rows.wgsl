// The entry point of the kernels for the COUNT token rows that are trained beside LoRA adapters. A row has VECTORS
// vectors, and each invocation handles one. The including kernel defines `work(place, token, v)`.

@group(0) @binding(0) var<storage, read> trained_tokens: array<u32>;

@compute @workgroup_size(64)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 64u + index;
    if place < COUNT * VECTORS {
        work(place, trained_tokens[place / VECTORS], place % VECTORS);
    }
}
