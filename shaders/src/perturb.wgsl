// Computes parameters = origin + size x direction. The direction comes from a ChaCha8 stream, as in
// protocol/src/method/one_byte/direction.rs: either one bit for each value of -1 or 1, or 64 bits for each nearly
// normal value. Value i belongs to parameter i in the session's order, which differs from the order on the GPU.

struct Perturbation {
    key: array<vec4u, 2>,
    size: f32,
    // 1 for Gaussian directions.
    normal: u32,
}

@group(0) @binding(0) var<storage, read> origin: array<vec4f>;
// For every UNIT x 4 values: their offset in the direction, and how many of them are parameters.
@group(0) @binding(1) var<storage, read> parts: array<vec2u>;
@group(0) @binding(2) var<storage, read> perturbation: Perturbation;
@group(0) @binding(3) var<storage, read_write> parameters: array<vec4f>;

// The state as four rows: a quarter round works on whole rows, for each column at once.
struct Block {
    a: vec4u,
    b: vec4u,
    c: vec4u,
    d: vec4u,
}

fn rotate(row: vec4u, bits: u32) -> vec4u {
    return (row << vec4u(bits)) | (row >> vec4u(32u - bits));
}

fn quarter_rounds(block: Block) -> Block {
    var next = block;
    next.a += next.b;
    next.d = rotate(next.d ^ next.a, 16u);
    next.c += next.d;
    next.b = rotate(next.b ^ next.c, 12u);
    next.a += next.b;
    next.d = rotate(next.d ^ next.a, 8u);
    next.c += next.d;
    next.b = rotate(next.b ^ next.c, 7u);
    return next;
}

// The 16 words of the stream's block number `number`.
fn chacha8(number: u32) -> Block {
    let constants = vec4u(0x61707865u, 0x3320646eu, 0x79622d32u, 0x6b206574u);
    let start = Block(constants, perturbation.key[0], perturbation.key[1], vec4u(number, 0u, 0u, 0u));
    var block = start;
    for (var round = 0u; round < 4u; round++) {
        block = quarter_rounds(block);
        // Then its diagonals.
        block = quarter_rounds(Block(block.a, block.b.yzwx, block.c.zwxy, block.d.wxyz));
        block = Block(block.a, block.b.wxyz, block.c.zwxy, block.d.yzwx);
    }
    return Block(block.a + start.a, block.b + start.b, block.c + start.c, block.d + start.d);
}

// The four words of the stream from number `first` on, which is a multiple of 4.
fn words(first: u32) -> vec4u {
    let block = chacha8(first / 16u);
    let low = select(block.a, block.b, first % 8u == 4u);
    return select(low, select(block.c, block.d, first % 8u == 4u), first % 16u >= 8u);
}

fn word(index: u32) -> u32 {
    return words(index - index % 4u)[index % 4u];
}

// `size` times the direction's values from index `first` on.
fn step_along(first: u32) -> vec4f {
    var steps = vec4f(perturbation.size);
    if perturbation.normal == 0u {
        var bits = word(first / 32u) >> (first % 32u);
        if first % 32u > 28u {
            bits |= word(first / 32u + 1u) << (32u - first % 32u);
        }
        let signs = (vec4u(bits) >> vec4u(0u, 1u, 2u, 3u)) << vec4u(31u);
        return bitcast<vec4f>(bitcast<vec4u>(steps) ^ signs);
    }
    for (var i = 0u; i < 4u; i++) {
        // Two words each.
        let index = 2u * (first + i);
        let ones = countOneBits(words(index - index % 4u));
        let count = select(ones.x + ones.y, ones.z + ones.w, index % 4u == 2u);
        steps[i] *= (f32(count) - 32.0) / 4.0;
    }
    return steps;
}

@compute @workgroup_size(256)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 256u + index;
    if place >= VECTORS {
        return;
    }
    let vector = FIRST + place;
    let part = parts[vector / UNIT];
    let within = vector % UNIT * 4u;
    let is_parameter = vec4u(within) + vec4u(0u, 1u, 2u, 3u) < vec4u(part.y);
    parameters[place] = origin[place] + select(vec4f(), step_along(part.x + within), is_parameter);
}
