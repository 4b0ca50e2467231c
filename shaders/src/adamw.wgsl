// The AdamW update of VECTORS x 4 values. The first DECAYED vectors belong to matrices and get weight decay.

@group(0) @binding(0) var<storage, read_write> parameters: array<vec4f>;
@group(0) @binding(1) var<storage, read_write> first_moments: array<vec4f>;
@group(0) @binding(2) var<storage, read_write> second_moments: array<vec4f>;
@group(0) @binding(3) var<storage, read> gradients: array<vec4f>;
@group(0) @binding(4) var<storage, read> numbers: Numbers;
@group(0) @binding(5) var<storage, read> outcomes: array<f32>;

@compute @workgroup_size(256)
fn main(
    @builtin(workgroup_id) group: vec3u,
    @builtin(num_workgroups) groups: vec3u,
    @builtin(local_invocation_index) index: u32,
) {
    let place = (group.x + group.y * groups.x) * 256u + index;
    // Skip the update if this step or an earlier one was not finite.
    if place >= VECTORS || outcomes[0] != 0.0 {
        return;
    }
    let beta1 = numbers.beta1;
    let beta2 = numbers.beta2;
    let gradient = gradients[place] * outcomes[1];
    let m = beta1 * first_moments[place] + (1.0 - beta1) * gradient;
    let v = beta2 * second_moments[place] + (1.0 - beta2) * gradient * gradient;
    first_moments[place] = m;
    second_moments[place] = v;
    let keep = select(1.0, numbers.keep, place < DECAYED);
    parameters[place] = keep * parameters[place] - numbers.step * m / (sqrt(v) * numbers.root + numbers.epsilon);
}
