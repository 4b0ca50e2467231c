// The hyperparameters of one pass. Mirrors `Numbers` in compute/src/gpu/update.rs.
struct Numbers {
    // The weight of one row in the loss and the gradient.
    share: f32,
    // The loss scale, by which all gradients are too large.
    scale: f32,
    // The index at which the pass's loss and norm are stored.
    place: f32,
    // The gradient clipping norm.
    clip: f32,
    // AdamW's betas and epsilon, the step size of AdamW or SGD, 1 / sqrt of the second moment's bias correction, and
    // the weight decay factor.
    beta1: f32,
    beta2: f32,
    epsilon: f32,
    step: f32,
    root: f32,
    keep: f32,
    // Muon's step size and weight decay factor.
    muon_step: f32,
    muon_keep: f32,
}
