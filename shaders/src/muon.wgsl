// Finds Muon's matrices among the parameters. Each has ROWS rows of VECTORS x 4 values.

// Each matrix's offset and row stride in the parameter arrays, in vectors.
@group(0) @binding(0) var<storage, read> places: array<vec2u>;

const SIZE = ROWS * VECTORS;

fn parameter_at(matrix: u32, place: u32) -> u32 {
    return places[matrix].x + place / VECTORS * places[matrix].y + place % VECTORS;
}
