//! Epilogues: the operations that are fused into the end of a matrix product, such as biases, activations and
//! residuals.

use driftless_shaders as shaders;

use super::attention::Attention;
use super::{Kernel, View};

/// The operation that is applied to a product's result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Epilogue<'a> {
    /// `into` = scale x product.
    Replace { into: View<'a>, scale: f32 },
    /// `into` += scale x product.
    Add { into: View<'a>, scale: f32 },
    /// `into` = product, and `sums` (columns) = the sums of b's columns.
    WithSums { into: View<'a>, sums: View<'a> },
    /// `into` = product, and `sums` (rows) = the sums of a's rows. a is transposed.
    WithRowSums { into: View<'a>, sums: View<'a> },
    /// `into` = product + bias.
    Bias { into: View<'a>, bias: View<'a> },
    /// `into` = before + product + bias.
    Residual { into: View<'a>, bias: Option<View<'a>>, before: View<'a> },
    /// `into` = ReLU of product + bias.
    Relu { into: View<'a>, bias: View<'a> },
    /// Replaces `active`, ReLU's output, by the gradient of ReLU's input: the product where `active` was positive.
    ReluBackward { active: View<'a> },
    /// `expanded` = product + bias, `active` = GELU of it.
    Gelu { expanded: View<'a>, bias: View<'a>, active: View<'a> },
    /// `into` = product x the derivative of GELU at `expanded`.
    GeluBackward { into: View<'a>, expanded: View<'a> },
    /// `into` = product in pairs, with queries and keys rotated by [`angles`](super::pairs::angles).
    Rotary { into: View<'a>, angles: View<'a>, heads: Attention },
    /// `expanded` = product in pairs, `active` (half as wide) = SwiGLU of it.
    SwiGlu { expanded: View<'a>, active: View<'a> },
    /// `into` (twice as wide) = the gradient of `expanded`, the product being that of `active`, which is computed again.
    SwiGluBackward { into: View<'a>, expanded: View<'a>, active: View<'a> },
    /// `into` = the coefficients times the identity, `square` and the product: a step of a Newton-Schulz iteration.
    Polynomial { into: View<'a>, square: View<'a>, coefficients: [f32; 3] },
}

impl<'a> Epilogue<'a> {
    /// The shader sources that are appended to the product's.
    pub(super) fn files(self) -> &'static [&'static str] {
        match self {
            Epilogue::Replace { .. } => &[shaders::EPILOGUE_REPLACE, shaders::NO_SUMS],
            Epilogue::Add { .. } => &[shaders::EPILOGUE_ADD, shaders::NO_SUMS],
            Epilogue::WithSums { .. } | Epilogue::WithRowSums { .. } => {
                &[shaders::EPILOGUE_REPLACE, shaders::COLUMN_SUMS]
            }
            Epilogue::Bias { .. } => &[shaders::EPILOGUE_BIAS, shaders::NO_SUMS],
            Epilogue::Residual { bias: None, .. } => &[shaders::EPILOGUE_SUM, shaders::NO_SUMS],
            Epilogue::Residual { bias: Some(_), .. } => &[shaders::EPILOGUE_RESIDUAL, shaders::NO_SUMS],
            Epilogue::Relu { .. } => &[shaders::EPILOGUE_RELU, shaders::NO_SUMS],
            Epilogue::ReluBackward { .. } => &[shaders::EPILOGUE_RELU_BACKWARD, shaders::NO_SUMS],
            Epilogue::Gelu { .. } => &[shaders::EPILOGUE_GELU, shaders::GELU, shaders::NO_SUMS],
            Epilogue::GeluBackward { .. } => {
                &[shaders::EPILOGUE_GELU_BACKWARD, shaders::GELU, shaders::NO_SUMS]
            }
            Epilogue::Rotary { .. } => &[shaders::EPILOGUE_ROTARY, shaders::NO_SUMS],
            Epilogue::SwiGlu { .. } => &[shaders::EPILOGUE_SWIGLU, shaders::SWIGLU, shaders::NO_SUMS],
            Epilogue::SwiGluBackward { .. } => {
                &[shaders::EPILOGUE_SWIGLU_BACKWARD, shaders::SWIGLU, shaders::NO_SUMS]
            }
            Epilogue::Polynomial { .. } => &[shaders::EPILOGUE_NEWTON_SCHULZ, shaders::NO_SUMS],
        }
    }

    /// Its buffers, from binding 2 on.
    pub(super) fn buffers(self) -> Vec<View<'a>> {
        match self {
            Epilogue::Replace { into, .. } | Epilogue::Add { into, .. } => vec![into],
            Epilogue::WithSums { into, sums } | Epilogue::WithRowSums { into, sums } => vec![into, sums],
            Epilogue::Bias { into, bias } | Epilogue::Relu { into, bias } => vec![into, bias],
            Epilogue::ReluBackward { active } => vec![active],
            Epilogue::Residual { into, bias, before } => {
                [into].into_iter().chain(bias).chain([before]).collect()
            }
            Epilogue::Gelu { expanded, bias, active } => vec![expanded, bias, active],
            Epilogue::GeluBackward { into, expanded } => vec![into, expanded],
            Epilogue::Rotary { into, angles, .. } => vec![into, angles],
            Epilogue::SwiGlu { expanded, active } => vec![expanded, active],
            Epilogue::SwiGluBackward { into, expanded, active } => vec![into, expanded, active],
            Epilogue::Polynomial { into, square, .. } => vec![into, square],
        }
    }

    /// The kernel with the constants that this epilogue reads, and with how its activations are stored.
    pub(super) fn constants(self, kernel: Kernel) -> Kernel {
        match self {
            Epilogue::Replace { into, scale } => kernel.with_float("SCALE", scale).with_stored("into", into),
            Epilogue::WithSums { into, .. } => {
                kernel.with_float("SCALE", 1.0).with("SUMS", 1).with_stored("into", into)
            }
            Epilogue::WithRowSums { into, .. } => {
                kernel.with_float("SCALE", 1.0).with("SUMS", 2).with_stored("into", into)
            }
            Epilogue::Bias { into, .. } => kernel.with_stored("into", into),
            Epilogue::Gelu { expanded, active, .. } => {
                kernel.with_stored("expanded", expanded).with_stored("active", active)
            }
            Epilogue::GeluBackward { expanded, .. }
            | Epilogue::SwiGlu { expanded, .. }
            | Epilogue::SwiGluBackward { expanded, .. } => kernel.with_stored("expanded", expanded),
            Epilogue::Rotary { into, heads, .. } => heads.constants(kernel).with_stored("into", into),
            Epilogue::Polynomial { coefficients: [first, second, third], .. } => {
                kernel.with_float("FIRST", first).with_float("SECOND", second).with_float("THIRD", third)
            }
            Epilogue::Add { scale, .. } => kernel.with_float("SCALE", scale),
            Epilogue::Residual { .. } | Epilogue::Relu { .. } | Epilogue::ReluBackward { .. } => kernel,
        }
    }
}
