// Replaces positions.wgsl for models without learned position embeddings.

fn position(row: u32, v: u32) -> vec4f {
    return vec4f();
}
