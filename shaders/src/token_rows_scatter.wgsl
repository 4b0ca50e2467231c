// Adds what the trained token rows contribute, (ROWS, ACROSS), to the logits of those tokens.

@group(0) @binding(1) var<storage, read> added: array<f32>;
@group(0) @binding(2) var<storage, read_write> logits: array<stored_logits>;

// The first of the tokens that share a vector adds all of theirs.
fn work(row: u32, first: u32) {
    let vector = trained_tokens[min(first, COUNT - 1u)] / 4u;
    if first >= COUNT || (first > 0u && trained_tokens[first - 1u] / 4u == vector) {
        return;
    }
    var values = load_logits(logits[place_of(row, vector)]);
    for (var i = first; i < COUNT && trained_tokens[i] / 4u == vector; i++) {
        values[trained_tokens[i] % 4u] += added[row * ACROSS + i];
    }
    logits[place_of(row, vector)] = store_logits(values);
}
