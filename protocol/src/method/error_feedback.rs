//! Error feedback: the sender keeps the compression error as a residual and adds it to its next update.
//!
//! Source: Seide et al. 2014 (EF14), in the form of SparseLoCo, arXiv 2508.15706, algorithm 1:
//! `e <- beta e + delta; sent = C(e); e <- e - sent`. With beta = 1 it is EF14.
//!
//! The residual is updated when the certificate arrives, not when the update is sent. If a contribution
//! is not counted, the next delta contains the same work again, so it is encoded as if nothing had been
//! sent.

use super::codec::{Codec, CodecError};

/// The error-feedback residual of one fragment. It is local to the sender.
#[derive(Clone, PartialEq, Debug)]
pub struct Residual {
    /// As of the last counted contribution.
    counted: Vec<f32>,
    /// The residual that takes effect once the last contribution is counted.
    sent: Option<Vec<f32>>,
}

impl Residual {
    /// A zero residual of `values` values.
    pub fn new(values: usize) -> Residual {
        Residual { counted: vec![0.0; values], sent: None }
    }

    /// A residual restored from a checkpoint.
    pub(crate) fn kept(values: Vec<f32>) -> Residual {
        Residual { counted: values, sent: None }
    }

    /// The residual as of the last counted contribution.
    pub(crate) fn values(&self) -> &[f32] {
        &self.counted
    }

    /// Appends the encoding of `beta` times the residual plus `delta` to `out`; `noise` seeds any
    /// randomness. Any earlier pending contribution is treated as not counted. On an error nothing is
    /// appended.
    ///
    /// # Panics
    /// If `delta` is not as long as the residual.
    pub fn encode(
        &mut self,
        beta: f32,
        delta: Vec<f32>,
        codec: Codec,
        noise: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), CodecError> {
        self.sent = None;
        let mut rest = self.added_to(beta, delta);
        let start = out.len();
        codec.encode(&rest, noise, out)?;
        codec.decode_add(&out[start..], -1.0, &mut rest).inspect_err(|_| out.truncate(start))?;
        self.sent = Some(rest);
        Ok(())
    }

    fn added_to(&self, beta: f32, mut delta: Vec<f32>) -> Vec<f32> {
        assert_eq!(delta.len(), self.counted.len());
        delta.iter_mut().zip(&self.counted).for_each(|(delta, rest)| *delta += beta * rest);
        delta
    }

    /// Commits the pending residual, because the last contribution was counted.
    pub(crate) fn counted(&mut self) {
        if let Some(rest) = self.sent.take() {
            self.counted = rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::method::codec::TopK;

    fn top_1(of: u32) -> Codec {
        Codec::TopK(TopK { keep: 1, of, whole: false, statistical: false })
    }

    fn encode(residual: &mut Residual, beta: f32, delta: &[f32], codec: Codec) -> Vec<f32> {
        let (mut bytes, mut sent) = (Vec::new(), vec![0.0; delta.len()]);
        residual.encode(beta, delta.to_vec(), codec, 7, &mut bytes).unwrap();
        codec.decode_into(&bytes, &mut sent).unwrap();
        sent
    }

    #[test]
    fn the_residual_is_sent_later_and_decays() {
        let mut residual = Residual::new(2);
        assert_eq!(encode(&mut residual, 0.5, &[4.0, 3.0], top_1(2)), [4.0, 0.0]);
        residual.counted();
        assert_eq!(residual.values(), [0.0, 3.0]);
        assert_eq!(encode(&mut residual, 0.5, &[1.0, 0.0], top_1(2)), [0.0, 1.5]);
        residual.counted();
        assert_eq!(residual.values(), [1.0, 0.0]);
    }

    #[test]
    fn what_is_not_counted_was_not_sent() {
        let mut residual = Residual::new(2);
        encode(&mut residual, 1.0, &[4.0, 3.0], top_1(2));
        assert_eq!(residual.values(), [0.0, 0.0]);
        // The next difference holds the same work again.
        assert_eq!(encode(&mut residual, 1.0, &[4.0, 5.0], top_1(2)), [0.0, 5.0]);
        residual.counted();
        residual.counted();
        assert_eq!(residual.values(), [4.0, 0.0]);
    }

    #[test]
    fn nothing_moves_where_nothing_can_be_sent() {
        let mut residual = Residual::new(2);
        let mut bytes = vec![9];
        residual.encode(1.0, vec![1.0, 2.0], top_1(2), 7, &mut bytes).unwrap();
        residual.counted();
        let before = (residual.clone(), bytes.clone());
        assert!(residual.encode(1.0, vec![f32::NAN, 0.0], top_1(2), 7, &mut bytes).is_err());
        assert_eq!((residual, bytes), before);
    }

    /// Where top-1 needs error feedback: three quadratics f_i = <a_i, x>^2 + |x|^2 / 4.
    #[test]
    fn top_1_alone_grows_and_with_error_feedback_converges() {
        const A: [[f64; 3]; 3] = [[-3.0, 2.0, 2.0], [2.0, -3.0, 2.0], [2.0, 2.0, -3.0]];
        const GAMMA: f64 = 0.005_859_121;
        let product = |a: &[f64; 3], x: &[f64; 3]| a.iter().zip(x).map(|(a, x)| a * x).sum::<f64>();
        let gradient = |a: &[f64; 3], x: &[f64; 3]| -> Vec<f32> {
            let derivative = 2.0 * product(a, x);
            a.iter().zip(x).map(|(a, x)| (GAMMA * (derivative * a + x / 2.0)) as f32).collect()
        };
        let value = |x: &[f64; 3]| {
            let squares = x.iter().map(|x| x * x).sum::<f64>() / 4.0;
            A.iter().map(|a| product(a, x).powi(2)).sum::<f64>() / 3.0 + squares
        };
        let descend = |feedback: bool, x: &mut [f64; 3], residuals: &mut [Residual; 3]| {
            let mut mean = [0.0f64; 3];
            for (a, residual) in A.iter().zip(residuals) {
                let sent = encode(residual, 1.0, &gradient(a, x), top_1(3));
                mean.iter_mut().zip(sent).for_each(|(mean, sent)| *mean += f64::from(sent) / 3.0);
                if feedback {
                    residual.counted();
                }
            }
            x.iter_mut().zip(mean).for_each(|(x, mean)| *x -= mean);
        };
        let fresh = || [Residual::new(3), Residual::new(3), Residual::new(3)];
        let (mut x, mut residuals) = ([1.0; 3], fresh());
        (0..100).for_each(|_| descend(false, &mut x, &mut residuals));
        assert!((x[0].abs() - 2.910_847).abs() < 1e-5, "{}", x[0]);
        let grown = (1.0 + 11.0 * GAMMA / 6.0).powi(100);
        assert!((x[0].abs() / grown - 1.0).abs() < 1e-5, "{} and {grown}", x[0]);
        let (mut x, mut residuals) = ([1.0; 3], fresh());
        let reached = (1..3_000).find(|_| {
            descend(true, &mut x, &mut residuals);
            value(&x) < 1e-12
        });
        assert!(reached.is_some_and(|round| (2_035..=2_045).contains(&round)), "{reached:?}");
    }

    proptest! {
        /// Plain error feedback loses nothing: the sent values plus the residual equal the sum of the
        /// inputs.
        #[test]
        fn nothing_is_lost(deltas in prop::collection::vec(prop::collection::vec(-100i16..100, 8), 1..20)) {
            let mut residual = Residual::new(8);
            let (mut came, mut sent) = ([0.0f32; 8], [0.0f32; 8]);
            for delta in &deltas {
                // Small integers, so that sums are exact.
                let delta: Vec<f32> = delta.iter().map(|value| f32::from(*value)).collect();
                let now = encode(&mut residual, 1.0, &delta, top_1(4));
                residual.counted();
                (0..8).for_each(|i| (came[i], sent[i]) = (came[i] + delta[i], sent[i] + now[i]));
            }
            for i in 0..8 {
                prop_assert_eq!(came[i], sent[i] + residual.values()[i]);
            }
        }
    }
}
