// The operands and results of a matrix product (M, N) = a b in tiles of SIDE x SIDE. An epilogue from a separate file stores the result.
//
// Operands are vectors of four, with A_VECTORS or B_VECTORS in a stored row. a begins at vector A_FIRST. If A_DEEP or B_DEEP is 1,
// the vectors run along the depth K: a is (M, K), and b is (N, K). Otherwise a is (K, M), and b is (K, N). `load_a` and `load_b`
// widen operands that are stored in f16.
//
// Workgroup z computes a product whose operands are A_STEP and B_STEP vectors after those of z - 1: the next of a batch, or the next
// part of a split depth.
//
// If b runs along the depth, its first PAIRED rows become columns in pairs: within each SPAN rows, vector i holds rows
// 2i and 2i + 1 and the two that are half a span later. An epilogue then finds both halves of a pair in one vector.

// The vectors along a tile's side.
const QUADS: u32 = SIDE / 4u;

@group(0) @binding(0) var<storage, read> a: array<stored_a>;
@group(0) @binding(1) var<storage, read> b: array<stored_b>;

// mirror.wgsl fills in the tiles above a symmetric product's diagonal.
fn is_skipped(group: vec3u) -> bool {
    return SYMMETRIC == 1u && group.x > group.y;
}

// The stored row for a row or column of the product, of which the first `paired` are in pairs.
fn stored(place: u32, paired: u32) -> u32 {
    if place >= paired {
        return place;
    }
    let within = place % SPAN;
    return place - within + within / 4u * 2u + within % 2u + within / 2u % 2u * (SPAN / 2u);
}

// Reads past a matrix's edge only affect rows and columns that are never stored, so only the end of the array is
// checked.
fn a_at(vector: u32) -> vec4f {
    return load_a(a[min(vector, A_LAST)]);
}

fn b_at(vector: u32) -> vec4f {
    return load_b(b[min(vector, B_LAST)]);
}

fn finish_row(batch: u32, row: u32, vector: u32, value: vec4f) {
    if row < M && vector < N / 4u {
        finish((batch * M + row) * (N / 4u) + vector, vector, value);
    }
}

// An operand's column sums are computed once: b's (SUMS is 1) by the first row of tiles, and a's (2) by the first
// column. In the result, x selects the tile's columns and y says whether an earlier tile has them.
fn tile_of_sums(group: vec3u) -> vec2u {
    return select(group.xy, group.yx, SUMS == 2u);
}

fn finish_columns(group: vec3u, total: vec4f, index: u32) {
    let tile = tile_of_sums(group);
    let vector = tile.x * QUADS + index;
    if SUMS != 0u && tile.y == 0u && index < QUADS && vector < SUMMED {
        finish_sums(group.z * SUMMED + vector, total);
    }
}
