// The operands and results of a matrix product (M, N) = a b in tiles of ROWS x COLUMNS, which are multiplied DEPTH at a time.
// b comes from weights.wgsl, and an epilogue from a separate file stores the result.
//
// If A_DEEP or B_DEEP is 1, that operand's stored rows run along the depth K: a is (M, K), and b is (N, K). Otherwise a is (K, M),
// and b is (K, N). A position in an operand is its row or column of the result, and then its depth.
//
// Workgroup z computes the next product of a batch, or the next CHUNK of the depth if that is less than K.
//
// If b runs along the depth, its first PAIRED rows become columns in pairs: within each SPAN rows, vector i holds rows
// 2i and 2i + 1 and the two that are half a span later. An epilogue then finds both halves of a pair in one vector.
//
// A thin product with a depth of THIN is added, which is how LoRA's adapters reach the epilogue. Its first operand is (M, THIN), and
// its second is stored as THIN_DEEP says.

@group(0) @binding(THIN_BINDING) var<storage, read> thin_a: array<stored_thin>;
@group(0) @binding(THIN_BINDING + 1u) var<storage, read> thin_b: array<stored_thin>;

// mirror.wgsl fills in the tiles above a symmetric product's diagonal.
fn is_skipped(group: vec3u) -> bool {
    return SYMMETRIC == 1u && group.x * COLUMNS >= (group.y + 1u) * ROWS;
}

// Where a workgroup's part of the depth begins and ends.
fn depths(group: vec3u) -> vec2u {
    return select(vec2u(0u, K), vec2u(group.z * CHUNK, min(group.z * CHUNK + CHUNK, K)), CHUNK < K);
}

fn has_thin_product(group: vec3u) -> bool {
    return THIN > 0u && depths(group).x == 0u;
}

// The stored row for a column of the product.
fn unpaired(column: u32) -> u32 {
    let within = column % SPAN;
    return select(column, column - within + within / 4u * 2u + within % 2u + within / 2u % 2u * (SPAN / 2u), column < PAIRED);
}

// The index of the first of `count` values at a position of an operand of this size. A position past an edge is moved inside.
fn index_of(at: vec2u, size: vec2u, deep: u32, count: u32) -> u32 {
    let last = size - select(vec2u(count, 1u), vec2u(1u, count), deep == 1u);
    let inside = vec2u(min(at.x, last.x), select(min(at.y, last.y), at.y, size.y % DEPTH == 0u));
    return select(inside.y * size.x + inside.x, inside.x * size.y + inside.y, deep == 1u);
}

// Rows and columns past an edge are never stored, but values past the depth have to count as zero.
fn is_within_depth(at: vec2u) -> bool {
    return K % DEPTH == 0u || at.y < K;
}

// The index of a's values at a position of this workgroup's tile.
fn a_index(group: vec3u, at: vec2u) -> u32 {
    let batch = select(group.z * M * K, 0u, CHUNK < K);
    return batch + index_of(vec2u(group.y * ROWS + at.x, at.y), vec2u(M, K), A_DEEP, FETCHED);
}

fn b_index(group: vec3u, at: vec2u) -> u32 {
    let batch = select(group.z * N * K, 0u, CHUNK < K);
    return batch + index_of(vec2u(unpaired(group.x * COLUMNS + at.x), at.y), vec2u(N, K), B_DEEP, FETCHED);
}

fn thin_a_at(group: vec3u, at: vec2u) -> vec4f {
    let first = index_of(vec2u(group.y * ROWS + at.x, at.y), vec2u(M, max(THIN, 4u)), 1u, 4u);
    return select(vec4f(), load_thin(thin_a[first / 4u]), at.y < THIN);
}

fn thin_b_at(group: vec3u, at: vec2u) -> vec4f {
    let first = index_of(vec2u(unpaired(group.x * COLUMNS + at.x), at.y), vec2u(N, max(THIN, 4u)), THIN_DEEP, 4u);
    return select(vec4f(), load_thin(thin_b[first / 4u]), at.y < THIN);
}

fn finish_row(batch: u32, row: u32, vector: u32, value: vec4f) {
    if (M % ROWS == 0u || row < M) && (N % COLUMNS == 0u || vector < N / 4u) {
        finish((batch * M + row) * (N / 4u) + vector, vector, value);
    }
}

// The vectors along the side of a tile whose stored columns are summed.
const SUMMED_QUADS: u32 = select(COLUMNS, ROWS, SUMS == 2u) / 4u;

// An operand's column sums are computed once: b's (SUMS is 1) by the first row of tiles, and a's (2) by the first column.
fn has_sums(group: vec3u) -> bool {
    return SUMS != 0u && select(group.y, group.x, SUMS == 2u) == 0u;
}

fn finish_columns(group: vec3u, total: vec4f, index: u32) {
    let vector = select(group.x, group.y, SUMS == 2u) * SUMMED_QUADS + index;
    if has_sums(group) && index < SUMMED_QUADS && vector < SUMMED {
        finish_sums(group.z * SUMMED + vector, total);
    }
}
