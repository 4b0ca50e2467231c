// Epilogue: stores queries, keys and values, and applies RoPE to the first two. Each pair of a head's channels is
// rotated by an angle that grows with the position. A vector holds two pairs, as matmul.wgsl arranges them.
//
// Constants: LENGTH, the sequence length; D4, the vectors in a head; VALUES, the offset of the first value in a row.

@group(0) @binding(2) var<storage, read_write> into: array<stored_into>;
// (LENGTH, D4): two cosines, then their sines.
@group(0) @binding(3) var<storage, read> angles: array<vec4f>;

fn finish(place: u32, column: u32, value: vec4f) {
    if column >= VALUES {
        into[place] = store_into(value);
        return;
    }
    let angle = angles[place / (N / 4u) % LENGTH * D4 + column % D4];
    let rotated = vec4f(value.xy * angle.xy - value.zw * angle.zw, value.zw * angle.xy + value.xy * angle.zw);
    into[place] = store_into(rotated);
}
