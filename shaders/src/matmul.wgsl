// One tile of a matrix product (product.wgsl) in f32, for GPUs without matrix units.
//
// 256 invocations compute a tile of SIDE x SIDE. With 128 each has four 4 x 4 blocks, with 64 it has one, and with 32
// four invocations split the depth of one block. Tiles of 64 and 128 accumulate in the order of K, so they give the
// same bits. Tiles of 32 have their own fixed order.
//
// Each invocation prefetches one vector of each operand for the next DEPTH of K while the current part is multiplied.
// These reads have no branch around them, because Mesa's compiler would then wait for each one.

@group(0) @binding(0) var<storage, read> a: array<stored_a>;

const THREADS: u32 = 256u;
const SIDE: u32 = ROWS;
// The vectors along a tile's side.
const QUADS: u32 = SIDE / 4u;
// The invocations along a tile's side.
const ACROSS: u32 = min(QUADS, 16u);
const SHARED_BY: u32 = THREADS / (ACROSS * ACROSS);
const DEEP: u32 = DEPTH / 4u;

// Two parts of a, then two of b. Double buffering needs only one barrier per part, and the 16 KiB fit every device. A
// part is (DEEP, 4, QUADS) vectors: 4 x 4 blocks as they are stored, in the order of their depth.
var<workgroup> parts: array<vec4f, 4u * THREADS>;
const OF_B: u32 = 2u * THREADS;

// Avoids bank conflicts when neighbouring invocations load vectors of one row that belong to different blocks.
fn spread(quad: u32, vector: u32, deep: u32) -> u32 {
    return vector ^ (deep * quad * (8u / DEEP));
}

// A block of b: four vectors in the order of the depth. Transposing it is free, because that only renames registers.
fn block(first: u32, deep: u32) -> mat4x4f {
    let stored = mat4x4f(parts[first], parts[first + QUADS], parts[first + 2u * QUADS], parts[first + 3u * QUADS]);
    if deep == 1u {
        return transpose(stored);
    }
    return stored;
}

fn step_of_block(first: u32, k: u32, deep: u32) -> vec4f {
    if deep == 1u {
        return block(first, deep)[k];
    }
    return parts[first + k * QUADS];
}

fn add_outer(sum: mat4x4f, a: vec4f, b: vec4f) -> mat4x4f {
    return mat4x4f(fma(a.xxxx, b, sum[0]), fma(a.yyyy, b, sum[1]), fma(a.zzzz, b, sum[2]), fma(a.wwww, b, sum[3]));
}

fn add_row(sum: vec4f, a: vec4f, b: mat4x4f) -> vec4f {
    return fma(a.wwww, b[3], fma(a.zzzz, b[2], fma(a.yyyy, b[1], fma(a.xxxx, b[0], sum))));
}

// An invocation's accumulators: blocks half a tile apart. Small tiles use only the first.
struct Sums {
    c00: mat4x4f,
    c01: mat4x4f,
    c10: mat4x4f,
    c11: mat4x4f,
}

// The position of an invocation's first block, in vectors, and its share of the depth.
struct Place {
    down: u32,
    right: u32,
    share: u32,
}

// 32 neighbouring invocations cover 4 x 8 blocks, the shape that needs the fewest reads.
fn place_of(index: u32) -> Place {
    return Place(
        index / 8u % 4u + index / (4u * ACROSS) % (ACROSS / 4u) * 4u,
        index % 8u + index / 32u % (ACROSS / 8u) * 8u,
        index / (ACROSS * ACROSS) % SHARED_BY,
    );
}

// For an a whose stored vectors are rows.
fn add_row_of_blocks(sums: ptr<function, Sums>, row: u32, of_a: u32, b0: mat4x4f, b1: mat4x4f) {
    let a0 = parts[of_a + row * QUADS];
    (*sums).c00[row] = add_row((*sums).c00[row], a0, b0);
    if QUADS > ACROSS {
        (*sums).c01[row] = add_row((*sums).c01[row], a0, b1);
        let a1 = parts[of_a + ACROSS + row * QUADS];
        (*sums).c10[row] = add_row((*sums).c10[row], a1, b0);
        (*sums).c11[row] = add_row((*sums).c11[row], a1, b1);
    }
}

// For an a whose stored vectors are steps of the depth.
fn add_step_of_blocks(sums: ptr<function, Sums>, k: u32, of_a: u32, of_b: u32) {
    let a0 = parts[of_a + k * QUADS];
    let b0 = step_of_block(of_b, k, B_DEEP);
    (*sums).c00 = add_outer((*sums).c00, a0, b0);
    if QUADS > ACROSS {
        let b1 = step_of_block(of_b + ACROSS, k, B_DEEP);
        (*sums).c01 = add_outer((*sums).c01, a0, b1);
        let a1 = parts[of_a + ACROSS + k * QUADS];
        (*sums).c10 = add_outer((*sums).c10, a1, b0);
        (*sums).c11 = add_outer((*sums).c11, a1, b1);
    }
}

// a is read one vector at a time, since whole blocks of both operands do not fit into 128 registers beside the sums.
fn add_part(before: Sums, part: u32, at: Place, b_deep: u32) -> Sums {
    var sums = before;
    for (var i = 0u; i < DEEP / SHARED_BY; i++) {
        let quad = at.share * (DEEP / SHARED_BY) + i;
        let of_a = part + quad * SIDE + spread(quad, at.down, A_DEEP);
        let of_b = OF_B + part + quad * SIDE + spread(quad, at.right, b_deep);
        if A_DEEP == 1u {
            let b0 = block(of_b, b_deep);
            let b1 = block(of_b + ACROSS % QUADS, b_deep);
            add_row_of_blocks(&sums, 0u, of_a, b0, b1);
            add_row_of_blocks(&sums, 1u, of_a, b0, b1);
            add_row_of_blocks(&sums, 2u, of_a, b0, b1);
            add_row_of_blocks(&sums, 3u, of_a, b0, b1);
        } else {
            add_step_of_blocks(&sums, 0u, of_a, of_b);
            add_step_of_blocks(&sums, 1u, of_a, of_b);
            add_step_of_blocks(&sums, 2u, of_a, of_b);
            add_step_of_blocks(&sums, 3u, of_a, of_b);
        }
    }
    return sums;
}

fn add_columns(before: vec4f, part: u32, group: vec3u, index: u32) -> vec4f {
    var total = before;
    if has_sums(group) && index < QUADS {
        let first = select(OF_B, 0u, SUMS == 2u) + part + index;
        for (var k = 0u; k < DEPTH; k++) {
            total += parts[first + k * QUADS];
        }
    }
    return total;
}

// The position of the vector that an invocation loads from an operand, and its index in a part.
struct Source {
    at: vec2u,
    place: u32,
}

fn source(index: u32, deep: u32) -> Source {
    if deep == 1u {
        let quad = index % DEEP;
        let row = index / DEEP;
        return Source(vec2u(4u * (row % QUADS) + row / QUADS, 4u * quad), quad * SIDE + spread(quad, row, deep));
    }
    return Source(vec2u(index % QUADS * 4u, index / QUADS), index);
}

struct Fetched {
    a: stored_a,
    b: Coded,
}

fn fetch(group: vec3u, index: u32, depth: u32) -> Fetched {
    let of_a = a_index(group, source(index, A_DEEP).at + vec2u(0u, depth));
    return Fetched(a[of_a / 4u], coded_at(b_index(group, source(index, B_DEEP).at + vec2u(0u, depth))));
}

fn stage(fetched: Fetched, index: u32, depth: u32, part: u32) {
    let of_a = source(index, A_DEEP);
    let of_b = source(index, B_DEEP);
    parts[part + of_a.place] = select(vec4f(), load_a(fetched.a), is_within_depth(of_a.at + vec2u(0u, depth)));
    parts[OF_B + part + of_b.place] = select(vec4f(), decoded(fetched.b, false), is_within_depth(of_b.at + vec2u(0u, depth)));
    workgroupBarrier();
}

fn thin_product(group: vec3u, index: u32, at: Place) -> Sums {
    let of_a = source(index, 1u);
    let of_b = source(index, THIN_DEEP);
    var sums = Sums();
    for (var depth = 0u; depth < THIN; depth += DEPTH) {
        parts[of_a.place] = thin_a_at(group, of_a.at + vec2u(0u, depth));
        parts[OF_B + of_b.place] = thin_b_at(group, of_b.at + vec2u(0u, depth));
        workgroupBarrier();
        sums = add_part(sums, 0u, at, THIN_DEEP);
        workgroupBarrier();
    }
    return sums;
}

fn finish_block(batch: u32, row: u32, vector: u32, block: mat4x4f) {
    finish_row(batch, row, vector, block[0]);
    finish_row(batch, row + 1u, vector, block[1]);
    finish_row(batch, row + 2u, vector, block[2]);
    finish_row(batch, row + 3u, vector, block[3]);
}

// Each of the invocations that share a block's depth finishes one row.
fn finish_shared(batch: u32, row: u32, vector: u32, block: mat4x4f, index: u32) {
    workgroupBarrier();
    for (var i = 0u; i < 4u; i++) {
        parts[i * THREADS + index] = block[i];
    }
    workgroupBarrier();
    let own = index / (ACROSS * ACROSS);
    let first = own * THREADS + index % (ACROSS * ACROSS);
    var sum = parts[first];
    for (var share = 1u; share < SHARED_BY; share++) {
        sum += parts[first + share * ACROSS * ACROSS];
    }
    finish_row(batch, row + own, vector, sum);
}

fn finish_tile(group: vec3u, at: Place, sums: Sums, index: u32) {
    let row = group.y * SIDE + 4u * at.down;
    let vector = group.x * QUADS + at.right;
    if SHARED_BY > 1u {
        finish_shared(group.z, row, vector, sums.c00, index);
    } else {
        finish_block(group.z, row, vector, sums.c00);
    }
    if QUADS > ACROSS {
        finish_block(group.z, row, vector + ACROSS, sums.c01);
        finish_block(group.z, row + 4u * ACROSS, vector, sums.c10);
        finish_block(group.z, row + 4u * ACROSS, vector + ACROSS, sums.c11);
    }
}

@compute @workgroup_size(THREADS)
fn main(@builtin(workgroup_id) dispatched: vec3u, @builtin(local_invocation_index) index: u32) {
    let group = first_group() + dispatched;
    if is_skipped(group) {
        return;
    }
    let at = place_of(index);
    let span = depths(group);
    var part = 0u;
    var sums = Sums();
    var total = vec4f();
    if has_thin_product(group) {
        sums = thin_product(group, index, at);
    }
    stage(fetch(group, index, span.x), index, span.x, part);
    for (var depth = span.x + DEPTH; depth < span.y; depth += DEPTH) {
        let fetched = fetch(group, index, depth);
        sums = add_part(sums, part, at, B_DEEP);
        total = add_columns(total, part, group, index);
        part ^= THREADS;
        stage(fetched, index, depth, part);
    }
    sums = add_part(sums, part, at, B_DEEP);
    total = add_columns(total, part, group, index);
    finish_tile(group, at, sums, index);
    finish_columns(group, total, index);
}
