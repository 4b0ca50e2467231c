// A tile of a matrix product (M, N) = a b, summed in f32; what becomes of it is the epilogue's, a file of its own.
//
// `load_a` and `load_b` widen operands that are stored in 16 bits.
//
// Operands are vectors of four: A_VECTORS or B_VECTORS in a stored row, A_SIZE or B_SIZE in a matrix. They lie along the depth K
// where A_DEEP or B_DEEP is 1 (a is (M, K), b is (N, K)), and along the tile's side where it is 0 (a is (K, M), b is (K, N)).
// Group z is a product of its own, of BATCH: its matrices lie behind those of z - 1.
//
// Where b lies along the depth, its first PAIRED rows make columns in pairs: of each SPAN rows, vector i has 2i and 2i + 1, then
// those half a span behind them. What an epilogue does to a pair stays in a vector then.
//
// 256 invocations make a tile of SIDE x SIDE: 128 with four blocks of 4 x 4 for each, 64 with one, 32 with one whose depth four
// invocations share. Each brings one vector of either operand for the next DEPTH of K; it is on its way to registers while what
// is in the workgroup's memory is multiplied. 64 and 128 sum every value in the order of K, so they give the same bits.

const THREADS: u32 = 256u;
// Vectors along a side, and invocations.
const QUADS: u32 = SIDE / 4u;
const ACROSS: u32 = min(QUADS, 16u);
const SHARED_BY: u32 = THREADS / (ACROSS * ACROSS);
const DEPTH: u32 = 4u * THREADS / SIDE;
const DEEP: u32 = DEPTH / 4u;

@group(0) @binding(0) var<storage, read> a: array<stored_a>;
@group(0) @binding(1) var<storage, read> b: array<stored_b>;

// Two parts of a, then two of b: one is multiplied while the other is written, so that one barrier is enough. A part is
// (DEEP, 4, QUADS) vectors, which are blocks of 4 x 4 as they are stored: in the order of their depth.
var<workgroup> parts: array<vec4f, 4u * THREADS>;
const OF_B: u32 = 2u * THREADS;

// Of vectors along the depth, neighbours bring several of a row, which go to several blocks: this puts them on different banks.
fn spread(quad: u32, vector: u32, deep: u32) -> u32 {
    return vector ^ (deep * quad * (8u / DEEP));
}

// Four vectors in the order of the depth. Turning a block only gives its registers other names.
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

// The blocks of an invocation, half a tile apart; the first alone where a tile is small.
struct Sums {
    c00: mat4x4f,
    c01: mat4x4f,
    c10: mat4x4f,
    c11: mat4x4f,
}

// Where an invocation's first block is, in vectors, and which share of the depth it has.
struct Place {
    down: u32,
    right: u32,
    share: u32,
}

// 32 neighbours have 4 x 8 blocks: of all shapes the one that reads least.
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

// Sums of an operand's columns, which lie along the side, are made once: b's (SUMS is 1) by the first row of tiles, a's (2) by
// the first column. So x tells which columns a tile has, and y whether it is the first that has them.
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

// The vector of an operand that an invocation brings first, how far on the next one is, and its place in a part.
struct Source {
    vector: u32,
    step: u32,
    place: u32,
}

// The row as stored that makes a row or column of the product, of which the first `paired` are in pairs.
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

// What is read beyond a matrix' edge ends up in rows and columns that nobody writes: only the array's end is minded.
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

// Of those who share a block's depth, each finishes a row.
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
fn main(@builtin(workgroup_id) group: vec3u, @builtin(local_invocation_index) index: u32) {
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
        // What is beyond K counts as zero.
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
