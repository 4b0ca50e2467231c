// One tile of a matrix product (product.wgsl) on a GPU's matrix units (cooperative.wgsl), with operands in f16 and sums in f32.
//
// Each subgroup computes an area of DOWN x ACROSS matrices, and takes STEPS matrices of the depth at a time. Meanwhile each
// invocation fetches A_EACH and B_EACH times eight values of the next part. With two STAGES, those are staged beside the current
// part, which saves a barrier. The sums reach the epilogue in strips of STRIP matrices.

@group(0) @binding(0) var<storage, read> a: array<vec4u>;

// A stage holds a part of a, and from OF_B on one of b. Each is in the orientation in which it is stored.
const STAGE = STAGED / STAGES;
const STRIP_QUADS = STRIP * UNIT / 4u;

alias Area = array<Sum, DOWN * ACROSS>;

var<private> thread: u32;
var<private> next_a: array<vec4u, A_EACH>;
var<private> next_b: array<Coded, B_EACH>;
// This invocation's share of the sums of eight stored columns.
var<private> totals: mat2x4f;

// The position of the eight values that this invocation loads in its turn `i`.
fn position(i: u32, side: u32, deep: u32) -> vec2u {
    let line = select(side, DEPTH, deep == 1u) / 8u;
    let at = vec2u(thread % line * 8u, thread / line + i * (THREADS / line));
    return select(at, at.yx, deep == 1u);
}

// Staged lines are padded with 16 bytes against bank conflicts.
fn stride(side: u32, deep: u32) -> u32 {
    return select(side, DEPTH, deep == 1u) / 4u + 2u;
}

fn place(at: vec2u, side: u32, deep: u32) -> u32 {
    let stored = select(at, at.yx, deep == 1u);
    return stored.y * stride(side, deep) + stored.x / 4u;
}

// The first row and column of this subgroup's area.
fn corner() -> vec2u {
    const AREAS = COLUMNS / (ACROSS * UNIT);
    return UNIT * vec2u(subgroup / AREAS * DOWN, subgroup % AREAS * ACROSS);
}

fn halves(first: vec4f, second: vec4f) -> vec4u {
    return vec4u(pack2x16float(first.xy), pack2x16float(first.zw), pack2x16float(second.xy), pack2x16float(second.zw));
}

fn stage_eight(at: u32, values: vec4u) {
    stage(at, values.xy);
    stage(at + 1u, values.zw);
}

fn add_to_totals(values: vec4u) {
    totals[0] += vec4f(unpack2x16float(values.x), unpack2x16float(values.y));
    totals[1] += vec4f(unpack2x16float(values.z), unpack2x16float(values.w));
}

fn fetch(group: vec3u, depth: u32) {
    for (var i = 0u; i < A_EACH; i++) { // unrolled
        next_a[i] = a[a_index(group, position(i, ROWS, A_DEEP) + vec2u(0u, depth)) / 8u];
    }
    for (var i = 0u; i < B_EACH; i++) { // unrolled
        next_b[i] = coded_at(b_index(group, position(i, COLUMNS, B_DEEP) + vec2u(0u, depth)));
    }
}

fn stage_fetched(group: vec3u, depth: u32, part: u32) {
    for (var i = 0u; i < A_EACH; i++) { // unrolled
        let at = position(i, ROWS, A_DEEP);
        next_a[i] = select(vec4u(), next_a[i], is_within_depth(at + vec2u(0u, depth)));
        stage_eight(part + place(at, ROWS, A_DEEP), next_a[i]);
    }
    for (var i = 0u; i < B_EACH; i++) { // unrolled
        let at = position(i, COLUMNS, B_DEEP);
        if IS_HALF == 0u {
            next_b[i].words = halves(decoded(next_b[i], false), decoded(next_b[i], true));
        }
        next_b[i].words = select(vec4u(), next_b[i].words, is_within_depth(at + vec2u(0u, depth)));
        stage_eight(part + OF_B + place(at, COLUMNS, B_DEEP), next_b[i].words);
    }
    if SUMS == 2u && has_sums(group) {
        for (var i = 0u; i < A_EACH; i++) { // unrolled
            add_to_totals(next_a[i]);
        }
    }
    if SUMS == 1u && has_sums(group) {
        for (var i = 0u; i < B_EACH; i++) { // unrolled
            add_to_totals(next_b[i].words);
        }
    }
}

fn stage_thin(group: vec3u, depth: u32) {
    for (var i = 0u; i < A_EACH; i++) { // unrolled
        let at = position(i, ROWS, 1u);
        let values = halves(thin_a_at(group, at + vec2u(0u, depth)), thin_a_at(group, at + vec2u(0u, depth + 4u)));
        stage_eight(place(at, ROWS, 1u), values);
    }
    for (var i = 0u; i < B_EACH; i++) { // unrolled
        let at = position(i, COLUMNS, THIN_DEEP);
        let second = at + select(vec2u(4u, depth), vec2u(0u, depth + 4u), THIN_DEEP == 1u);
        let values = halves(thin_b_at(group, at + vec2u(0u, depth)), thin_b_at(group, second));
        stage_eight(OF_B + place(at, COLUMNS, THIN_DEEP), values);
    }
}

fn left_at(part: u32, at: vec2u) -> Left {
    let first = part + place(vec2u(corner().x, 0u), ROWS, A_DEEP) + place(at, ROWS, A_DEEP);
    if A_DEEP == 1u {
        return left_by_rows(first, stride(ROWS, 1u));
    }
    return left_by_columns(first, stride(ROWS, 0u));
}

fn right_at(part: u32, at: vec2u, deep: u32) -> Right {
    let first = part + OF_B + place(vec2u(corner().y, 0u), COLUMNS, deep) + place(at, COLUMNS, deep);
    if deep == 1u {
        return right_by_columns(first, stride(COLUMNS, 1u));
    }
    return right_by_rows(first, stride(COLUMNS, 0u));
}

fn add_part(sums: ptr<function, Area>, part: u32, b_deep: u32) {
    var rights: array<Right, ACROSS>;
    for (var step = 0u; step < STEPS; step++) { // unrolled
        for (var j = 0u; j < ACROSS; j++) { // unrolled
            rights[j] = right_at(part, UNIT * vec2u(j, step), b_deep);
        }
        for (var i = 0u; i < DOWN; i++) { // unrolled
            let left = left_at(part, UNIT * vec2u(i, step));
            for (var j = 0u; j < ACROSS; j++) { // unrolled
                (*sums)[i * ACROSS + j] = multiply_add(left, rights[j], (*sums)[i * ACROSS + j]);
            }
        }
    }
}

// Passes the strip that this subgroup has stored to the epilogue. It begins at `first` in the area.
fn finish_strip(group: vec3u, first: vec2u) {
    let origin = group.yx * vec2u(ROWS, COLUMNS) + corner() + first;
    for (var i = 0u; i < STRIP_EACH; i++) { // unrolled
        let at = vec2u((i * LANES + lane) / STRIP_QUADS, (i * LANES + lane) % STRIP_QUADS);
        if UNIT * STRIP_QUADS % LANES == 0u || at.x < UNIT {
            let value = result((subgroup * UNIT + at.x) * (STRIP_QUADS + 1u) + at.y);
            finish_row(group.z, origin.x + at.x, origin.y / 4u + at.y, value);
        }
    }
}

fn finish_area(group: vec3u, sums: ptr<function, Area>) {
    for (var strip = 0u; strip < STRIPS; strip++) { // unrolled
        for (var j = 0u; j < STRIP; j++) { // unrolled
            store_sum((*sums)[strip * STRIP + j], subgroup * UNIT * (STRIP_QUADS + 1u) + j * UNIT / 4u, STRIP_QUADS + 1u);
        }
        workgroupBarrier();
        finish_strip(group, UNIT * vec2u(strip * STRIP / ACROSS, strip * STRIP % ACROSS));
        workgroupBarrier();
    }
}

// Invocations that are a line apart have loaded the same columns.
fn finish_totals(group: vec3u) {
    set_result(2u * thread, totals[0]);
    set_result(2u * thread + 1u, totals[1]);
    workgroupBarrier();
    var total = vec4f();
    for (var line = 0u; line < 2u * THREADS; line += SUMMED_QUADS) {
        total += result(line + thread % SUMMED_QUADS);
    }
    finish_columns(group, total, thread);
}

fn work(group: vec3u) {
    if is_skipped(group) {
        return;
    }
    thread = subgroup * LANES + lane;
    let span = depths(group);
    var sums: Area;
    fetch(group, span.x);
    if has_thin_product(group) {
        for (var depth = 0u; depth < THIN; depth += DEPTH) {
            stage_thin(group, depth);
            workgroupBarrier();
            add_part(&sums, 0u, THIN_DEEP);
            workgroupBarrier();
        }
    }
    var part = 0u;
    stage_fetched(group, span.x, part);
    workgroupBarrier();
    for (var depth = span.x + DEPTH; depth < span.y; depth += DEPTH) {
        fetch(group, depth);
        add_part(&sums, part, B_DEEP);
        if STAGES == 2u {
            part = STAGE - part;
        } else {
            workgroupBarrier();
        }
        stage_fetched(group, depth, part);
        workgroupBarrier();
    }
    add_part(&sums, part, B_DEEP);
    finish_area(group, &sums);
    if has_sums(group) {
        finish_totals(group);
    }
}
