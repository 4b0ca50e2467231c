//! A researcher's Python function of a fragment's values, which one process serves for all peers.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::path::Path;
use std::time::Instant;

use driftless_external_trainer::TensorTable;
use driftless_protocol::agreed::charter::Charter;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::launcher::send;
use super::process::{Process, Program};

/// A function that a scenario names.
#[derive(Debug)]
pub(crate) struct Function {
    pub program: Program,
    pub name: String,
    /// Its further keyword arguments.
    pub options: Value,
    pub seed: u64,
    /// By fragment, the shapes of the trained tensors. Running statistics follow those, and the function does not get them.
    pub shapes: Vec<Vec<Vec<usize>>>,
}

/// The process of a [`Function`].
#[derive(Debug)]
pub(super) struct Served {
    process: Process,
    stream: TcpStream,
    scratch: TempDir,
}

/// Where each fragment lies among these tensors.
pub(super) fn locate(
    charter: &Charter,
    tensors: &[(String, usize, usize)],
) -> Result<Vec<Vec<Range<usize>>>, String> {
    let places: Vec<_> =
        tensors.iter().map(|(name, offset, length)| (name.as_str(), *offset, *length)).collect();
    charter.layout.locate(&places).map_err(|error| error.to_string())
}

/// The shapes of the `tensors` that lie in a range of their values. A part of a tensor is flat.
fn shapes_in(tensors: &[Vec<usize>], range: &Range<usize>) -> Vec<Vec<usize>> {
    let mut end = 0;
    let part = |shape: &Vec<usize>| {
        let length: usize = shape.iter().product();
        end += length;
        let shared = range.end.min(end).saturating_sub(range.start.max(end - length));
        (shared > 0).then(|| if shared == length { shape.clone() } else { vec![shared] })
    };
    tensors.iter().filter_map(part).collect()
}

impl Function {
    /// Finds the shapes of a session, whose script has this `table`.
    pub(crate) fn with_shapes(
        self,
        charter: &Charter,
        table: Option<&TensorTable>,
    ) -> Result<Function, String> {
        let (mut places, mut tensors, mut end) = (Vec::new(), Vec::<Vec<usize>>::new(), 0);
        for tensor in charter.manifest.model.tensors() {
            places.push((tensor.name.clone(), end, tensor.len() as usize));
            tensors.push(tensor.shape.iter().map(|extent| *extent as usize).collect());
            end += tensor.len() as usize;
        }
        if let Some(table) = table {
            tensors = table.tensors.iter().map(|tensor| tensor.shape.clone()).collect();
        }
        let shapes =
            |ranges: &Vec<Range<usize>>| ranges.iter().flat_map(|range| shapes_in(&tensors, range)).collect();
        Ok(Function { shapes: locate(charter, &places)?.iter().map(shapes).collect(), ..self })
    }

    /// The number of a fragment's values that the function gets.
    pub(super) fn values(&self, fragment: usize) -> usize {
        self.shapes[fragment].iter().map(|shape| shape.iter().product::<usize>()).sum()
    }

    /// The `role` is "compressor" or "outer step".
    pub(super) fn start(&self, role: &str) -> Result<Served, String> {
        let job = json!({ "role": role, "function": self.name, "options": self.options, "seed": self.seed });
        let scratch = self.program.launcher.scratch()?;
        let process = self.program.start(format!("the {role} {}", self.name), scratch.path(), job)?;
        let (_, stream) = process.next_request()?.ok_or_else(|| process.failure("has exited"))?;
        Ok(Served { process, stream, scratch })
    }
}

impl Served {
    /// Sends a request with these `inputs`, and reads the answer's `header` and then its `values`.
    pub(super) fn call(
        &self,
        request: &Value,
        inputs: &[&[f32]],
        header: &mut [u8],
        values: &mut [f32],
    ) -> Result<(), String> {
        let (begun, mut stream) = (Instant::now(), &self.stream);
        let mut exchange = || -> io::Result<()> {
            send(stream, request)?;
            inputs.iter().try_for_each(|input| stream.write_all(bytemuck::cast_slice(input)))?;
            stream.read_exact(header)?;
            stream.read_exact(bytemuck::cast_slice_mut(values))
        };
        if exchange().is_err() {
            self.process.check_time(begun)?;
            self.process.next_request()?;
            return Err(self.process.failure("has exited"));
        }
        Ok(())
    }

    /// A folder that is removed with the process.
    pub(super) fn folder(&self) -> &Path {
        self.scratch.path()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tensor_that_a_fragment_cuts_is_flat_and_statistics_have_no_shape() {
        let tensors = [vec![2, 3], vec![], vec![4, 2]];
        assert_eq!(shapes_in(&tensors, &(0..9)), [vec![2, 3], vec![], vec![2]]);
        assert_eq!(shapes_in(&tensors, &(7..20)), [[4, 2]]);
    }
}
