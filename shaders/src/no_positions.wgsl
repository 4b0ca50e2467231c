// Of a model that has no table of positions.

fn position(row: u32, v: u32) -> vec4f {
    return vec4f();
}
