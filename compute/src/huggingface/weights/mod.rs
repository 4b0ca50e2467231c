//! The safetensors weights of a model folder: one file, or several with an index.

mod read;
mod write;

pub use read::listed_weights;
pub(super) use read::{Place, WeightFiles, Weights};
pub(super) use write::{Source, write, write_file, write_views};

/// The one file.
const WEIGHTS: &str = "model.safetensors";
/// Names the files of a model that is cut into several.
const INDEX: &str = "model.safetensors.index.json";

/// Whether a file of this name belongs to a model's weights.
pub(super) fn is_of_weights(name: &str) -> bool {
    name == WEIGHTS || name == INDEX || is_part(name)
}

/// Whether a name is that of a file that an index names: `model-00001-of-00003.safetensors`.
fn is_part(name: &str) -> bool {
    let numbers = name.strip_prefix("model-").and_then(|name| name.strip_suffix(".safetensors"));
    let digits = |part: &str| (1..=9).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    numbers
        .and_then(|numbers| numbers.split_once("-of-"))
        .is_some_and(|(part, all)| digits(part) && digits(all))
}
