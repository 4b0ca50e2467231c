// Epilogue: the polynomial of a Newton-Schulz iteration, from the square matrix A and the product A A.

@group(0) @binding(2) var<storage, read_write> into: array<stored_into>;
@group(0) @binding(3) var<storage, read> square: array<stored_into>;

fn finish(place: u32, column: u32, value: vec4f) {
    let row = place / (N / 4u) % M;
    let diagonal = vec4u(4u * column) + vec4u(0u, 1u, 2u, 3u) == vec4u(row);
    into[place] = store_into(THIRD * value + SECOND * load_into(square[place]) + select(vec4f(), vec4f(FIRST), diagonal));
}
