// Sums up an array so that it can be compared with another that is not kept. Each invocation takes a share of the vectors, and
// writes their sum with random signs, and the sum of their squares.

@group(0) @binding(0) var<storage, read> values: array<stored_values>;
@group(0) @binding(1) var<storage, read_write> sums: array<vec2f>;

@compute @workgroup_size(256)
fn main(@builtin(global_invocation_id) id: vec3u, @builtin(num_workgroups) groups: vec3u) {
    var sum = vec2f();
    for (var place = id.x; place < arrayLength(&values); place += 256u * groups.x) {
        let value = load_values(values[place]);
        let signs = select(vec4f(1.0), vec4f(-1.0), (vec4u(scrambled(place)) & vec4u(1u, 2u, 4u, 8u)) == vec4u());
        sum += vec2f(dot(value, signs), dot(value, value));
    }
    sums[id.x] = sum;
}
