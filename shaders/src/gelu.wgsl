// GELU in its tanh form: x sigmoid(2u) with u = sqrt(2/pi) (x + 0.044715 x^3).

const TWO_ROOT_TWO_OVER_PI: f32 = 1.595769;
const CUBIC: f32 = 0.044715;

// sigmoid(2u)
fn gelu_gate(x: vec4f) -> vec4f {
    // Beyond 40 on either side the sigmoid is 0 or 1 in f32, and exp stays in its range.
    let twice = clamp(TWO_ROOT_TWO_OVER_PI * (x + CUBIC * x * x * x), vec4f(-40.0), vec4f(40.0));
    return 1.0 / (1.0 + exp(-twice));
}
