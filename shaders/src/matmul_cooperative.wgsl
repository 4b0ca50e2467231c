// One tile of a matrix product (product.wgsl) on a GPU's matrix units, with operands in f16 and sums in f32.
//
// A tile has 4 x 2 areas of 2 x 4 matrices. Each of eight subgroups computes one area. The driver chooses the size of a subgroup, so
// if there are only four each takes two areas, and any beyond eight only help to load.
//
// Gradients are too small for f16, and some activations are too large. So each workgroup scales both operands by powers of two,
// which it takes from the first values that it sees. If a later value would overflow, it begins again with a smaller scale.

const DEPTH: u32 = 2048u / SIDE;
// The vectors of each operand that an invocation loads for that depth.
const EACH: u32 = QUADS * DEPTH / THREADS;
const OF_B: u32 = SIDE * (DEPTH + PADDING);
// The largest value that has been seen is scaled to 2^5, so 2^9 times as much still fits.
const SCALED_EXPONENT: u32 = 5u;
const HEADROOM: u32 = 9u;
// The biased exponent that is assumed before any value has been seen.
const LEAST_EXPONENT: u32 = 16u;

// A part of a, then one of b, each in the orientation in which it is stored.
var<workgroup> staged: array<Operand, 2u * OF_B>;
// One matrix of each area, or one vector of each invocation.
var<workgroup> results: array<f32, max(8u * UNIT * UNIT, 4u * THREADS)>;
// The biased exponents that a and b are scaled for.
var<workgroup> exponents: array<atomic<u32>, 2>;

alias Loaded = array<vec4f, EACH>;
alias Area = array<Sum, 8>;

// A position in a part: x is along the tile's side, and y along the depth.
fn position_of(vector: u32, deep: u32) -> vec2u {
    if deep == 1u {
        return vec2u(vector / (DEPTH / 4u), vector % (DEPTH / 4u) * 4u);
    }
    return vec2u(vector % QUADS * 4u, vector / QUADS);
}

fn offset_of(at: vec2u, stride: u32, deep: u32) -> u32 {
    return select(at.y * stride + at.x, at.x * stride + at.y, deep == 1u);
}

fn staged_stride(deep: u32) -> u32 {
    return select(SIDE, DEPTH, deep == 1u) + PADDING;
}

// Values outside of the matrices are zero, so that they do not affect the scales.
fn load(group: vec3u, index: u32, depth: u32, of_a: ptr<function, Loaded>, of_b: ptr<function, Loaded>) {
    for (var i = 0u; i < EACH; i++) {
        let in_a = vec2u(group.y * SIDE, depth) + position_of(i * THREADS + index, A_DEEP);
        let in_b = vec2u(group.x * SIDE, depth) + position_of(i * THREADS + index, B_DEEP);
        let x = a_at(A_FIRST + group.z * A_STEP + offset_of(in_a, 4u * A_VECTORS, A_DEEP) / 4u);
        let y = b_at(group.z * B_STEP + offset_of(vec2u(stored(in_b.x, PAIRED), in_b.y), 4u * B_VECTORS, B_DEEP) / 4u);
        (*of_a)[i] = select(vec4f(), x, (M % SIDE == 0u || in_a.x < M) && (K % DEPTH == 0u || in_a.y < K));
        (*of_b)[i] = select(vec4f(), y, (N % SIDE == 0u || in_b.x < N) && (K % DEPTH == 0u || in_b.y < K));
    }
}

// Scales and stages the vectors of operand 0 or 1, and raises its exponent if they do not fit. Returns their sum.
fn stage(values: ptr<function, Loaded>, operand: u32, deep: u32, exponent: u32, index: u32) -> vec4f {
    let scale = bitcast<f32>((254u + SCALED_EXPONENT - exponent) << 23u);
    var largest = vec4f();
    var sum = vec4f();
    for (var i = 0u; i < EACH; i++) {
        let first = operand * OF_B + offset_of(position_of(i * THREADS + index, deep), staged_stride(deep), deep);
        let scaled = rounded((*values)[i] * scale);
        staged[first] = scaled.x;
        staged[first + 1u] = scaled.y;
        staged[first + 2u] = scaled.z;
        staged[first + 3u] = scaled.w;
        largest = max(largest, abs((*values)[i]));
        sum += (*values)[i];
    }
    let found = (bitcast<u32>(max(max(largest.x, largest.y), max(largest.z, largest.w))) >> 23u) & 255u;
    if found > exponent + HEADROOM {
        atomicMax(&exponents[operand], found);
    }
    return sum;
}

// The row and column of an area's matrix in the tile.
fn corner(area: u32, number: u32) -> vec2u {
    return UNIT * vec2u(area / 2u * 2u + number / 4u, area % 2u * 4u + number % 4u);
}

fn add_part(sums: ptr<function, Area>, area: u32) {
    let strides = vec2u(staged_stride(A_DEEP), staged_stride(B_DEEP));
    for (var k = 0u; k < DEPTH; k += UNIT) {
        let upper = load_left(offset_of(vec2u(corner(area, 0u).x, k), strides.x, A_DEEP), strides.x);
        let lower = load_left(offset_of(vec2u(corner(area, 4u).x, k), strides.x, A_DEEP), strides.x);
        for (var i = 0u; i < 4u; i++) {
            let right = load_right(OF_B + offset_of(vec2u(corner(area, i).y, k), strides.y, B_DEEP), strides.y);
            (*sums)[i] = multiply_add(upper, right, (*sums)[i]);
            (*sums)[4u + i] = multiply_add(lower, right, (*sums)[4u + i]);
        }
    }
}

// The loop unrolls. An index that is not constant would move the sums out of the registers.
fn publish(sums: ptr<function, Area>, area: u32, number: u32) {
    for (var i = 0u; i < 8u; i++) {
        if i == number {
            store_sum((*sums)[i], area * UNIT * UNIT);
        }
    }
}

fn result_at(first: u32) -> vec4f {
    return vec4f(results[first], results[first + 1u], results[first + 2u], results[first + 3u]);
}

fn finish_published(group: vec3u, index: u32, number: u32, scaled_for: vec2u) {
    let inverses = bitcast<vec2f>((scaled_for - SCALED_EXPONENT) << vec2u(23u));
    for (var first = 4u * index; first < 8u * UNIT * UNIT; first += 4u * THREADS) {
        let at = group.yx * SIDE + corner(first / (UNIT * UNIT), number) + vec2u(first / UNIT % UNIT, first % UNIT);
        finish_row(group.z, at.x, at.y / 4u, result_at(first) * inverses.x * inverses.y);
    }
}

// Invocations that are QUADS apart have loaded the same columns.
fn finish_totals(group: vec3u, index: u32, own: vec4f) {
    for (var i = 0u; i < 4u; i++) {
        results[4u * index + i] = own[i];
    }
    workgroupBarrier();
    var total = vec4f();
    for (var other = 0u; other < THREADS; other += QUADS) {
        total += result_at(4u * (other + index % QUADS));
    }
    finish_columns(group, total, index);
}

// All invocations read the same values. The broadcast tells the compiler so.
fn current_exponents() -> vec2u {
    return subgroupBroadcastFirst(vec2u(atomicLoad(&exponents[0]), atomicLoad(&exponents[1])));
}

// Computes and stores the tile, unless an operand outgrows its scale.
fn attempt(group: vec3u, index: u32, subgroup: u32, subgroups: u32) -> bool {
    let scaled_for = current_exponents();
    let has_area = subgroups <= 8u || subgroup < 8u;
    var sums: Area;
    var more_sums: Area;
    var of_a: Loaded;
    var of_b: Loaded;
    var total = vec4f();
    load(group, index, 0u, &of_a, &of_b);
    for (var depth = 0u; depth < K; depth += DEPTH) {
        workgroupBarrier();
        let sum_of_a = stage(&of_a, 0u, A_DEEP, scaled_for.x, index);
        let sum_of_b = stage(&of_b, 1u, B_DEEP, scaled_for.y, index);
        total += select(sum_of_b, sum_of_a, SUMS == 2u);
        workgroupBarrier();
        if any(current_exponents() != scaled_for) {
            return false;
        }
        load(group, index, depth + DEPTH, &of_a, &of_b);
        if has_area {
            add_part(&sums, subgroup);
        }
        if subgroups < 8u {
            add_part(&more_sums, subgroup + 4u);
        }
    }
    for (var number = 0u; number < 8u; number++) {
        if has_area {
            publish(&sums, subgroup, number);
        }
        if subgroups < 8u {
            publish(&more_sums, subgroup + 4u, number);
        }
        workgroupBarrier();
        finish_published(group, index, number, scaled_for);
        workgroupBarrier();
    }
    if SUMS != 0u {
        finish_totals(group, index, total);
    }
    return true;
}

@compute @workgroup_size(THREADS)
fn main(
    @builtin(workgroup_id) dispatched: vec3u,
    @builtin(local_invocation_index) index: u32,
    @builtin(subgroup_id) subgroup: u32,
    @builtin(subgroup_size) size: u32,
) {
    let group = first_group() + dispatched;
    if is_skipped(group) {
        return;
    }
    if index < 2u {
        atomicStore(&exponents[index], LEAST_EXPONENT);
    }
    workgroupBarrier();
    // Every failed attempt raises an exponent, so this ends.
    while !attempt(group, index, subgroup, THREADS / size) {}
}
