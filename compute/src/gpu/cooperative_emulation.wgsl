// Stands in for cooperative.wgsl in tests, with matrices and subgroups of any size. A lane has one row of a left matrix, and
// OWN_SUMS values of that row of a sum.

const OWN_SUMS = UNIT * UNIT / LANES;

alias Left = array<vec2u, UNIT / 4u>;
// Where it begins, and the distances between its rows and its columns, in values. It is read when it is multiplied.
alias Right = vec3u;
alias Sum = array<f32, OWN_SUMS>;

var<workgroup> staged: array<vec2u, STAGED>;
var<workgroup> results: array<f32, 4u * RESULTS>;

var<private> subgroup: u32;
var<private> lane: u32;

@compute @workgroup_size(THREADS)
fn main(@builtin(workgroup_id) dispatched: vec3u, @builtin(local_invocation_index) index: u32) {
    subgroup = index / LANES;
    lane = index % LANES;
    work(first_group() + dispatched);
}

fn stage(at: u32, halves: vec2u) {
    staged[at] = halves;
}

fn result(at: u32) -> vec4f {
    return vec4f(results[4u * at], results[4u * at + 1u], results[4u * at + 2u], results[4u * at + 3u]);
}

fn set_result(at: u32, value: vec4f) {
    for (var i = 0u; i < 4u; i++) {
        results[4u * at + i] = value[i];
    }
}

fn half_at(at: u32) -> u32 {
    return staged[at / 4u][at / 2u % 2u] >> (at % 2u * 16u) & 0xffffu;
}

fn left_by_rows(at: u32, stride: u32) -> Left {
    var row: Left;
    for (var k = 0u; k < UNIT / 4u; k++) {
        row[k] = staged[at + lane % UNIT * stride + k];
    }
    return row;
}

fn left_by_columns(at: u32, stride: u32) -> Left {
    var row: Left;
    for (var k = 0u; k < not_unrolled(UNIT); k++) {
        row[k / 4u][k / 2u % 2u] |= half_at(4u * (at + k * stride) + lane % UNIT) << (k % 2u * 16u);
    }
    return row;
}

fn right_by_rows(at: u32, stride: u32) -> Right {
    return vec3u(4u * at, 4u * stride, 1u);
}

fn right_by_columns(at: u32, stride: u32) -> Right {
    return vec3u(4u * at, 1u, 4u * stride);
}

// Copies of these loops would take minutes to compile.
fn not_unrolled(count: u32) -> u32 {
    return count + subgroup / THREADS;
}

fn multiply_add(left: Left, right: Right, before: Sum) -> Sum {
    var sum = before;
    for (var i = 0u; i < not_unrolled(OWN_SUMS * UNIT); i++) {
        let k = i % UNIT;
        let other = half_at(dot(right, vec3u(1u, k, lane / UNIT * OWN_SUMS + i / UNIT)));
        sum[i / UNIT] += unpack2x16float(left[k / 4u][k / 2u % 2u])[k % 2u] * unpack2x16float(other).x;
    }
    return sum;
}

fn store_sum(sum: Sum, at: u32, stride: u32) {
    for (var i = 0u; i < OWN_SUMS; i++) {
        results[4u * (at + lane % UNIT * stride) + lane / UNIT * OWN_SUMS + i] = sum[i];
    }
}
