// What a peer sends is the outer parameters less its own. Kernels that encode it begin with this text.

struct Slice {
    // How many values there are. Those beyond are zero.
    values: u32,
    // The number of its first block.
    first: u32,
    // What is random follows from it: the low half, then the high one.
    key: vec2u,
}

@group(0) @binding(0) var<storage, read> slice: Slice;
@group(0) @binding(1) var<storage, read> outer: array<vec4f>;
@group(0) @binding(2) var<storage, read> theta: array<vec4f>;
@group(0) @binding(3) var<storage, read_write> encoded: array<u32>;

fn are_there(vector: u32) -> vec4<bool> {
    return vec4u(4u * vector) + vec4u(0u, 1u, 2u, 3u) < vec4u(slice.values);
}

fn difference(vector: u32) -> vec4f {
    return select(vec4f(), outer[vector] - theta[vector], are_there(vector));
}
