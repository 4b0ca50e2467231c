// What the two kernels of attention's backward pass on matrix units share. attention_backward.wgsl has the formulas.

@group(0) @binding(0) var<storage, read> qkv: array<vec4u>;
@group(0) @binding(1) var<storage, read> output_gradients: array<vec4u>;
@group(0) @binding(2) var<storage, read> logarithms: array<f32>;

const QKV = 0u;
const OUTPUT_GRADIENTS = 1u;
const LN_2 = 0.6931471805599453;

fn fetch(source: u32, row: u32, column: u32) -> vec4u {
    if source == QKV {
        return qkv[row * (STRIDE4 / 2u) + column / 2u];
    }
    return output_gradients[row * (HEADS * D4 / 2u) + column / 2u];
}
