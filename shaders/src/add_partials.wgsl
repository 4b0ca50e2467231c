// Adds up a product whose depth was split across workgroups, in a fixed order, and passes the sums to its epilogue.

// (SPLITS, M, N)
@group(0) @binding(0) var<storage, read> products: array<vec4f>;
// (SPLITS, SUMMED x 4)
@group(0) @binding(1) var<storage, read> totals: array<vec4f>;

@compute @workgroup_size(256)
fn main(@builtin(workgroup_id) group: vec3u, @builtin(local_invocation_index) index: u32) {
    const SIZE = M * N / 4u;
    let place = group.x * 256u + index;
    if place < SIZE {
        var sum = vec4f();
        for (var part = 0u; part < SPLITS; part++) {
            sum += products[part * SIZE + place];
        }
        finish(place, place % (N / 4u), sum);
    }
    if place < SUMMED {
        var sum = vec4f();
        for (var part = 0u; part < SPLITS; part++) {
            sum += totals[part * SUMMED + place];
        }
        finish_sums(place, sum);
    }
}
