// Epilogue: adds the product to another tensor. Used for residual branches without a bias.

@group(0) @binding(2) var<storage, read_write> into: array<vec4f>;
@group(0) @binding(3) var<storage, read> before: array<vec4f>;

fn finish(place: u32, column: u32, value: vec4f) {
    into[place] = before[place] + value;
}
