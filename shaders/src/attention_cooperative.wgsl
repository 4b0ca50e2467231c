// What the three attention kernels on matrix units (cooperative.wgsl) are built from.
//
// A workgroup owns ROWS queries or keys. Each subgroup keeps DOWN x DEEP matrices of them in its registers, while the workgroup
// walks over tiles of ACROSS matrices of the other side. For each tile, the scores go to `results`, invocations turn them into
// weights in `staged`, and those are multiplied with the tile. An invocation has QUADS vectors of one row's scores.
//
// A tile has two tensors. The next tile is staged beside it and the one after that is fetched, so that a tile takes two barriers.
//
// The including kernel defines `fetch(source, row, column)`, which reads eight values, `tile_at(step)`, `visible_to(row)` and
// `store(row, column, value)`. Its other constants are those of attention_forward.wgsl.

const OWN = DOWN * UNIT;
const TILE = ACROSS * UNIT;
/// The vectors between two rows of a staged tensor, of scores and of weights. Each is padded against bank conflicts.
const LINE = D4 + 2u;
const SCORES = TILE / 4u + 1u;
const WEIGHTS = TILE / 4u + 2u;
/// `staged` holds two tiles, and then the weights.
const STAGE = 2u * TILE * LINE;
/// The score of masked positions. It is finite because infinities are not portable.
const HIDDEN = -1e30;

alias Owned = array<Left, DOWN * DEEP>;
alias Sums = array<Sum, DOWN * DEEP>;
alias Scores = array<vec4f, QUADS>;

/// One head of a tensor, by its first vector in a row.
struct Head {
    source: u32,
    column: u32,
}

struct Tile {
    start: u32,
    first: Head,
    second: Head,
}

var<workgroup> of_threads: array<vec2f, THREADS>;

var<private> thread: u32;
/// The first row of this workgroup's window, and the first position that it owns there.
var<private> sequence: u32;
var<private> origin: u32;
/// This invocation's row among the workgroup's, and which part of that row's scores it has.
var<private> own: u32;
var<private> share: u32;
/// The positions of the other side that are visible to this row, to any of the workgroup's rows, and to all of them.
var<private> visible: vec2u;
var<private> span: vec2u;
var<private> common_span: vec2u;
/// Where the current tile is staged.
var<private> part: u32;
var<private> next: array<vec4u, 2u * TILE_EACH>;

/// The position of one of the workgroup's rows. Those past the end repeat the last.
fn position_of(row: u32) -> u32 {
    return min(origin + row, LENGTH - 1u);
}

fn locate(window: u32, block: u32) {
    thread = subgroup * LANES + lane;
    sequence = window * LENGTH;
    origin = block * ROWS;
    own = subgroup * OWN + lane % OWN;
    share = lane / OWN;
    visible = visible_to(position_of(own));
    let first = visible_to(origin);
    let last = visible_to(position_of(ROWS - 1u));
    span = vec2u(first.x, last.y);
    common_span = vec2u(last.x, first.y);
}

fn tiles() -> u32 {
    return (span.y - span.x + TILE - 1u) / TILE;
}

/// The row and the vector of the eight values that this invocation loads in its turn `i`, for a tensor of so many `rows`.
fn turn(i: u32, rows: u32) -> vec2u {
    let first = 2u * (i * THREADS + thread);
    let inside = select(min(first, rows * D4 - 2u), first, rows * D4 % (2u * THREADS) == 0u);
    return vec2u(inside / D4, inside % D4);
}

fn stage_eight(first: u32, at: vec2u, values: vec4u) {
    stage(first + at.x * LINE + at.y, values.xy);
    stage(first + at.x * LINE + at.y + 1u, values.zw);
}

fn load_owned(head: Head, owned: ptr<function, Owned>) {
    for (var i = 0u; i < OWNED_EACH; i++) { // unrolled
        let at = turn(i, ROWS);
        stage_eight(0u, at, fetch(head.source, sequence + position_of(at.x), head.column + at.y));
    }
    workgroupBarrier();
    for (var i = 0u; i < DOWN; i++) { // unrolled
        for (var d = 0u; d < DEEP; d++) { // unrolled
            (*owned)[i * DEEP + d] = left_by_rows((subgroup * OWN + i * UNIT) * LINE + d * UNIT / 4u, LINE);
        }
    }
    workgroupBarrier();
}

/// Rows past the span repeat its last one.
fn fetch_tile(step: u32) {
    let tile = tile_at(step);
    for (var i = 0u; i < TILE_EACH; i++) { // unrolled
        let at = turn(i, TILE);
        let row = sequence + min(tile.start + at.x, span.y - 1u);
        next[2u * i] = fetch(tile.first.source, row, tile.first.column + at.y);
        next[2u * i + 1u] = fetch(tile.second.source, row, tile.second.column + at.y);
    }
}

/// Stages the fetched tile beside the current one, and fetches that of `step`.
fn advance(step: u32) {
    for (var i = 0u; i < TILE_EACH; i++) { // unrolled
        stage_eight(STAGE - part, turn(i, TILE), next[2u * i]);
        stage_eight(STAGE - part + TILE * LINE, turn(i, TILE), next[2u * i + 1u]);
    }
    fetch_tile(step);
}

/// Makes the fetched tile of step 0 the current one.
fn begin_walk() {
    advance(1u);
    part = STAGE - part;
    workgroupBarrier();
}

/// Stores the dot products of the owned rows with those of the tile's tensor 0 or 1, as scores of that number.
fn multiply(owned: ptr<function, Owned>, tensor: u32) {
    var products: array<Sum, DOWN * ACROSS>;
    for (var d = 0u; d < DEEP; d++) { // unrolled
        for (var j = 0u; j < ACROSS; j++) { // unrolled
            let right = right_by_columns(part + (tensor * TILE + j * UNIT) * LINE + d * UNIT / 4u, LINE);
            for (var i = 0u; i < DOWN; i++) { // unrolled
                products[i * ACROSS + j] = multiply_add((*owned)[i * DEEP + d], right, products[i * ACROSS + j]);
            }
        }
    }
    for (var i = 0u; i < DOWN; i++) { // unrolled
        for (var j = 0u; j < ACROSS; j++) { // unrolled
            store_sum(products[i * ACROSS + j], (tensor * ROWS + subgroup * OWN + i * UNIT) * SCORES + j * UNIT / 4u, SCORES);
        }
    }
}

/// A vector of this invocation's row.
fn score(tensor: u32, vector: u32) -> vec4f {
    return result((tensor * ROWS + own) * SCORES + vector);
}

fn masked(scores: vec4f, first: u32) -> vec4f {
    return select(vec4f(HIDDEN), scores, first - visible.x + vec4u(0u, 1u, 2u, 3u) < vec4u(visible.y - visible.x));
}

/// This invocation's scores with the first tensor of a tile that begins at `start`.
fn masked_scores(start: u32) -> Scores {
    var scores: Scores;
    for (var i = 0u; i < QUADS; i++) { // unrolled
        scores[i] = score(0u, share * QUADS + i);
    }
    if start < common_span.x || start + TILE > common_span.y {
        for (var i = 0u; i < QUADS; i++) { // unrolled
            scores[i] = masked(scores[i], start + 4u * (share * QUADS + i));
        }
    }
    return scores;
}

/// Sets this invocation's vector `i` of the weights that the tile's tensor 0 or 1 gets.
fn weigh(tensor: u32, i: u32, weights: vec4f) {
    stage(weights_of(tensor, own) + share * QUADS + i, vec2u(pack2x16float(weights.xy), pack2x16float(weights.zw)));
}

fn weights_of(tensor: u32, row: u32) -> u32 {
    return 2u * STAGE + (tensor % WEIGHTED * ROWS + row) * WEIGHTS;
}

/// Adds the weighted rows of the tile's tensor 0 or 1 to `sums`.
fn accumulate(sums: ptr<function, Sums>, tensor: u32) {
    var lefts: array<Left, DOWN>;
    for (var j = 0u; j < ACROSS; j++) { // unrolled
        for (var i = 0u; i < DOWN; i++) { // unrolled
            lefts[i] = left_by_rows(weights_of(tensor, subgroup * OWN + i * UNIT) + j * UNIT / 4u, WEIGHTS);
        }
        for (var d = 0u; d < DEEP; d++) { // unrolled
            let right = right_by_rows(part + (tensor * TILE + j * UNIT) * LINE + d * UNIT / 4u, LINE);
            for (var i = 0u; i < DOWN; i++) { // unrolled
                (*sums)[i * DEEP + d] = multiply_add(lefts[i], right, (*sums)[i * DEEP + d]);
            }
        }
    }
}

/// The sum of x and the largest y among the invocations of this row.
fn over_row(value: vec2f) -> vec2f {
    of_threads[thread] = value;
    workgroupBarrier();
    var all = vec2f(0.0, HIDDEN);
    for (var other = lane % OWN; other < LANES; other += OWN) {
        let found = of_threads[subgroup * LANES + other];
        all = vec2f(all.x + found.x, max(all.y, found.y));
    }
    workgroupBarrier();
    return all;
}

/// Stores `sums` as the head at `column`. Each row is multiplied by the `factor` of its invocations.
fn store_rows(sums: ptr<function, Sums>, factor: f32, column: u32) {
    of_threads[thread].x = factor;
    for (var d = 0u; d < DEEP; d++) { // unrolled
        for (var i = 0u; i < DOWN; i++) { // unrolled
            store_sum((*sums)[i * DEEP + d], (subgroup * OWN + i * UNIT) * SCORES, SCORES);
        }
        workgroupBarrier();
        store_columns(column + d * UNIT / 4u);
        workgroupBarrier();
    }
}

fn store_columns(column: u32) {
    for (var i = lane; i < OWN * UNIT / 4u; i += LANES) {
        let at = vec2u(i / (UNIT / 4u), i % (UNIT / 4u));
        let row = subgroup * OWN + at.x;
        if origin + row < LENGTH {
            store(sequence + origin + row, column + at.y, result(row * SCORES + at.y) * of_threads[subgroup * LANES + at.x].x);
        }
    }
}
