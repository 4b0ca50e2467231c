// Epilogue: converts the gradient of SwiGLU's output to that of its input. A row of N / 2 vectors holds the gate's
// gradient and then the up projection's, in the order of the weights. It also recomputes the output.

@group(0) @binding(2) var<storage, read_write> into: array<stored_into>;
@group(0) @binding(3) var<storage, read> expanded: array<stored_into>;
@group(0) @binding(4) var<storage, read_write> active_values: array<stored_into>;

fn finish(place: u32, column: u32, value: vec4f) {
    // Two vectors of pairs.
    let first = load_into(expanded[2u * place]);
    let second = load_into(expanded[2u * place + 1u]);
    let gate = vec4f(first.xy, second.xy);
    let gated = vec4f(first.zw, second.zw);
    let share = sigmoid(gate);
    let silu = gate * share;
    let gates = 2u * place - column;
    into[gates] = store_into(value * gated * (silu * (1.0 - share) + share));
    into[gates + N / 4u] = store_into(value * silu);
    active_values[place] = store_into(silu * gated);
}
