// Makes the lane reduction a sum.

fn combine(a: vec2f, b: vec2f) -> vec2f {
    return a + b;
}

fn sum_of_lanes(index: u32, value: vec2f) -> vec2f {
    return combine_lanes(index, value);
}
