// The sums of an operand's columns as they are stored: a bias' gradient beside that of its weights.
//
// Before this text stands SUMS, 1 for the second operand and 2 for the first.

@group(0) @binding(3) var<storage, read_write> sums_of_columns: array<vec4f>;

fn finish_sums(vector: u32, total: vec4f) {
    sums_of_columns[vector] = total;
}
