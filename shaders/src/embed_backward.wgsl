// Adds the rows of `running` to the gradient of their token's embedding, which already holds zeros or the gradient of
// a tied head. Each workgroup handles one token. `order` lists the rows sorted by token, and `starts` says where each
// token's rows begin, so every sum has a fixed order and needs no atomics. `gradients` covers TOKENS tokens from FIRST
// on.

@group(0) @binding(0) var<storage, read> tokens: array<u32>;
@group(0) @binding(1) var<storage, read> order: array<u32>;
// One entry more than there are rows. Entries after the last token are ROWS.
@group(0) @binding(2) var<storage, read> starts: array<u32>;
@group(0) @binding(3) var<storage, read> running: array<vec4f>;
@group(0) @binding(4) var<storage, read_write> gradients: array<vec4f>;

@compute @workgroup_size(64)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = group.x + group.y * groups.x;
    if place >= ROWS {
        return;
    }
    let start = starts[place];
    let end = starts[place + 1u];
    if start >= end {
        return;
    }
    let row = tokens[order[start]] - FIRST;
    if row >= TOKENS {
        return;
    }
    for (var v = index; v < VECTORS; v += 64u) {
        var sum = vec4f();
        for (var i = start; i < end; i++) {
            sum += running[order[i] * VECTORS + v];
        }
        gradients[row * VECTORS + v] += sum;
    }
}
