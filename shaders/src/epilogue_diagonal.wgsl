// Epilogue: stores the diagonal blocks of adapters.wgsl, one below the other.

@group(0) @binding(2) var<storage, read_write> into: array<vec4f>;

fn finish(place: u32, column: u32, value: vec4f) {
    let row = place / (N / 4u);
    if is_on_diagonal(row, column) {
        into[row * RANK + column % RANK] = value;
    }
}
