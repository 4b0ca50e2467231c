// Epilogue: adds a bias to each column.

@group(0) @binding(2) var<storage, read_write> into: array<stored_into>;
@group(0) @binding(3) var<storage, read> bias: array<vec4f>;

fn finish(place: u32, column: u32, value: vec4f) {
    into[place] = store_into(value + bias[column]);
}
