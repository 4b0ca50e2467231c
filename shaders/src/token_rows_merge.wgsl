// Adds the trained token rows to a copy of a frozen table, which holds TOKENS rows from token FIRST on.

@group(0) @binding(1) var<storage, read> added: array<vec4f>;
@group(0) @binding(2) var<storage, read_write> merged: array<vec4f>;

fn work(place: u32, token: u32, v: u32) {
    // This wraps around to a huge value for a token before FIRST.
    let row = token - FIRST;
    if row < TOKENS {
        merged[row * VECTORS + v] += added[place];
    }
}
