// Combines what the LANES neighbours that share a row have found, through the workgroup's memory. LANES is a power of two, at most
// 256. All invocations of the workgroup take part.
//
// After this text stand `combine(a, b)`, the same both ways round, and `work(group, groups, index)`: for each invocation its
// workgroup, how many of them there are, and its place there.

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
    // Pairs of neighbours, then pairs of pairs: the order of lanes_subgroups.wgsl.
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
