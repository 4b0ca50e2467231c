//! Tells how the Python package fine-tunes a model that the built-in engines do not support, if `new` cannot start it.

use driftless_compute::huggingface::{HuggingFaceError, Quantization};
use driftless_protocol::method::codec::Codec;

use super::pretrained::Pretrained;
use crate::creation::request::Request;
use crate::error::CommandError;
use crate::terminal::hints::{dir_flag, quoted};
use driftless_runtime::privacy::{Budget, Unit};

/// Adds the commands that create and join the same session, if the error is about the model's architecture.
pub(super) fn instead(
    error: HuggingFaceError,
    model: &Pretrained,
    request: Option<&Request>,
) -> CommandError {
    if !matches!(error, HuggingFaceError::Unsupported { .. }) {
        return error.into();
    }
    let data = match request {
        Some(request)
            if !request.hub_datasets.is_empty() && request.hub_datasets.len() == request.data.len() =>
        {
            request.hub_datasets.iter().map(quoted).collect()
        }
        Some(request) if !request.data.is_empty() => {
            request.data.iter().map(|path| quoted(path.display())).collect()
        }
        _ => vec!["FILE".into()],
    };
    let columns = Some(model.text.columns.join(",")).filter(|names| !names.is_empty());
    let mut common = format!("--from {} --data {}", quoted(model.folder.display()), data.join(" "));
    common += &[flag("lora", model.lora), flag("context", model.context), flag("column", columns)].concat();
    common +=
        &flag("base-bits", model.quantization.map(|codes| if codes == Quantization::Int8 { 8 } else { 4 }));
    common += &flag("learning-rate", request.and_then(|request| request.overrides.learning_rate));
    let own = request.map_or(String::new(), |request| {
        let private = if request.sites.are_private { " --private" } else { "" };
        let is_masked = request.overrides.codec == Some(Codec::Masked);
        let masked = if is_masked { " --secure-aggregation" } else { "" };
        let (epochs, batch) = (flag("epochs", request.epochs), flag("batch", request.overrides.batch));
        [
            &epochs,
            &batch,
            &flag("validation", request.validation.as_ref()),
            &flag("seed", request.seed),
            private,
            masked,
        ]
        .concat()
    });
    if let Some(Budget { terms, unit, .. }) = request.and_then(|request| request.privacy) {
        let (budget, noise, clip, delta) = (terms.budget, terms.noise, terms.clip, terms.delta);
        common += &format!(
            " --privacy-budget {budget} --privacy-noise {noise} --privacy-clip {clip} --privacy-delta {delta}"
        );
        common += &flag("privacy-unit", (unit == Unit::Site).then_some("site"));
    }
    let name = request.map_or("NAME".into(), |request| quoted(&request.name));
    let lacking: String = [
        ("--tokenizer", model.text.tokenizer.is_some()),
        ("--stop-at or --tokens", request.is_some_and(|request| request.overrides.budget_tokens.is_some())),
    ]
    .iter()
    .filter(|(_, is_given)| *is_given)
    .map(|(name, _)| format!("These commands have no {name}. "))
    .collect();
    CommandError::Failed(format!(
        "{error}.\nIf transformers loads it as a causal language model, the Python package can fine-tune it. Create the \
         session, and join it on other machines, with:\n\n  \
         python -m driftless finetune --name {name} {common}{own}{}\n  \
         python -m driftless finetune --join INVITATION {common}\n\n\
         {lacking}Options for the network and the method may follow",
        dir_flag()
    ))
}

fn flag(name: &str, value: Option<impl std::fmt::Display>) -> String {
    value.map_or(String::new(), |value| format!(" --{name} {}", quoted(value)))
}
