// Looks up the token embeddings of ROWS rows, and adds the position embeddings if the model has them.
//
// The table of weights.wgsl holds TOKENS embeddings from token FIRST on. Rows with other tokens are not written.

@group(0) @binding(0) var<storage, read> tokens: array<u32>;
@group(0) @binding(2) var<storage, read_write> residual: array<vec4f>;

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
    let row = place / VECTORS;
    let v = place % VECTORS;
    // This wraps around to a huge value for a token before FIRST.
    let token = tokens[row] - FIRST;
    if token < TOKENS {
        residual[place] = decoded(coded_at(4u * (token * VECTORS + v)), false) + position(row, v);
    }
}
