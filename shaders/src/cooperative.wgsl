// The operations of matmul_cooperative.wgsl that need a GPU's matrix units. `Left`, `Right` and `Sum` are matrices of UNIT x UNIT,
// which a subgroup holds together.

alias Operand = f16;
// Staged rows are padded with 16 bytes against bank conflicts.
const PADDING: u32 = 8u;

fn rounded(value: vec4f) -> vec4<Operand> {
    return vec4h(value);
}

fn load_left(first: u32, stride: u32) -> Left {
    if A_DEEP == 1u {
        return coopLoadT<Left>(&staged[first], stride);
    }
    return coopLoad<Left>(&staged[first], stride);
}

fn load_right(first: u32, stride: u32) -> Right {
    if B_DEEP == 0u {
        return coopLoadT<Right>(&staged[first], stride);
    }
    return coopLoad<Right>(&staged[first], stride);
}

fn multiply_add(left: Left, right: Right, sum: Sum) -> Sum {
    return coopMultiplyAdd(left, right, sum);
}

fn store_sum(sum: Sum, first: u32) {
    coopStoreT(sum, &results[first], UNIT);
}
