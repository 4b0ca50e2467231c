// The operations on a GPU's matrix units. `Left` and `Right` are UNIT x UNIT values in f16, and `Sum` as many in f32. The LANES
// invocations of a subgroup hold a matrix together.
//
// WGSL cannot read one value of a matrix. So operands come from `staged`, and sums go to `results`, which are in workgroup
// memory. Places and strides in them count vectors of four. `subgroupBarrier` does not order workgroup memory, so only
// `workgroupBarrier` is used.
//
// The including kernel defines `work(group)` and the lengths STAGED and RESULTS.

var<private> subgroup: u32;
var<private> lane: u32;

@compute @workgroup_size(THREADS)
fn main(
    @builtin(workgroup_id) dispatched: vec3u,
    @builtin(subgroup_id) number: u32,
    @builtin(subgroup_invocation_id) place: u32,
    @builtin(subgroup_size) size: u32,
) {
    // A driver may choose another size for each kernel. The tuner then finds no result, and takes another kernel.
    if size == LANES {
        subgroup = number;
        lane = place;
        work(first_group() + dispatched);
    }
}

fn left_by_rows(at: u32, stride: u32) -> Left {
    return coopLoadT<Left>(&staged[ELEMENTS * at], ELEMENTS * stride);
}

fn left_by_columns(at: u32, stride: u32) -> Left {
    return coopLoad<Left>(&staged[ELEMENTS * at], ELEMENTS * stride);
}

fn right_by_rows(at: u32, stride: u32) -> Right {
    return coopLoadT<Right>(&staged[ELEMENTS * at], ELEMENTS * stride);
}

fn right_by_columns(at: u32, stride: u32) -> Right {
    return coopLoad<Right>(&staged[ELEMENTS * at], ELEMENTS * stride);
}

fn multiply_add(left: Left, right: Right, sum: Sum) -> Sum {
    return coopMultiplyAdd(left, right, sum);
}

fn store_sum(sum: Sum, at: u32, stride: u32) {
    // naga panics if these are computed among the arguments.
    let first = ELEMENTS * at;
    let apart = ELEMENTS * stride;
    coopStoreT(sum, &results[first], apart);
}
