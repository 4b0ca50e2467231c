//! Epilogues: the operations that are fused into the end of a matrix product, such as biases, activations and
//! residuals.

use driftless_shaders as shaders;

use super::adapters::Diagonal;
use super::attention::Attention;
use super::{Kernel, View};

/// The operation that is applied to a product's result. Its matrices all have one number type, and its vectors are in f32.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Epilogue<'a> {
    /// `into` = scale x product.
    Replace { into: View<'a>, scale: f32 },
    /// `into` += product.
    Add { into: View<'a> },
    /// `into` = the product's diagonal blocks, one below the other.
    Diagonal { into: View<'a>, blocks: Diagonal },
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
    /// Its name in the tuner's file.
    pub(super) fn name(self) -> &'static str {
        match self {
            Epilogue::Replace { .. } => "replace",
            Epilogue::Add { .. } => "add",
            Epilogue::Diagonal { .. } => "diagonal",
            Epilogue::WithSums { .. } => "sums",
            Epilogue::WithRowSums { .. } => "row sums",
            Epilogue::Bias { .. } => "bias",
            Epilogue::Residual { .. } => "residual",
            Epilogue::Relu { .. } => "ReLU",
            Epilogue::ReluBackward { .. } => "ReLU backward",
            Epilogue::Gelu { .. } => "GELU",
            Epilogue::GeluBackward { .. } => "GELU backward",
            Epilogue::Rotary { .. } => "RoPE",
            Epilogue::SwiGlu { .. } => "SwiGLU",
            Epilogue::SwiGluBackward { .. } => "SwiGLU backward",
            Epilogue::Polynomial { .. } => "polynomial",
        }
    }

    /// The shader sources that are appended to the product's.
    pub(super) fn files(self) -> &'static [&'static str] {
        match self {
            Epilogue::Replace { .. } => &[shaders::EPILOGUE_REPLACE, shaders::NO_SUMS],
            Epilogue::Add { .. } => &[shaders::EPILOGUE_ADD, shaders::NO_SUMS],
            Epilogue::Diagonal { .. } => &[shaders::EPILOGUE_DIAGONAL, shaders::ADAPTERS, shaders::NO_SUMS],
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
            Epilogue::Replace { into, .. } | Epilogue::Add { into } | Epilogue::Diagonal { into, .. } => {
                vec![into]
            }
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
        let kernel = kernel.with_stored("into", self.buffers()[0]);
        match self {
            Epilogue::Replace { scale, .. } => kernel.with_float("SCALE", scale),
            Epilogue::Diagonal { blocks, .. } => blocks.constants(kernel),
            Epilogue::WithSums { .. } => kernel.with_float("SCALE", 1.0).with("SUMS", 1),
            Epilogue::WithRowSums { .. } => kernel.with_float("SCALE", 1.0).with("SUMS", 2),
            Epilogue::Rotary { heads, .. } => heads.constants(kernel),
            Epilogue::Polynomial { coefficients: [first, second, third], .. } => {
                kernel.with_float("FIRST", first).with_float("SECOND", second).with_float("THIRD", third)
            }
            _ => kernel,
        }
    }
}
