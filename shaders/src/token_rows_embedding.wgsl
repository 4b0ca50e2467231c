// The gradient of the embedding's trained token rows: the sum of those of the POSITIONS rows of `running` that hold the
// token. If ADDS is 1, the result is added to `gradients`.

@group(0) @binding(1) var<storage, read> tokens: array<u32>;
@group(0) @binding(2) var<storage, read> running: array<vec4f>;
@group(0) @binding(3) var<storage, read_write> gradients: array<vec4f>;

fn work(trained: u32, v: u32) {
    let token = trained_tokens[trained];
    var sum = select(vec4f(), gradients[trained * ACROSS + v], ADDS == 1u);
    for (var row = 0u; row < POSITIONS; row++) {
        if tokens[row] == token {
            sum += running[row * ACROSS + v];
        }
    }
    gradients[trained * ACROSS + v] = sum;
}
