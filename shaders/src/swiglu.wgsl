// SwiGLU: silu(gate) x up. A vector of `expanded` holds two gates and then their up values, as matmul.wgsl arranges
// them.

fn sigmoid(x: vec4f) -> vec4f {
    // Beyond 80 on either side the result is 0 or 1 in f32, and exp stays in its range.
    return 1.0 / (1.0 + exp(-clamp(x, vec4f(-80.0), vec4f(80.0))));
}
