// A reduction over the LANES neighbouring invocations that share a row, through workgroup memory. LANES is a power of
// two, at most 256. All invocations of the workgroup must take part.
//
// The including kernel defines a commutative `combine(a, b)`, and `work(group, groups, index)`, which receives the
// workgroup's ID, the number of workgroups and the invocation's index.

const AT_ONCE: u32 = 256u / LANES;

var<workgroup> exchange: array<vec2f, 256>;

@compute @workgroup_size(256)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    work(group, groups, index);
}

fn combine_lanes(index: u32, value: vec2f) -> vec2f {
    exchange[index] = value;
    workgroupBarrier();
    // Combine pairs of neighbours, then pairs of pairs, in the same order as lanes_subgroups.wgsl.
    for (var distance = 1u; distance < LANES; distance *= 2u) {
        if index % (2u * distance) == 0u {
            exchange[index] = combine(exchange[index], exchange[index + distance]);
        }
        workgroupBarrier();
    }
    let combined = exchange[index - index % LANES];
    workgroupBarrier();
    return combined;
}
