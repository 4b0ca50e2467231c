// Code shared by the two kernels of attention's backward pass. With probabilities P, outputs O and d for a gradient:
// dV = P^T dO, dP = dO V^T, dS = P (dP - mean), dQ = dS K, dK = dS^T Q, where a query's mean is the dot product of O
// and dO.
//
// The constants of the forward pass are prepended to this file. `store` comes from a separate file.

/// (R, STRIDE4)
@group(0) @binding(0) var<storage, read> qkv: array<stored_qkv>;
/// (R, H x D4)
@group(0) @binding(1) var<storage, read> output_gradients: array<stored_qkv>;
/// (sequences, H, T): the base-2 log-sum-exp saved by the forward pass.
@group(0) @binding(2) var<storage, read> logarithms: array<f32>;

const QKV = 0u;
const OUTPUT_GRADIENTS = 1u;

/// SCALE converts products to base-2 logarithms, and this factor converts those back to natural ones.
const LN_2 = 0.6931471805599453;

fn fetch(source: u32, row: u32, column: u32) -> mat4x4<f32> {
    if (source == QKV) {
        let at = places(row) * STRIDE4 + column;
        return mat4x4<f32>(load_qkv(qkv[at.x]), load_qkv(qkv[at.y]), load_qkv(qkv[at.z]), load_qkv(qkv[at.w]));
    }
    let at = places(row) * HEADS * D4 + column;
    return mat4x4<f32>(
        load_qkv(output_gradients[at.x]),
        load_qkv(output_gradients[at.y]),
        load_qkv(output_gradients[at.z]),
        load_qkv(output_gradients[at.w]),
    );
}
