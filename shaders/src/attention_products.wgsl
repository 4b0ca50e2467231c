// The tile products that the three attention kernels are built from.
//
// A workgroup owns a tile of 4 x GROUPS rows (queries or keys) and loops over tiles of 4 x LANES columns (keys or
// queries). Each invocation holds a 4 x 4 block of each product, from row 4 x group and column 4 x lane on, so it
// reads two vectors of workgroup memory per 16 multiplications.
//
// Constants: D4 and STRIDE4, the vectors in a head and in a row of `qkv`; LENGTH, the sequence length; LANES and
// GROUPS, powers of two of at least 8; DEEP, the vectors of a head that are multiplied at once (1, 2, 4 or 8, and a
// divisor of D4); BOUNDS, a binding; STEP, the columns that are summed at once (a multiple of 4 that divides 4 x LANES, at most 32).
//
// The including kernel defines `store(row, column, value)` and `fetch(source, row, column)`, which reads one vector
// from each of four rows so that four loads are in flight at a time.

/// (R): the first position that each row attends to, which is where its packed sequence begins.
@group(0) @binding(BOUNDS) var<storage, read> firsts: array<u32>;

const THREADS = LANES * GROUPS;
/// Tiles of rows in a sequence.
const TILES = (LENGTH + 4u * GROUPS - 1u) / (4u * GROUPS);
/// The vectors of each sum that an invocation holds per row: those at lane, lane + LANES and so on.
const PARTS = (D4 + LANES - 1u) / LANES;

/// Reused in turn for two transposed tiles, for a transposed tile of weights with the rows they apply to, and for one
/// vector per invocation.
var<workgroup> tile: array<vec4<f32>, max(max(4u * DEEP * (GROUPS + LANES), STEP * (GROUPS + D4)), THREADS)>;

var<private> thread: u32;
var<private> lane: u32;
var<private> group: u32;
/// The first row of this workgroup's sequence.
var<private> sequence: u32;

/// The rows of one head from position `first` on. Rows past the end of the sequence repeat the last one.
struct Rows {
    source: u32,
    first: u32,
    /// The head's first vector in a row.
    column: u32,
}

/// 32 neighbouring invocations are eight lanes of four groups, so that a subgroup reads few distinct vectors at a
/// time.
fn locate(index: u32, sequence_number: u32) {
    thread = index;
    lane = index % 8u + index / (8u * GROUPS) * 8u;
    group = index / 8u % GROUPS;
    sequence = sequence_number * LENGTH;
}

/// The global indices of four rows of this sequence, from `row` on.
fn places(row: u32) -> vec4<u32> {
    return sequence + min(row + vec4<u32>(0u, 1u, 2u, 3u), vec4<u32>(LENGTH - 1u));
}

/// The first positions that four queries from `query` on attend to.
fn firsts_of(query: u32) -> vec4<u32> {
    let at = places(query);
    return vec4<u32>(firsts[at.x], firsts[at.y], firsts[at.z], firsts[at.w]);
}

/// Where the first tile of keys begins that the queries from `query` on attend to. Later queries never look further back.
fn first_keys(query: u32) -> u32 {
    return firsts[sequence + query] / (4u * LANES) * (4u * LANES);
}

/// Which of four keys from `key` on are masked for a query that attends to the positions from `first` to its own.
fn masked(first: u32, query: u32, key: u32) -> vec4<bool> {
    let keys = vec4<u32>(key, key + 1u, key + 2u, key + 3u);
    return (keys > vec4<u32>(query)) | (keys < vec4<u32>(first));
}

fn outer(a: vec4<f32>, b: vec4<f32>) -> mat4x4<f32> {
    return mat4x4<f32>(a.x * b, a.y * b, a.z * b, a.w * b);
}

fn scale_rows(rows: mat4x4<f32>, by: vec4<f32>) -> mat4x4<f32> {
    return mat4x4<f32>(rows[0] * by.x, rows[1] * by.y, rows[2] * by.z, rows[3] * by.w);
}

/// Writes a 4 x 4 block into a tile of `width` slots, each of which holds four rows side by side. `quad` is the
/// block's index along the rows. Slots are swizzled to avoid bank conflicts in both writes and reads.
fn put(width: u32, quad: u32, slot: u32, rows: mat4x4<f32>) {
    let place = 4u * quad * width + (slot ^ quad);
    let transposed = transpose(rows);
    tile[place] = transposed[0];
    tile[place + width] = transposed[1];
    tile[place + 2u * width] = transposed[2];
    tile[place + 3u * width] = transposed[3];
}

/// This invocation's 4 x 4 block of the dot products of the workgroup's `rows` with `columns`.
fn multiply(rows: Rows, columns: Rows) -> mat4x4<f32> {
    // The rows' groups lie before the columns' lanes.
    const WIDTH = GROUPS + LANES;
    var products = mat4x4<f32>();
    for (var depth = 0u; depth < D4; depth += DEEP) {
        workgroupBarrier();
        // Neighbours read neighbouring vectors of a row.
        for (var i = thread; i < WIDTH * DEEP; i += THREADS) {
            let slot = i / DEEP;
            var side = rows;
            var row = rows.first + 4u * slot;
            if (slot >= GROUPS) {
                side = columns;
                row = columns.first + 4u * (slot - GROUPS);
            }
            let column = side.column + depth + i % DEEP;
            put(WIDTH, i % DEEP, slot, fetch(side.source, row, column));
        }
        workgroupBarrier();
        for (var quad = 0u; quad < DEEP; quad++) {
            let left = 4u * quad * WIDTH + (group ^ quad);
            let right = 4u * quad * WIDTH + GROUPS + (lane ^ quad);
            for (var i = 0u; i < 4u; i++) {
                products += outer(tile[left + i * WIDTH], tile[right + i * WIDTH]);
            }
        }
    }
    return products;
}

/// Adds a weighted sum of `rows` to the workgroup's `sums`. `weights` is this invocation's 4 x 4 block.
fn accumulate(sums: ptr<function, array<mat4x4<f32>, PARTS>>, weights: mat4x4<f32>, rows: Rows) {
    const RIGHT = STEP * GROUPS;
    for (var first = 0u; first < 4u * LANES; first += STEP) {
        workgroupBarrier();
        if (4u * lane / STEP == first / STEP) {
            put(GROUPS, lane % (STEP / 4u), group, weights);
        }
        for (var i = thread; i < STEP / 4u * D4; i += THREADS) {
            let row = 4u * (i / D4);
            let values = fetch(rows.source, rows.first + first + row, rows.column + i % D4);
            let place = RIGHT + row * D4 + i % D4;
            tile[place] = values[0];
            tile[place + D4] = values[1];
            tile[place + 2u * D4] = values[2];
            tile[place + 3u * D4] = values[3];
        }
        workgroupBarrier();
        for (var quad = 0u; quad < STEP / 4u; quad++) {
            let left = 4u * quad * GROUPS + (group ^ quad);
            for (var i = 0u; i < 4u; i++) {
                let weight = tile[left + i * GROUPS];
                let right = RIGHT + (4u * quad + i) * D4;
                for (var part = 0u; part < PARTS; part++) {
                    // Lanes past the head's width repeat its last vector, and their results are not stored.
                    (*sums)[part] += outer(weight, tile[right + min(lane + part * LANES, D4 - 1u)]);
                }
            }
        }
    }
}

/// Publishes each lane's vector to its group, at index `group` + lane x GROUPS.
fn share(value: vec4<f32>) {
    workgroupBarrier();
    tile[lane * GROUPS + group] = value;
    workgroupBarrier();
}

fn sum_of_lanes(value: vec4<f32>) -> vec4<f32> {
    share(value);
    var sum = tile[group];
    for (var other = 1u; other < LANES; other++) {
        sum += tile[other * GROUPS + group];
    }
    return sum;
}

fn largest_of_lanes(value: vec4<f32>) -> vec4<f32> {
    share(value);
    var largest = tile[group];
    for (var other = 1u; other < LANES; other++) {
        largest = max(largest, tile[other * GROUPS + group]);
    }
    return largest;
}

/// Stores this invocation's part of the workgroup's `sums`, times `by`: four rows from `row` on, of the head at `column`.
fn store_rows(sums: ptr<function, array<mat4x4<f32>, PARTS>>, by: vec4<f32>, row: u32, column: u32) {
    for (var part = 0u; part < PARTS; part++) {
        let place = lane + part * LANES;
        if (place < D4) {
            let rows = scale_rows((*sums)[part], by);
            if (row < LENGTH) { store(sequence + row, column + place, rows[0]); }
            if (row + 1u < LENGTH) { store(sequence + row + 1u, column + place, rows[1]); }
            if (row + 2u < LENGTH) { store(sequence + row + 2u, column + place, rows[2]); }
            if (row + 3u < LENGTH) { store(sequence + row + 3u, column + place, rows[3]); }
        }
    }
}
