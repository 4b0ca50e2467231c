//! A session that fits a linear or Cox model to a private table exactly.

use driftless_datasets::name_key;
use driftless_presets::settings::{self, Start};
use driftless_protocol::agreed::manifest::{Gaps, Kind, Rows, Schema, SiteSettings, Target, Weight};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, MethodName, Newton, masking};
use driftless_protocol::model::RegressionShape;
use driftless_regression::Design;
use driftless_runtime::engine::table::TableReader;

use super::schema::TableOptions;
use super::table::draft_with;
use crate::creation::config::{Overrides, SessionConfig};
use crate::creation::draft::Draft;
use crate::creation::request::{Creator, Request};
use crate::creation::tables;
use crate::error::CommandError;

/// The exact model of a table with this schema, or else the reason why the `request` cannot have one.
pub(super) fn design(request: &Request, options: &TableOptions, schema: &Schema) -> Result<Design, String> {
    let Overrides {
        method,
        period,
        codec,
        outer_learning_rate,
        outer_momentum,
        learning_rate,
        batch,
        budget_tokens,
        gamma,
        members: _,
        proximal,
        combine,
    } = request.overrides;
    let obstacles = [
        (!request.sites.are_private, "the table is not --private"),
        (request.privacy.is_some(), "the session has a privacy budget"),
        (request.is_open, "the session is open"),
        (options.missing == Some(Gaps::Filled), "missing values are filled"),
        (request.sites.have_equal_weights, "the sites have equal weights"),
        (schema.balanced, "the classes are balanced"),
        (budget_tokens.is_some() || request.epochs.is_some(), "a length of training is given"),
        (
            method.is_some()
                || period.or(batch).is_some()
                || learning_rate.or(gamma).or(proximal).or(outer_learning_rate).or(outer_momentum).is_some()
                || !matches!(codec, None | Some(Codec::F32 | Codec::Masked))
                || combine.unwrap_or_default() != Combine::Mean
                || request.pacing.is_some(),
            "a setting of gradient descent is given",
        ),
    ];
    if let Some((_, reason)) = obstacles.into_iter().find(|(applies, _)| *applies) {
        return Err(reason.into());
    }
    // A site that comes after the start cannot take part, so all that have sent a summary are awaited.
    let fewest = if codec == Some(Codec::Masked) { masking::FEWEST as u16 } else { 1 };
    let sites = request.sites.minimum.max(options.sites()).unwrap_or(2).max(fewest);
    let is_masked = codec
        .map_or(usize::from(sites) >= masking::FEWEST && !request.sites.declines_masks, |codec| {
            codec == Codec::Masked
        });
    let design = Design::new(schema, sites, is_masked);
    match design.coefficients() {
        _ if sites > RegressionShape::MAX_SITES => {
            Err(format!("it has more than {} sites", RegressionShape::MAX_SITES))
        }
        all if all > RegressionShape::MAX_COEFFICIENTS as usize => Err(format!(
            "the model has {all} coefficients, and an exact fit can have {}",
            RegressionShape::MAX_COEFFICIENTS
        )),
        _ => Ok(design),
    }
}

/// The draft of a session with this `design`. The `reader` has its schema.
pub(super) fn draft(
    design: Design,
    reader: TableReader,
    request: &Request,
    creator: Creator<'_>,
) -> Result<Draft, CommandError> {
    let (shape, preset) = (design.shape(), tables::exact_preset(design.shape(), design.is_masked()));
    let reader = reader.for_exact_fit(Some(design));
    let (rows, lines) = reader.check(&request.data)?;
    lines.iter().for_each(|line| creator.output.note(line));
    creator.output.note(&format!(
        "note: the fit starts when {} sites are here, and takes no further ones. To wait for more, give --min-sites",
        shape.sites
    ));
    let mut requested = request.requested();
    requested.overrides.codec = preset.method.codec();
    (requested.start, requested.overrides.method) =
        (Start::Scratch(preset.clone().into()), Some(MethodName::FedAvg));
    let config = SessionConfig {
        stop_at: Some(Newton::ROUNDS.into()),
        ..request.config(preset, creator.signer.key())?
    };
    let sites = Rows::Sites(SiteSettings { weight: Weight::Equal, start_with: shape.sites });
    let dataset_memory = reader.memory(rows);
    let mut draft = draft_with(config, reader.schema, sites, reader.seed)?;
    draft.manifest = settings::decide(draft.manifest, &requested).manifest;
    (draft.dataset_memory, draft.has_default_end) = (dataset_memory, true);
    Ok(draft)
}

/// Gives each numeric column one input, and makes each of the `references` the first value of its column.
pub(super) fn prepare(schema: &mut Schema, references: &[(String, String)]) -> Result<(), CommandError> {
    for column in &mut schema.columns {
        if let Some(scale) = column.holds.scale() {
            column.holds = if column.holds.is_date() { Kind::Date(scale) } else { Kind::Number(scale) };
        }
    }
    let has_time = schema.time_column().is_some();
    for (name, value) in references {
        let inputs = schema.columns.iter_mut().filter_map(|column| match &mut column.holds {
            Kind::Category(values) => Some((&column.name, values)),
            _ => None,
        });
        let label = match &mut schema.label.holds {
            Target::Classes(values) if !has_time => Some((&schema.label.name, values)),
            _ => None,
        };
        let Some((_, values)) = inputs.chain(label).find(|(own, _)| name_key(own) == name_key(name)) else {
            return Err(CommandError::Usage(format!(
                "--reference: the model has no column of categories called {name}"
            )));
        };
        let Some(at) = values.iter().position(|own| name_key(own) == name_key(value)) else {
            return Err(CommandError::Usage(format!(
                "--reference: {name} has no value {value}; it has {}",
                values.join(", ")
            )));
        };
        values[..=at].rotate_right(1);
    }
    Ok(())
}
