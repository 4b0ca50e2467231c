// Adds learned position embeddings (LENGTH, VECTORS) to the token embeddings.

@group(0) @binding(3) var<storage, read> positions: array<vec4f>;
// (ROWS): the position in its window at which each row's sequence begins.
@group(0) @binding(4) var<storage, read> firsts: array<u32>;

fn position(row: u32, v: u32) -> vec4f {
    return positions[(row % LENGTH - firsts[row]) * VECTORS + v];
}
