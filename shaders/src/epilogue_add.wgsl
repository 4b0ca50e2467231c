// Epilogue: adds the product times SCALE to the destination.

@group(0) @binding(2) var<storage, read_write> into: array<vec4f>;

fn finish(place: u32, column: u32, value: vec4f) {
    into[place] += SCALE * value;
}
