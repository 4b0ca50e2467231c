// Writes ones to `found` if the driver runs kernels with matrices in subgroups of LANES. THREADS is a multiple of every
// size that it may choose. Follows cooperative.wgsl.

@group(0) @binding(0) var<storage, read_write> found: array<vec4f>;

const STAGED = UNIT * UNIT / 4u;
const RESULTS = THREADS / LANES * STAGED;

fn work(group: vec3u) {
    let thread = subgroup * LANES + lane;
    for (var at = thread; at < STAGED; at += THREADS) {
        stage(at, vec2u(pack2x16float(vec2f(1.0))));
    }
    workgroupBarrier();
    var zero: Sum;
    store_sum(multiply_add(left_by_rows(0u, UNIT / 4u), right_by_rows(0u, UNIT / 4u), zero), subgroup * STAGED, UNIT / 4u);
    workgroupBarrier();
    if thread == 0u {
        found[0] = result(RESULTS - 1u) / f32(UNIT);
    }
}
