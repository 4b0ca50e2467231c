// Widens a frozen matrix to f32. It has STORED vectors with BITS bits per value, and is padded with zeros to VECTORS.
//
// 16 bits are float16 if IS_HALF is 1, and otherwise bfloat16. Every 64 values of 8 or 4 bits share a scale. The scales
// begin at word SCALES, and the 16 levels of the 4-bit codes at word LEVELS.

@group(0) @binding(0) var<storage, read> words: array<u32>;
@group(0) @binding(1) var<storage, read_write> values: array<vec4f>;

fn floats_at(places: vec4u) -> vec4f {
    return bitcast<vec4f>(vec4u(words[places.x], words[places.y], words[places.z], words[places.w]));
}

fn widened(vector: u32) -> vec4f {
    if BITS == 32u {
        return floats_at(4u * vector + vec4u(0u, 1u, 2u, 3u));
    }
    if BITS == 16u {
        let pairs = vec2u(words[2u * vector], words[2u * vector + 1u]);
        if IS_HALF == 1u {
            return vec4f(unpack2x16float(pairs.x), unpack2x16float(pairs.y));
        }
        return bitcast<vec4f>((pairs.xxyy << vec4u(16u, 0u, 16u, 0u)) & vec4u(0xffff0000u));
    }
    let scale = bitcast<f32>(words[SCALES + vector / 16u]);
    if BITS == 8u {
        let codes = bitcast<vec4i>(vec4u(words[vector]) << vec4u(24u, 16u, 8u, 0u)) >> vec4u(24u);
        return vec4f(codes) * (scale / 127.0);
    }
    // The first of two values is in a byte's high bits.
    let codes = (vec4u(words[vector / 2u] >> (vector % 2u * 16u)) >> vec4u(4u, 0u, 12u, 8u)) & vec4u(15u);
    return floats_at(LEVELS + codes) * scale;
}

@compute @workgroup_size(256)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let vector = (group.x + group.y * groups.x) * 256u + index;
    if vector < STORED {
        values[vector] = widened(vector);
    } else if vector < VECTORS {
        values[vector] = vec4f();
    }
}
