// Blocks of 256 values, each shared by 32 neighbours with 8 values.

// What comes after the largest number: infinities, and what is no number.
const NOT_FINITE: u32 = 0x7f800000u;

var<workgroup> largest: array<atomic<u32>, 8>;

// The bits of the largest magnitude of the invocation's block: as integers, magnitudes order like the numbers.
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
