// One tile of a matrix product (M, N) = a b, accumulated in f32. An epilogue from a separate file stores the result.
// Over 95% of a training step's arithmetic is here.
//
// Operands are vectors of four, with A_VECTORS or B_VECTORS in a stored row and A_SIZE or B_SIZE in a matrix. If
// A_DEEP or B_DEEP is 1, the vectors run along the depth K: a is (M, K), and b is (N, K). Otherwise a is (K, M), and b
// is (K, N). `load_a` and `load_b` widen operands that are stored in f16. Workgroup z computes product z of BATCH,
// whose matrices follow those of z - 1.
//
// If b runs along the depth, its first PAIRED rows become columns in pairs: within each SPAN rows, vector i holds rows
// 2i and 2i + 1 and the two that are half a span later. An epilogue then finds both halves of a pair in one vector.
//
// 256 invocations compute a tile of SIDE x SIDE. With 128 each has four 4 x 4 blocks, with 64 it has one, and with 32
// four invocations split the depth of one block. Tiles of 64 and 128 accumulate in the order of K, so they give the
// same bits. Tiles of 32 have their own fixed order.
//
// Each invocation prefetches one vector of each operand for the next DEPTH of K while the current part is multiplied.
// These reads have no branch around them, because Mesa's compiler would then wait for each one.

const THREADS: u32 = 256u;
// The vectors along a tile's side, and the number of invocations.
const QUADS: u32 = SIDE / 4u;
const ACROSS: u32 = min(QUADS, 16u);
const SHARED_BY: u32 = THREADS / (ACROSS * ACROSS);
const DEPTH: u32 = 4u * THREADS / SIDE;
const DEEP: u32 = DEPTH / 4u;

@group(0) @binding(0) var<storage, read> a: array<stored_a>;
@group(0) @binding(1) var<storage, read> b: array<stored_b>;

// Two parts of a, then two of b. Double buffering needs only one barrier per part, and the 16 KiB fit every device. A
// part is (DEEP, 4, QUADS) vectors: 4 x 4 blocks as they are stored, in the order of their depth.
var<workgroup> parts: array<vec4f, 4u * THREADS>;
const OF_B: u32 = 2u * THREADS;

// Avoids bank conflicts when neighbouring invocations load vectors of one row that belong to different blocks.
fn spread(quad: u32, vector: u32, deep: u32) -> u32 {
    return vector ^ (deep * quad * (8u / DEEP));
}

// Four vectors in the order of the depth. Transposing a block is free, because it only renames registers.
fn block(part: u32, quad: u32, vector: u32, deep: u32) -> mat4x4f {
    let first = part + quad * SIDE + spread(quad, vector, deep);
    let stored = mat4x4f(parts[first], parts[first + QUADS], parts[first + 2u * QUADS], parts[first + 3u * QUADS]);
    if deep == 1u {
        return transpose(stored);
    }
    return stored;
}

fn add_product(sum: mat4x4f, a: vec4f, b: vec4f) -> mat4x4f {
    return mat4x4f(
        fma(vec4f(a.x), b, sum[0]),
        fma(vec4f(a.y), b, sum[1]),
        fma(vec4f(a.z), b, sum[2]),
        fma(vec4f(a.w), b, sum[3]),
    );
}

fn add_products(sum: mat4x4f, a: mat4x4f, b: mat4x4f) -> mat4x4f {
    let half = add_product(add_product(sum, a[0], b[0]), a[1], b[1]);
    return add_product(add_product(half, a[2], b[2]), a[3], b[3]);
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

fn add_part(before: Sums, part: u32, at: Place) -> Sums {
    var sums = before;
    for (var i = 0u; i < DEEP / SHARED_BY; i++) {
        let quad = at.share * (DEEP / SHARED_BY) + i;
        let a0 = block(part, quad, at.down, A_DEEP);
        let b0 = block(OF_B + part, quad, at.right, B_DEEP);
        sums.c00 = add_products(sums.c00, a0, b0);
        if QUADS > ACROSS {
            let b1 = block(OF_B + part, quad, at.right + ACROSS, B_DEEP);
            sums.c01 = add_products(sums.c01, a0, b1);
            let a1 = block(part, quad, at.down + ACROSS, A_DEEP);
            sums.c10 = add_products(sums.c10, a1, b0);
            sums.c11 = add_products(sums.c11, a1, b1);
        }
    }
    return sums;
}

// An operand's column sums are computed once: b's (SUMS is 1) by the first row of tiles, and a's (2) by the first
// column. In the result, x selects the tile's columns and y says whether an earlier tile has them.
fn tile_of_sums(group: vec3u) -> vec2u {
    return select(group.xy, group.yx, SUMS == 2u);
}

fn add_columns(before: vec4f, part: u32, group: vec3u, index: u32) -> vec4f {
    var total = before;
    if SUMS != 0u && tile_of_sums(group).y == 0u && index < QUADS {
        let first = select(OF_B, 0u, SUMS == 2u) + part + index;
        for (var k = 0u; k < DEPTH; k++) {
            total += parts[first + k * QUADS];
        }
    }
    return total;
}

// The first vector that an invocation loads from an operand, the stride to the next, and its index in a part.
struct Source {
    vector: u32,
    step: u32,
    place: u32,
}

// The stored row for a row or column of the product, of which the first `paired` are in pairs.
fn stored(place: u32, paired: u32) -> u32 {
    if place >= paired {
        return place;
    }
    let within = place % SPAN;
    return place - within + within / 4u * 2u + within % 2u + within / 2u % 2u * (SPAN / 2u);
}

fn source(index: u32, first: u32, vectors: u32, deep: u32, paired: u32) -> Source {
    if deep == 1u {
        let quad = index % DEEP;
        let row = index / DEEP;
        let origin = stored(first + 4u * (row % QUADS) + row / QUADS, paired);
        return Source(origin * vectors + quad, DEEP, quad * SIDE + spread(quad, row, deep));
    }
    return Source(index / QUADS * vectors + first / 4u + index % QUADS, DEPTH * vectors, index);
}

// Reads past a matrix's edge only affect rows and columns that are never stored, so only the end of the array is
// checked.
fn a_at(vector: u32) -> vec4f {
    return load_a(a[min(vector, BATCH * A_SIZE - 1u)]);
}

fn b_at(vector: u32) -> vec4f {
    return load_b(b[min(vector, BATCH * B_SIZE - 1u)]);
}

fn finish_row(batch: u32, row: u32, vector: u32, value: vec4f) {
    if row < M && vector < N / 4u {
        finish((batch * M + row) * (N / 4u) + vector, vector, value);
    }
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

fn finish_columns(group: vec3u, total: vec4f, index: u32) {
    let tile = tile_of_sums(group);
    let vector = tile.x * QUADS + index;
    if SUMS != 0u && tile.y == 0u && index < QUADS && vector < select(N, M, SUMS == 2u) / 4u {
        finish_sums(vector, total);
    }
}

@compute @workgroup_size(THREADS)
fn main(@builtin(workgroup_id) dispatched: vec3u, @builtin(local_invocation_index) index: u32) {
    let group = first_group() + dispatched;
    let at = place_of(index);
    let of_a = source(index, group.y * SIDE, A_VECTORS, A_DEEP, 0u);
    let of_b = source(index, group.x * SIDE, B_VECTORS, B_DEEP, PAIRED);
    var a_next = group.z * A_SIZE + of_a.vector;
    var b_next = group.z * B_SIZE + of_b.vector;
    var part = 0u;
    var sums = Sums();
    var total = vec4f();
    parts[of_a.place] = a_at(a_next);
    parts[OF_B + of_b.place] = b_at(b_next);
    workgroupBarrier();
    for (var depth = DEPTH; depth < K; depth += DEPTH) {
        a_next += of_a.step;
        b_next += of_b.step;
        let from_a = a_at(a_next);
        let from_b = b_at(b_next);
        sums = add_part(sums, part, at);
        total = add_columns(total, part, group, index);
        part ^= THREADS;
        parts[part + of_a.place] = from_a;
        parts[OF_B + part + of_b.place] = from_b;
        workgroupBarrier();
    }
    if K % DEPTH != 0u {
        // Values past K count as zero.
        if index >= K % DEPTH * QUADS {
            parts[part + index] = vec4f();
            parts[OF_B + part + index] = vec4f();
        }
        workgroupBarrier();
    }
    sums = add_part(sums, part, at);
    total = add_columns(total, part, group, index);
    finish_tile(group, at, sums, index);
    finish_columns(group, total, index);
}
