//! A tabular model's parameters in the forms that `driftless export` and the simulator write.

use driftless_compute::{Shape, Tensor};
use driftless_datasets::Layer;
use safetensors::tensor::{Dtype, TensorView};
use safetensors::{SafeTensorError, SafeTensors};

/// The model's layers, for ONNX.
#[must_use]
pub fn layers(shape: &Shape, parameters: &[f32]) -> Vec<Layer> {
    let tensors = shape.tensors();
    let values = |tensor: &Tensor| parameters[tensor.range()].to_vec();
    let pair = |pair: &[Tensor]| (values(&pair[0]), values(&pair[1]));
    match shape {
        Shape::Logistic(_) => {
            let weight = values(&tensors[0]);
            let halves = [-0.5, 0.5].iter().flat_map(|half| weight.iter().map(move |value| half * value));
            vec![Layer::Dense { weight: halves.collect(), bias: vec![0.0; 2] }]
        }
        Shape::Cnn(shape) => {
            let [first, second, last] = [0, 2, 4].map(|at| pair(&tensors[at..at + 2]));
            let convolution =
                |(weight, bias)| [Layer::Convolution { weight, bias }, Layer::Relu, Layer::Pool];
            let mut layers = vec![Layer::Image { channels: shape.channels, side: shape.side }];
            layers.extend([first, second].into_iter().flat_map(convolution));
            layers.extend([Layer::Flat, Layer::Dense { weight: last.0, bias: last.1 }]);
            layers
        }
        _ => {
            let dense = tensors.chunks(2).map(pair).map(|(weight, bias)| Layer::Dense { weight, bias });
            let mut layers: Vec<Layer> = dense.flat_map(|layer| [layer, Layer::Relu]).collect();
            layers.pop();
            layers
        }
    }
}

/// A safetensors file, whose tensors are named as in PyTorch's `Sequential`.
pub fn weights(shape: &Shape, parameters: &[f32]) -> Result<Vec<u8>, SafeTensorError> {
    let bytes: Vec<u8> = parameters.iter().flat_map(|value| value.to_le_bytes()).collect();
    let views = shape.tensors().into_iter().map(|tensor| {
        let range = tensor.range();
        let view = TensorView::new(Dtype::F32, tensor.shape, &bytes[4 * range.start..4 * range.end]);
        view.map(|view| (tensor.name, view))
    });
    safetensors::serialize(views.collect::<Result<Vec<_>, _>>()?, None)
}

/// The parameters in a file that [`weights`] has written. It fails if the file is of another shape.
pub fn parameters(shape: &Shape, file: &[u8]) -> Result<Vec<f32>, String> {
    let (file, mut parameters) =
        (SafeTensors::deserialize(file).map_err(|error| error.to_string())?, Vec::new());
    for tensor in shape.tensors() {
        let view = file
            .tensor(&tensor.name)
            .ok()
            .filter(|view| view.dtype() == Dtype::F32 && view.shape() == tensor.shape);
        let view =
            view.ok_or_else(|| format!("it lacks the tensor {} of shape {:?}", tensor.name, tensor.shape))?;
        parameters.extend(view.data().as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes)));
    }
    Ok(parameters)
}
