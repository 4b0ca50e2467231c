//! Each method's outer step, which updates the replicated arrays when a slot closes.

use super::Method;
use super::aggregate::{self, Aggregate, Contribution, MethodError, Rules};
use super::outer_optimizer::OuterOptimizer;
use super::robust::Combine;
use super::sparse_loco::SparseLoCo;
use super::tern_loco::TernLoCo;
use super::threads::Threads;

impl Method {
    /// Moves a fragment's replicated arrays by a slot's contributions, given in the order of
    /// their members' keys. Without contributions the outer parameters stay where they are.
    ///
    /// On an error the arrays are as they were; it names the contribution at fault by its index.
    ///
    /// A batch of steps is replayed instead (`OneByte::replay`): it is more than one sum.
    ///
    /// # Panics
    /// If `arrays` are not `Method::arrays` many, or differ in length.
    pub fn outer_step(
        &self,
        threads: Threads,
        arrays: &mut [Vec<f32>],
        contributions: &[Contribution],
        rules: Rules,
    ) -> Result<Aggregate, (usize, MethodError)> {
        assert_eq!(arrays.len(), self.arrays(), "as many arrays as the method has");
        let mut delta = vec![0.0; arrays[0].len()];
        let found = aggregate::aggregate(threads, rules, contributions, &mut delta)?;
        let agreed = (!contributions.is_empty()).then_some(&delta[..]);
        match (rules.combine, self, agreed) {
            (Combine::FedHyper(follows), Method::StreamingDiLoCo(method), Some(mean)) => {
                follows.step(arrays, method.eta, mean);
            }
            _ => self.step(arrays, agreed),
        }
        Ok(found)
    }

    /// Applies a slot's aggregate to a fragment's replicated arrays. With EF21, that is the mean of the
    /// members' g_j.
    ///
    /// # Panics
    /// If `arrays` are not `Method::arrays` many, or differ in length.
    pub fn step(&self, arrays: &mut [Vec<f32>], agreed: Option<&[f32]>) {
        match (self, agreed) {
            (Method::Co2(method), mean) => method.step(arrays, mean),
            (_, None) => {}
            (Method::StreamingDiLoCo(method), Some(mean)) => method.outer_optimizer().step(arrays, mean),
            (
                Method::SparseLoCo(SparseLoCo { eta, .. }) | Method::TernLoCo(TernLoCo { eta, .. }),
                Some(mean),
            ) => {
                OuterOptimizer::Descent { eta: *eta }.step(arrays, mean);
            }
            (Method::Ef21(method), Some(mean)) => {
                OuterOptimizer::Descent { eta: method.gamma }.step(arrays, mean);
            }
            (Method::OneByte(_), Some(_)) => panic!("a batch of steps is replayed"),
            (Method::FedAdam(_) | Method::Newton(_), Some(_)) => {
                panic!("its step depends on more than the mean")
            }
            (Method::FedCompass(_), Some(_)) => panic!("updates are merged one by one"),
        }
    }

    /// Whether this replicated array is initialized to the outer parameters. The others start at zero.
    pub(crate) fn starts_as_outer(&self, array: usize) -> bool {
        array == 0 || (matches!(self, Method::Co2(_)) && array == 2)
    }

    /// Whether a slot without contributions changes the replicated arrays too.
    pub(crate) fn moves_when_empty(&self) -> bool {
        self.window() > 1
    }

    /// The replicated array that a slot's differences are relative to, if `next` is the next slot of its
    /// stream to close. With two slots open, the first is relative to the previous parameters.
    pub(crate) fn base_array(&self, ordinal: u32, next: u32) -> usize {
        match self {
            Method::Co2(_) if ordinal == next => 2,
            _ => 0,
        }
    }
}
