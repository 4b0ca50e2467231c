// Finds the largest magnitude in blocks of 256 values. 32 neighbouring invocations share a block, with 8 values each.

// Bit patterns from here on are infinities and NaN.
const NOT_FINITE: u32 = 0x7f800000u;

var<workgroup> largest: array<atomic<u32>, 8>;

// The bits of the largest magnitude in the invocation's block. Magnitudes have the same order as their bits.
fn largest_magnitude(index: u32, values: array<vec4f, 2>) -> u32 {
    let block = index / 32u;
    if index % 32u == 0u {
        atomicStore(&largest[block], 0u);
    }
    workgroupBarrier();
    let four = max(bitcast<vec4u>(abs(values[0])), bitcast<vec4u>(abs(values[1])));
    let two = max(four.xy, four.zw);
    atomicMax(&largest[block], max(two.x, two.y));
    workgroupBarrier();
    return atomicLoad(&largest[block]);
}
