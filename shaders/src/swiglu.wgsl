// SwiGLU: x sigmoid(x) of a gate, times what it gates. A vector of `expanded` holds two gates, then what they gate, as matmul.wgsl
// arranges them.

fn sigmoid(x: vec4f) -> vec4f {
    // Beyond 80 on either side the result is 0 or 1 in f32, and exp stays in its range.
    return 1.0 / (1.0 + exp(-clamp(x, vec4f(-80.0), vec4f(80.0))));
}
