// Reads a matrix of any number type, FETCHED (4 or 8) values at a time. Reading and decoding are apart, so that other work can
// hide the wait between them.
//
// A value has BITS bits. 16 bits are float16 if IS_HALF is 1, and otherwise bfloat16. Every 64 values of 8 or 4 bits share a
// scale. The scales begin at word SCALES, and the 16 levels of the 4-bit codes at word LEVELS. An element of `weights` has WORDS
// words, which `four_words` repeats.

@group(0) @binding(1) var<storage, read> weights: array<Words>;

struct Coded {
    words: vec4u,
    // The second half of eight values in f32.
    more: vec4u,
    scale: f32,
}

fn float_at(word: u32) -> f32 {
    return bitcast<f32>(four_words(weights[word / WORDS])[word % WORDS]);
}

// The values from `first` on, which is a multiple of FETCHED.
fn coded_at(first: u32) -> Coded {
    let at = first / (32u * WORDS / BITS);
    var coded = Coded(four_words(weights[at]), vec4u(), 1.0);
    if BITS * FETCHED > 128u {
        coded.more = four_words(weights[at + 1u]);
    }
    if BITS * FETCHED < 32u {
        coded.words.x >>= first % 8u * 4u;
    }
    if BITS < 16u {
        coded.scale = float_at(SCALES + first / 64u);
    }
    return coded;
}

// The first four values, or the second.
fn decoded(coded: Coded, is_second: bool) -> vec4f {
    if BITS == 32u {
        return bitcast<vec4f>(select(coded.words, coded.more, is_second));
    }
    if BITS == 16u {
        let pairs = select(coded.words.xy, coded.words.zw, is_second);
        if IS_HALF == 1u {
            return vec4f(unpack2x16float(pairs.x), unpack2x16float(pairs.y));
        }
        return bitcast<vec4f>((pairs.xxyy << vec4u(16u, 0u, 16u, 0u)) & vec4u(0xffff0000u));
    }
    if BITS == 8u {
        let word = select(coded.words.x, coded.words.y, is_second);
        let codes = bitcast<vec4i>(vec4u(word) << vec4u(24u, 16u, 8u, 0u)) >> vec4u(24u);
        return vec4f(codes) * (coded.scale / 127.0);
    }
    // The first of two values is in a byte's high bits.
    let codes = (vec4u(coded.words.x >> select(0u, 16u, is_second)) >> vec4u(4u, 0u, 12u, 8u)) & vec4u(15u);
    let at = LEVELS + codes;
    return vec4f(float_at(at.x), float_at(at.y), float_at(at.z), float_at(at.w)) * coded.scale;
}
