// Of a product whose operands need no sums.

const SUMS: u32 = 0u;

fn finish_sums(vector: u32, total: vec4f) {}
