// The backward pass of layer norm, or of RMS norm if CENTRED is 0. Adds the gradient of x to `running`, or overwrites
// it if FIRST is 1.
//
// Each workgroup handles STEPS x AT_ONCE rows and writes its partial gradients of gain and bias to `shares`, which
// norm_gradients.wgsl sums.

@group(0) @binding(0) var<storage, read> x: array<vec4f>;
@group(0) @binding(1) var<storage, read> moments: array<vec2f>;
@group(0) @binding(2) var<storage, read> gain_bias: array<vec4f>;
@group(0) @binding(3) var<storage, read> out_gradient: array<stored_out>;
@group(0) @binding(4) var<storage, read_write> running: array<vec4f>;
// (groups, PARTS, VECTORS): gain, then the layer norm's bias.
@group(0) @binding(5) var<storage, read_write> shares: array<vec4f>;
// A copy of `running` in the number type that products read.
@group(0) @binding(6) var<storage, read_write> operand: array<stored_out>;

const PARTS: u32 = 1u + CENTRED;
// Vectors of a row that one invocation handles.
const OWN: u32 = (VECTORS + LANES - 1u) / LANES;

var<workgroup> gain_part: array<vec4f, 256>;
var<workgroup> bias_part: array<vec4f, 256>;

fn work(group: vec3u, groups: vec3u, index: u32) {
    let lane = index % LANES;
    var gain_sums: array<vec4f, OWN>;
    var bias_sums: array<vec4f, OWN>;
    for (var i = 0u; i < OWN; i++) {
        gain_sums[i] = vec4f();
        bias_sums[i] = vec4f();
    }
    for (var step = 0u; step < STEPS; step++) {
        let row = (group.x * STEPS + step) * AT_ONCE + index / LANES;
        let inside = row < ROWS;
        let place = min(row, ROWS - 1u);
        let first = place * VECTORS;
        let mean = moments[place].x;
        let inverse = moments[place].y;
        var sums = vec2f();
        for (var i = 0u; i < OWN; i++) {
            let v = lane + i * LANES;
            if inside && v < VECTORS {
                let gradient = load_out(out_gradient[first + v]);
                let normal = (x[first + v] - mean) * inverse;
                let weighted = gradient * gain_bias[v];
                sums += vec2f(dot(weighted, vec4f(f32(CENTRED))), dot(weighted, normal));
                gain_sums[i] += gradient * normal;
                bias_sums[i] += gradient;
            }
        }
        sums = sum_of_lanes(index, sums) / f32(4u * VECTORS);
        for (var i = 0u; i < OWN; i++) {
            let v = lane + i * LANES;
            if inside && v < VECTORS {
                let normal = (x[first + v] - mean) * inverse;
                var change = inverse * (load_out(out_gradient[first + v]) * gain_bias[v] - sums.x - normal * sums.y);
                if FIRST == 0u {
                    change += running[first + v];
                }
                running[first + v] = change;
                operand[first + v] = store_out(change);
            }
        }
    }
    for (var i = 0u; i < OWN; i++) {
        gain_part[index] = gain_sums[i];
        bias_part[index] = bias_sums[i];
        workgroupBarrier();
        let v = lane + i * LANES;
        if index < LANES && v < VECTORS {
            var gain = gain_part[index];
            var bias = bias_part[index];
            for (var other = index + LANES; other < 256u; other += LANES) {
                gain += gain_part[other];
                bias += bias_part[other];
            }
            shares[PARTS * group.x * VECTORS + v] = gain;
            if CENTRED == 1u {
                shares[(PARTS * group.x + 1u) * VECTORS + v] = bias;
            }
        }
        workgroupBarrier();
    }
}
