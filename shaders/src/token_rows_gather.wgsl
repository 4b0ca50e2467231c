// Copies the gradient of the trained tokens' logits to rows of ACROSS vectors, and fills those up with zeros.

@group(0) @binding(1) var<storage, read> logits: array<stored_logits>;
@group(0) @binding(2) var<storage, read_write> gathered: array<stored_logits>;

fn work(row: u32, v: u32) {
    var values = vec4f();
    for (var i = 4u * v; i < min(4u * v + 4u, COUNT); i++) {
        values[i % 4u] = load_logits(logits[place_of(row, trained_tokens[i] / 4u)])[trained_tokens[i] % 4u];
    }
    gathered[row * ACROSS + v] = store_logits(values);
}
