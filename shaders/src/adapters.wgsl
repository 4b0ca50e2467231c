// The up to three LoRA adapters of one matrix as a single one. Their matrices B then form the diagonal blocks of a matrix with
// RANK vectors in each block's rows. The second block begins at row SECOND, and the third at row THIRD.

fn is_on_diagonal(row: u32, vector: u32) -> bool {
    return vector / RANK == u32(row >= SECOND) + u32(row >= THIRD);
}
