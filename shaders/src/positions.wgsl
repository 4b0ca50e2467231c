// Adds learned position embeddings (LENGTH, VECTORS) to the token embeddings.

@group(0) @binding(3) var<storage, read> positions: array<vec4f>;

fn position(row: u32, v: u32) -> vec4f {
    return positions[row % LENGTH * VECTORS + v];
}
