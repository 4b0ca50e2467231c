// Epilogue: adds the bias and applies GELU. It stores both results, because the backward pass needs both.

@group(0) @binding(2) var<storage, read_write> expanded: array<stored_into>;
@group(0) @binding(3) var<storage, read> bias: array<vec4f>;
@group(0) @binding(4) var<storage, read_write> active_values: array<stored_into>;

fn finish(place: u32, column: u32, value: vec4f) {
    let x = value + bias[column];
    expanded[place] = store_into(x);
    active_values[place] = store_into(x * gelu_gate(x));
}
