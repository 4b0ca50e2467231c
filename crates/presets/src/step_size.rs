//! Derives EF21's step size for logistic regression from the smoothness constants of the data.
//!
//! Peers get random rows, which are approximated by contiguous runs of the shuffled table, each as long as
//! one gradient's batch. Other models have no known smoothness constant, so their step size is a preset or is
//! set by the creator.

use std::path::PathBuf;

use driftless_compute::{Data, DataError, Shape};
use driftless_engine_config::shape_of;
use driftless_protocol::agreed::manifest::Preset;
use driftless_protocol::method::ef21::step_size::Smoothness;
use driftless_protocol::method::{Ef21, Method};

/// A step size with which EF21 provably converges, if `preset` is EF21 on a logistic regression and its codec
/// has a known contraction factor.
///
/// # Errors
/// A file cannot be read.
pub fn of_data(preset: &Preset, files: &[PathBuf]) -> Result<Option<f32>, DataError> {
    match shape_of(&preset.model) {
        shape @ Shape::Logistic(_) if preset.method.sends_gradients() => {
            Ok(of_rows(preset, &Data::open(files, &shape, [0; 32])?))
        }
        _ => Ok(None),
    }
}

/// The same for rows that are read already.
#[must_use]
pub fn of_rows(preset: &Preset, data: &Data) -> Option<f32> {
    let (Method::Ef21(method), Data::Rows(table)) = (&preset.method, data) else { return None };
    let Shape::Logistic(logistic) = shape_of(&preset.model) else { return None };
    let alpha = method.codec.contraction()?;
    if table.shape().inputs != logistic.inputs {
        // The mismatch is reported when the session is created.
        return None;
    }
    let count = usize::try_from(table.samples()).unwrap_or(usize::MAX);
    let of = |rows: std::ops::Range<usize>| logistic.smoothness(&table.rows(rows).features);
    let run = gradient_rows(method, preset.training.batch).clamp(1, count);
    let each = (0..count / run).map(|index| of(index * run..(index + 1) * run)).collect();
    let gamma = Smoothness { whole: of(0..count), each }.weighted(alpha) as f32;
    (gamma.is_finite() && gamma > 0.0).then_some(gamma)
}

/// Rows of one contribution.
fn gradient_rows(method: &Ef21, batch: u32) -> usize {
    (method.batches as usize).saturating_mul(batch as usize)
}

#[cfg(test)]
mod tests {
    use driftless_compute::AUSTRALIAN;
    use driftless_protocol::agreed::manifest::Manifest;
    use driftless_protocol::method::MethodName;

    use super::*;

    #[test]
    fn a_logistic_regression_has_a_stable_step_and_other_models_a_preset() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("australian");
        std::fs::write(&file, AUSTRALIAN).unwrap();
        let preset = |model| Manifest::preset(model).unwrap().with_method(MethodName::Ef21);
        let gamma = of_data(&preset("logistic:14-0.001"), std::slice::from_ref(&file)).unwrap().unwrap();
        // Computed independently on all rows, with each column divided by its maximum: 1 / L is 1.409 and 1 /
        // (L + 126.5 L) is .0111. A tenth of the rows is the validation set.
        assert!((0.8 * 0.0111..1.1 * 0.0111).contains(&gamma), "{gamma}");
        let mut dense = preset("logistic:14-0.001");
        dense.method.set_codec(driftless_protocol::method::codec::Codec::F32);
        let whole = of_data(&dense, std::slice::from_ref(&file)).unwrap().unwrap();
        assert!((0.9 * 1.409..1.1 * 1.409).contains(&whole), "{whole}");
        assert_eq!(of_data(&preset("mlp:14-8-2"), &[file]).unwrap(), None);
    }
}
