// Stands in for cooperative.wgsl in tests, on drivers without such matrices.

alias Operand = f32;
// The same 16 bytes. Eight of these operands would exceed a workgroup memory of 32 KiB.
const PADDING: u32 = 4u;
// Where a matrix begins, and the distances between its rows and its columns.
alias Left = vec3u;
alias Right = vec3u;
// One more than an index of `held`, or 0 for zeros. Arrays as values would take minutes to compile.
alias Sum = u32;

// This invocation's share of each sum, for subgroups of at least four.
var<private> held: array<array<f32, UNIT * UNIT / 4u>, 16>;
var<private> latest: Sum;

fn rounded(value: vec4f) -> vec4f {
    return vec4f(unpack2x16float(pack2x16float(value.xy)), unpack2x16float(pack2x16float(value.zw)));
}

fn load_left(first: u32, stride: u32) -> Left {
    return select(vec3u(first, 1u, stride), vec3u(first, stride, 1u), A_DEEP == 1u);
}

fn load_right(first: u32, stride: u32) -> Right {
    return select(vec3u(first, 1u, stride), vec3u(first, stride, 1u), B_DEEP == 0u);
}

fn multiply_add(left: Left, right: Right, before: Sum) -> Sum {
    latest = select(latest, latest % 16u + 1u, before == 0u);
    let sum = select(before, latest, before == 0u);
    let lane = subgroupExclusiveAdd(1u);
    let lanes = subgroupAdd(1u);
    for (var i = 0u; i < UNIT * UNIT * UNIT / lanes; i++) {
        let at = i / UNIT * lanes + lane;
        let k = i % UNIT;
        let product = staged[dot(left, vec3u(1u, at / UNIT, k))] * staged[dot(right, vec3u(1u, k, at % UNIT))];
        held[sum - 1u][i / UNIT] = select(held[sum - 1u][i / UNIT], 0.0, before + k == 0u) + product;
    }
    return sum;
}

fn store_sum(sum: Sum, first: u32) {
    let lanes = subgroupAdd(1u);
    for (var at = subgroupExclusiveAdd(1u); at < UNIT * UNIT; at += lanes) {
        results[first + at] = held[sum - 1u][at / lanes];
    }
}
