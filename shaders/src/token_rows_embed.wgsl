// Adds the trained token rows to the embeddings of the rows that hold those tokens.

@group(0) @binding(1) var<storage, read> tokens: array<u32>;
@group(0) @binding(2) var<storage, read> added: array<vec4f>;
@group(0) @binding(3) var<storage, read_write> residual: array<vec4f>;

fn work(row: u32, v: u32) {
    let token = tokens[row];
    var found = 0u;
    for (var step = 1u << firstLeadingBit(COUNT); step > 0u; step /= 2u) {
        if trained_tokens[min(found + step, COUNT - 1u)] <= token {
            found = min(found + step, COUNT - 1u);
        }
    }
    if trained_tokens[found] == token {
        residual[row * ACROSS + v] += added[found * ACROSS + v];
    }
}
