// Replaces column_sums.wgsl for products that need no bias gradient.

const SUMS: u32 = 0u;

fn finish_sums(vector: u32, total: vec4f) {}
