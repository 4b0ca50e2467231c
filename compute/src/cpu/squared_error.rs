//! The squared error of predicted values, with its gradient. Labels are the bits of f32 values.

/// The sum of (prediction - value)^2.
pub(crate) fn loss_only(predictions: &[f32], values: &[u32]) -> f64 {
    predictions
        .iter()
        .zip(values)
        .map(|(prediction, value)| square(prediction - f32::from_bits(*value)))
        .sum()
}

/// Replaces `predictions` by the gradient of that sum times `scale`; returns the sum.
pub(crate) fn loss_and_gradient(predictions: &mut [f32], values: &[u32], scale: f32) -> f64 {
    let mut total = 0.0;
    for (prediction, value) in predictions.iter_mut().zip(values) {
        let error = *prediction - f32::from_bits(*value);
        total += square(error);
        *prediction = 2.0 * error * scale;
    }
    total
}

fn square(error: f32) -> f64 {
    f64::from(error) * f64::from(error)
}

#[cfg(test)]
mod tests {
    use crate::cpu::CpuEngine;
    use crate::engine::{Batch, EngineOptions};
    use crate::model::MlpShape;
    use crate::optimizer::Optimizer;

    /// Expected values for predictions 0.1 and 1.85 with labels 1 and 0, derived from the formula.
    #[test]
    fn a_linear_model_of_values_has_the_gradient_of_its_squared_error() {
        let shape = MlpShape { inputs: 2, hidden: 1, layers: 0, classes: 1 };
        let options = EngineOptions { threads: 1, batch: 2, optimizer: Optimizer::default() };
        let mut engine = CpuEngine::new(shape, options).unwrap();
        engine.write(0..3, &[0.5, -0.25, 0.1]);
        let features = [1.0, 2.0, 3.0, -1.0];
        let labels = [1.0_f32, 0.0].map(f32::to_bits);
        let near = |found: &[f32], expected: &[f32]| {
            found.len() == expected.len() && found.iter().zip(expected).all(|(a, b)| (a - b).abs() < 1e-5)
        };
        assert!(near(&engine.predict(&features).unwrap(), &[0.1, 1.85]));
        let mut gradient = [0.0; 3];
        let loss =
            engine.gradient(Batch::Rows { features: &features, labels: &labels }, &mut gradient).unwrap();
        assert!(near(&[loss], &[2.11625]) && near(&gradient, &[4.65, -3.65, 0.95]), "{loss} {gradient:?}");
    }
}
