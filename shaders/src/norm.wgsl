// Layer norm of ROWS rows of VECTORS x 4 values: out = (x - mean) / standard deviation x gain + bias. If CENTRED is 0
// it is RMS norm, which has no mean and no bias.

@group(0) @binding(0) var<storage, read> x: array<vec4f>;
// Gain, then the layer norm's bias.
@group(0) @binding(1) var<storage, read> gain_bias: array<vec4f>;
@group(0) @binding(2) var<storage, read_write> out: array<stored_out>;
// The mean and 1 / standard deviation of each row, for the backward pass.
@group(0) @binding(3) var<storage, read_write> moments: array<vec2f>;

fn work(group: vec3u, groups: vec3u, index: u32) {
    let row = (group.x + group.y * groups.x) * AT_ONCE + index / LANES;
    let lane = index % LANES;
    // Rows beyond the end take part in the sums, and write nothing.
    let first = min(row, ROWS - 1u) * VECTORS;
    var mean = 0.0;
    if CENTRED == 1u {
        var sum = vec4f();
        for (var v = lane; v < VECTORS; v += LANES) {
            sum += x[first + v];
        }
        mean = sum_of_lanes(index, vec2f(dot(sum, vec4f(1.0)), 0.0)).x / f32(4u * VECTORS);
    }
    var squares = vec4f();
    for (var v = lane; v < VECTORS; v += LANES) {
        let centred = x[first + v] - mean;
        squares += centred * centred;
    }
    let variance = sum_of_lanes(index, vec2f(dot(squares, vec4f(1.0)), 0.0)).x / f32(4u * VECTORS);
    let inverse = 1.0 / sqrt(variance + EPSILON);
    if row >= ROWS {
        return;
    }
    for (var v = lane; v < VECTORS; v += LANES) {
        var value = (x[first + v] - mean) * inverse * gain_bias[v];
        if CENTRED == 1u {
            value += gain_bias[VECTORS + v];
        }
        out[first + v] = store_out(value);
    }
    if lane == 0u {
        moments[row] = vec2f(mean, inverse);
    }
}
