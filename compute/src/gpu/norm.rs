//! Layer norm and RMS norm with their backward passes.

use driftless_shaders as shaders;

use super::kernel::in_a_row;
use super::lanes::{self, SUMS};
use super::{Array, Dispatch, Gpu, Kernel, View};

/// Rows of `width` values that are normalised one by one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Norm {
    pub rows: usize,
    pub width: usize,
    /// Whether the mean is taken away and a bias added: layer norm. Else RMS norm, which has a gain alone.
    pub centred: bool,
    /// Added to the variance or the mean square.
    pub epsilon: f32,
}

/// The buffers of a norm's backward pass.
#[derive(Clone, Copy)]
pub(crate) struct Backward<'a> {
    pub x: View<'a>,
    pub moments: View<'a>,
    pub gain_bias: View<'a>,
    pub out_gradient: View<'a>,
    /// The gradient of x is added to it, or replaces it where this norm is the `first`.
    pub running: View<'a>,
    pub first: bool,
    /// Gets a copy of `running`, in the number type of `out_gradient`.
    pub operand: View<'a>,
    /// [`Norm::shares`] values, for [`Norm::gradients`].
    pub shares: View<'a>,
}

impl Norm {
    fn kernel(&self, gpu: &Gpu, name: &'static str, file: &str) -> Kernel {
        lanes::kernel(gpu, name, self.lanes(), &[SUMS, file])
            .with("CENTRED", self.centred.into())
            .with("ROWS", self.rows)
            .with("VECTORS", self.width / 4)
    }

    fn lanes(&self) -> usize {
        lanes::for_vectors(self.width / 4)
    }

    fn at_once(&self) -> usize {
        256 / self.lanes()
    }

    /// The loop count per workgroup in the backward pass. It gives at most 256 workgroups, so their partial sums are
    /// quick to add.
    fn steps(&self) -> usize {
        self.rows.div_ceil(self.at_once()).div_ceil(256)
    }

    fn groups(&self) -> usize {
        self.rows.div_ceil(self.at_once() * self.steps())
    }

    /// Parameters: the gain and, of a layer norm, the bias.
    fn parameters(&self) -> usize {
        self.width * (1 + usize::from(self.centred))
    }

    /// Values that the backward pass leaves for [`Norm::gradients`].
    pub(crate) fn shares(&self) -> usize {
        (self.parameters() * self.groups()).next_multiple_of(Array::ALIGNMENT)
    }

    /// `out` = norm of `x`; `moments` are two numbers for each row.
    pub(crate) fn forward(
        &self,
        gpu: &Gpu,
        x: View<'_>,
        gain_bias: View<'_>,
        out: View<'_>,
        moments: View<'_>,
    ) -> Dispatch {
        let kernel = self
            .kernel(gpu, "norm", shaders::NORM)
            .with_float("EPSILON", self.epsilon)
            .with_stored("out", out);
        gpu.dispatch(&kernel, &[x, gain_bias, out, moments], in_a_row(self.rows.div_ceil(self.at_once())))
    }

    /// The backward pass but for the gradients of the parameters.
    pub(crate) fn backward(&self, gpu: &Gpu, views: Backward<'_>) -> Dispatch {
        let Backward { x, moments, gain_bias, out_gradient, running, first, operand, shares } = views;
        let kernel = self
            .kernel(gpu, "norm_backward", shaders::NORM_BACKWARD)
            .with("STEPS", self.steps())
            .with("FIRST", first.into())
            .with_stored("out", out_gradient);
        let groups = [self.groups() as u32, 1, 1];
        gpu.dispatch(&kernel, &[x, moments, gain_bias, out_gradient, running, shares, operand], groups)
    }

    /// The gradients of the parameters of `norms` norms, whose `shares` lie one behind the other, `stride` values apart.
    pub(crate) fn gradients(
        &self,
        gpu: &Gpu,
        norms: usize,
        shares: View<'_>,
        gradients: View<'_>,
        stride: usize,
    ) -> Dispatch {
        let kernel = Kernel::new("norm_gradients", &[shaders::NORM_GRADIENTS])
            .with("VECTORS", self.parameters() / 4)
            .with("GROUPS", self.groups())
            .with("SHARES", self.shares() / 4)
            .with("STRIDE", stride / 4);
        let groups = [(self.parameters() / 4).div_ceil(64) as u32, norms as u32, 1];
        gpu.dispatch(&kernel, &[shares, gradients], groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cpu::norm::{EPSILON, NormGradients, norm, norm_backward};
    use crate::cpu::rms_norm::{rms_norm, rms_norm_backward};
    use crate::gpu::testing::{array, assert_close, gpu, random, values};

    /// Relative to 1 + the value, for up to 1,100 values a row; the largest error found is 4e-6.
    const TOLERANCE: f32 = 2e-5;

    #[test]
    fn norms_and_their_gradients_are_those_of_the_cpu() {
        for (rows, width) in [(1, 4), (37, 100), (2100, 36), (9, 1100)] {
            let n = rows * width;
            let (x, gain_bias) = (random(1, n), random(2, 2 * width));
            let (gain, bias) = gain_bias.split_at(width);
            let (mut out, mut mean, mut inverse) = (vec![0.0; n], vec![0.0; rows], vec![0.0; rows]);
            norm(&x, gain, bias, &mut out, &mut mean, &mut inverse);

            let sizes = Norm { rows, width, centred: true, epsilon: EPSILON };
            let (x_there, gain_bias_there) = (array(&x), array(&gain_bias));
            let (out_there, moments) = (array(&vec![0.0_f32; n]), array(&vec![0.0_f32; 2 * rows]));
            gpu().run([&sizes.forward(
                gpu(),
                x_there.all(),
                gain_bias_there.all(),
                out_there.all(),
                moments.all(),
            )]);
            assert_close(&values(&out_there, n), &out, TOLERANCE, "norm");

            let (out_gradient, mut running) = (random(3, n), random(4, n));
            let mut gradients = vec![0.0; 2 * width];
            let (out_gradient_there, running_there) = (array(&out_gradient), array(&running));
            let (gain_part, bias_part) = gradients.split_at_mut(width);
            let parts = NormGradients { gain: gain_part, bias: bias_part };
            norm_backward(&x, &mean, &inverse, gain, &out_gradient, &mut running, parts, &mut []);
            let shares = array(&vec![f32::NAN; 2 * sizes.shares()]);
            let views = |first, at| Backward {
                x: x_there.all(),
                moments: moments.all(),
                gain_bias: gain_bias_there.all(),
                out_gradient: out_gradient_there.all(),
                running: running_there.all(),
                first,
                operand: out_there.all(),
                shares: shares.part(at * sizes.shares(), sizes.shares()),
            };
            gpu().run([&sizes.backward(gpu(), views(false, 0))]);
            assert_close(&values(&running_there, n), &running, TOLERANCE, "norm backward");

            gpu().run([&sizes.backward(gpu(), views(true, 1))]);
            let stride = 2 * width + 8;
            let gradients_there = array(&vec![0.0_f32; 2 * stride]);
            let sum = sizes.gradients(gpu(), 2, shares.all(), gradients_there.all(), stride);
            gpu().run([&sum]);
            let found = values(&gradients_there, 2 * stride);
            // Sums over all rows: their errors grow with the rows' root.
            let tolerance = TOLERANCE * (rows as f32).sqrt();
            assert_close(&found[..2 * width], &gradients, tolerance, "gain and bias");
            assert_eq!(found[..2 * width], found[stride..][..2 * width]);
        }
    }

    #[test]
    fn rms_norms_and_their_gradients_are_those_of_the_cpu() {
        for (rows, width, epsilon) in [(37, 100, 1e-5), (9, 1100, 0.1)] {
            let n = rows * width;
            let (x, gain, out_gradient, mut running) =
                (random(1, n), random(2, width), random(3, n), random(4, n));
            let sizes = Norm { rows, width, centred: false, epsilon };
            let there = [&x, &gain, &out_gradient, &running].map(|values| array(values));
            let [x_there, gain_there, out_gradient_there, running_there] = &there;
            let [out_there, operand, moments, shares, gradient_there] =
                [n, n, 2 * rows, sizes.shares(), width].map(|len| array(&vec![f32::NAN; len]));
            let views = Backward {
                x: x_there.all(),
                moments: moments.all(),
                gain_bias: gain_there.all(),
                out_gradient: out_gradient_there.all(),
                running: running_there.all(),
                first: false,
                operand: operand.all(),
                shares: shares.all(),
            };
            gpu().run(&[
                sizes.forward(gpu(), x_there.all(), gain_there.all(), out_there.all(), moments.all()),
                sizes.backward(gpu(), views),
                sizes.gradients(gpu(), 1, shares.all(), gradient_there.all(), width),
            ]);
            let (mut out, mut inverse, mut gradient) = (vec![0.0; n], vec![0.0; rows], vec![0.0; width]);
            rms_norm(&x, &gain, epsilon, &mut out, &mut inverse);
            rms_norm_backward(&x, &inverse, &gain, &out_gradient, &mut running, &mut gradient);
            assert_close(&values(&out_there, n), &out, TOLERANCE, "RMS norm");
            assert_close(&values(running_there, n), &running, TOLERANCE, "RMS norm backward");
            assert_eq!(values(&operand, n), values(running_there, n));
            let tolerance = TOLERANCE * (rows as f32).sqrt();
            assert_close(&values(&gradient_there, width), &gradient, tolerance, "gain");
        }
    }
}
