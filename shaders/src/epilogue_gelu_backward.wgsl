// Epilogue: converts the gradient of GELU's output to that of its input.

@group(0) @binding(2) var<storage, read_write> into: array<stored_into>;
@group(0) @binding(3) var<storage, read> expanded: array<stored_into>;

fn finish(place: u32, column: u32, value: vec4f) {
    let x = load_into(expanded[place]);
    let gate = gelu_gate(x);
    let inner = TWO_ROOT_TWO_OVER_PI * (3.0 * CUBIC * x * x + 1.0);
    into[place] = store_into(value * (x * inner * gate * (1.0 - gate) + gate));
}
