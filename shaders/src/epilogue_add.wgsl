// Epilogue: adds the product to the destination.

@group(0) @binding(2) var<storage, read_write> into: array<stored_into>;

fn finish(place: u32, column: u32, value: vec4f) {
    into[place] = store_into(load_into(into[place]) + value);
}
