// Sums the stored columns of an operand, which gives a bias gradient together with the weight gradient.
//
// SUMS is 1 for the second operand and 2 for the first.

@group(0) @binding(3) var<storage, read_write> sums_of_columns: array<vec4f>;

fn finish_sums(vector: u32, total: vec4f) {
    sums_of_columns[vector] = total;
}
