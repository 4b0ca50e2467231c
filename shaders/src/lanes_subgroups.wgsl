// As lanes.wgsl, and in the same order, by subgroup operations: rows that lie within subgroups need no barrier.

const AT_ONCE: u32 = 256u / LANES;

var<workgroup> exchange: array<vec2f, 256>;
// Invocations of a subgroup: a power of two, the same in the whole dispatch.
var<private> together: u32;

// Which invocations make a subgroup is the driver's choice. So places are counted along the subgroups, which are all full: 256 is a
// multiple of their size.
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

// Over `count` neighbours, or a subgroup where that is fewer. Cards have instructions for distances that are constants.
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

// Of a row's `count` values each subgroup has made one. Neighbours take those, and go on.
fn combine_subgroups(index: u32, value: vec2f, count: u32) -> vec2f {
    exchange[index] = value;
    workgroupBarrier();
    let v = exchange[index - index % LANES + (index * together & (count - 1u))];
    workgroupBarrier();
    return combine_neighbours(v, count / together);
}

// The conditions are the same for all invocations, and gone where a driver knows the subgroups' size when it compiles. The last two
// are for sizes of 8 and 4.
fn combine_lanes(index: u32, value: vec2f) -> vec2f {
    let square = together * together;
    var v = combine_neighbours(value, LANES);
    if LANES > together { v = combine_subgroups(index, v, LANES); }
    if LANES > square { v = combine_subgroups(index, v, LANES / together); }
    if LANES > square * together { v = combine_subgroups(index, v, LANES / square); }
    return v;
}
