// Stores the gradients of attention's backward pass for models with RoPE (epilogue_rotary.wgsl). It undoes the
// rotation and restores the channel order of the weights. The first R4 of a head's D4 vectors are rotated.

/// (R, STRIDE4), in half vectors.
@group(0) @binding(3) var<storage, read_write> qkv_gradients: array<stored_pair_qkv>;
/// (LENGTH, D4): two cosines, then their sines.
@group(0) @binding(ANGLES) var<storage, read> angles: array<vec4<f32>>;

fn store(row: u32, column: u32, value: vec4<f32>) {
    let place = 2u * (row * STRIDE4 + column);
    let pair = column % D4;
    if (column >= VALUES || pair >= R4) {
        qkv_gradients[place] = store_pair_qkv(value.xy);
        qkv_gradients[place + 1u] = store_pair_qkv(value.zw);
        return;
    }
    let angle = angles[row % LENGTH * D4 + pair];
    qkv_gradients[place - pair] = store_pair_qkv(value.xy * angle.xy + value.zw * angle.zw);
    qkv_gradients[place - pair + R4] = store_pair_qkv(value.zw * angle.xy - value.xy * angle.zw);
}
