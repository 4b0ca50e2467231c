// The layout of ROWS rows of logits, of VECTORS vectors each. A large vocabulary is stored in slices of SLICE vectors per row, with
// all rows of one slice before the next.

fn place_of(row: u32, vector: u32) -> u32 {
    if SLICE >= VECTORS {
        return row * VECTORS + vector;
    }
    let slice = vector / SLICE;
    let width = min(SLICE, VECTORS - slice * SLICE);
    return slice * SLICE * ROWS + row * width + vector % SLICE;
}
