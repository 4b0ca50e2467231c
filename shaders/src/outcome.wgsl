// Records the loss and gradient norm of a pass. After a non-finite step, later steps change nothing and are marked as
// failed.

@group(0) @binding(0) var<storage, read> squares: array<f32>;
@group(0) @binding(1) var<storage, read> nats: array<f32>;
@group(0) @binding(2) var<storage, read> numbers: Numbers;
// Entry 0 is 1 if a step has failed, and entry 1 is the factor that clips and unscales the gradient.
// The loss and norm of each step follow.
@group(0) @binding(3) var<storage, read_write> outcomes: array<f32>;

fn is_finite(value: f32) -> bool {
    // Test the bits, because compilers may assume that there is no NaN.
    return (bitcast<u32>(value) & 0x7f800000u) != 0x7f800000u;
}

fn work(group: vec3u, groups: vec3u, index: u32) {
    var sums = vec2f();
    for (var i = index; i < ROWS; i += 256u) {
        sums.x += nats[i];
    }
    for (var i = index; i < SQUARES; i += 256u) {
        sums.y += squares[i];
    }
    sums = sum_of_lanes(index, sums);
    if index != 0u {
        return;
    }
    let loss = sums.x * numbers.share;
    let norm = sqrt(sums.y) / numbers.scale;
    let clip = numbers.clip;
    let place = 2u + 2u * u32(numbers.place);
    outcomes[place] = loss;
    outcomes[place + 1u] = norm;
    outcomes[1] = select(1.0, clip / norm, norm > clip) / numbers.scale;
    if !is_finite(loss) || !is_finite(norm) {
        outcomes[0] = 1.0;
    }
}
