//! Phi-3's tensor layout. It is a Llama whose query, key and value projections are one matrix, as are its gate and up
//! projections.

use crate::model::Tensor;

/// The `model_type` that has this layout.
pub(super) const MODEL_TYPE: &str = "phi3";

/// Each fused matrix, with the matrices whose rows it holds.
pub(super) const MATRICES: [(&str, &[&str]); 2] =
    [("qkv_proj", &["q_proj", "k_proj", "v_proj"]), ("gate_up_proj", &["gate_proj", "up_proj"])];

/// The name of a tensor with its matrix replaced by the fused one, if it is part of one.
pub(super) fn name_of(tensor: &str) -> Option<String> {
    let mut pairs =
        MATRICES.iter().flat_map(|(fused, parts)| parts.iter().map(move |part| (fused, format!(".{part}."))));
    pairs
        .find(|(_, part)| tensor.contains(part))
        .map(|(fused, part)| tensor.replace(&part, &format!(".{fused}.")))
}

/// The fused tensor table over the same buffer, in which the parts of each matrix are adjacent.
pub(super) fn tensors(separate: Vec<Tensor>) -> Vec<Tensor> {
    let mut tensors: Vec<Tensor> = Vec::new();
    for tensor in separate {
        let name = name_of(&tensor.name).unwrap_or(tensor.name);
        match tensors.last_mut() {
            Some(last) if last.name == name => last.shape[0] += tensor.shape[0],
            _ => tensors.push(Tensor { name, ..tensor }),
        }
    }
    tensors
}
