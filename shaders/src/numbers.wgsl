// The numbers of a pass, as `Numbers` in compute/src/gpu/update.rs sends them.
struct Numbers {
    // What a row's nats count in the loss, and its gradient in the parameters'.
    share: f32,
    // Where the outcome belongs.
    place: f32,
    // The largest norm of the gradient; a longer one is scaled down.
    clip: f32,
    // AdamW's betas and epsilon; its step, or that of gradient descent; 1 / root of the second moment's bias; what decay leaves.
    beta1: f32,
    beta2: f32,
    epsilon: f32,
    step: f32,
    root: f32,
    keep: f32,
    // Muon's step and what decay leaves.
    muon_step: f32,
    muon_keep: f32,
}
