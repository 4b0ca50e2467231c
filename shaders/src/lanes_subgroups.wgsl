// The reduction of lanes.wgsl with subgroup operations. It uses the same order, so it gives the same bits. A row that
// fits in one subgroup needs no barrier instead of 7, and a row of 256 lanes needs 2 to 4 instead of 10.

const AT_ONCE: u32 = 256u / LANES;

var<workgroup> exchange: array<vec2f, 256>;
// The subgroup size: a power of two that is constant within a dispatch.
var<private> together: u32;

// The driver decides which invocations form a subgroup, so indices are derived from the subgroups. All of them are
// full, because 256 is a multiple of their size.
@compute @workgroup_size(256)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(subgroup_id) subgroup: u32,
    @builtin(subgroup_size) size: u32,
    @builtin(subgroup_invocation_id) place: u32,
) {
    together = size;
    work(group, groups, subgroup * size + place);
}

// Reduces over `count` neighbours, or over the subgroup if that is smaller. GPUs have fast shuffles for constant
// distances.
fn combine_neighbours(value: vec2f, count: u32) -> vec2f {
    let reach = min(count, together);
    var v = value;
    if reach > 1u { v = combine(v, subgroupShuffleXor(v, 1u)); }
    if reach > 2u { v = combine(v, subgroupShuffleXor(v, 2u)); }
    if reach > 4u { v = combine(v, subgroupShuffleXor(v, 4u)); }
    if reach > 8u { v = combine(v, subgroupShuffleXor(v, 8u)); }
    if reach > 16u { v = combine(v, subgroupShuffleXor(v, 16u)); }
    if reach > 32u { v = combine(v, subgroupShuffleXor(v, 32u)); }
    if reach > 64u { v = combine(v, subgroupShuffleXor(v, 64u)); }
    return v;
}

// Reduces the partial results that the subgroups have made of a row's `count` values.
fn combine_subgroups(index: u32, value: vec2f, count: u32) -> vec2f {
    exchange[index] = value;
    workgroupBarrier();
    let v = exchange[index - index % LANES + (index * together & (count - 1u))];
    workgroupBarrier();
    return combine_neighbours(v, count / together);
}

// The conditions are uniform, and are compiled away if the driver knows the subgroup size. The last two are for sizes
// 8 and 4.
fn combine_lanes(index: u32, value: vec2f) -> vec2f {
    let square = together * together;
    var v = combine_neighbours(value, LANES);
    if LANES > together { v = combine_subgroups(index, v, LANES); }
    if LANES > square { v = combine_subgroups(index, v, LANES / together); }
    if LANES > square * together { v = combine_subgroups(index, v, LANES / square); }
    return v;
}
