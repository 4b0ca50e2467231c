// Epilogue: adds the bias and applies ReLU. NaN is preserved.

@group(0) @binding(2) var<storage, read_write> into: array<vec4f>;
@group(0) @binding(3) var<storage, read> bias: array<vec4f>;

fn finish(place: u32, column: u32, value: vec4f) {
    let x = value + bias[column];
    into[place] = select(x, vec4f(), x < vec4f());
}
