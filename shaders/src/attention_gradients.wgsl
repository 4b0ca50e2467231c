// Stores the gradients of attention's backward pass, for models without rotary position embeddings.

/// (R, STRIDE4)
@group(0) @binding(3) var<storage, read_write> qkv_gradients: array<stored_qkv>;

fn store(row: u32, column: u32, value: vec4<f32>) {
    qkv_gradients[row * STRIDE4 + column] = store_qkv(value);
}
