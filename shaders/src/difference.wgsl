// Computes a peer's update: the outer parameters minus its own. The encoding kernels start with this file.

struct Slice {
    // The number of values. The rest is zero.
    values: u32,
    // The index of the first block.
    first: u32,
    // The seed of stochastic rounding: the low half, then the high half.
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
