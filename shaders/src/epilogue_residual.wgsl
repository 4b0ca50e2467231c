// Epilogue: adds the product and its bias to the residual stream.

@group(0) @binding(2) var<storage, read_write> into: array<vec4f>;
@group(0) @binding(3) var<storage, read> bias: array<vec4f>;
@group(0) @binding(4) var<storage, read> before: array<vec4f>;

fn finish(place: u32, column: u32, value: vec4f) {
    into[place] = before[place] + (value + bias[column]);
}
