// Epilogue: replaces ReLU's output by the gradient of its input, which is the output's gradient where the output is
// positive.

@group(0) @binding(2) var<storage, read_write> active_values: array<vec4f>;

fn finish(place: u32, column: u32, value: vec4f) {
    active_values[place] = select(vec4f(), value, active_values[place] > vec4f());
}
