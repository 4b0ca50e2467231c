// Epilogue: stores the gate and up projections, which the backward pass needs, and their SwiGLU.

@group(0) @binding(2) var<storage, read_write> expanded: array<stored_into>;
@group(0) @binding(3) var<storage, read_write> active_values: array<stored_pair_into>;

fn finish(place: u32, column: u32, value: vec4f) {
    expanded[place] = store_into(value);
    let silu = value * sigmoid(value);
    active_values[place] = store_pair_into(silu.xy * value.zw);
}
