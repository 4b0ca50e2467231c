//! `eval` of a table's model: its metrics on other files, and the estimates of an exact fit.

use driftless_datasets::{Cohort, Encoded};
use driftless_output::Page;
use driftless_protocol::PeerKey;
use driftless_regression::{Fit, Subject, concordant_pairs};
use driftless_runtime::engine::quality_page::{Judged, page};
use driftless_runtime::engine::study_page::{add_cohort, add_fit};
use driftless_runtime::engine::uncertainty::Uncertainty;
use driftless_runtime::offline::{Offline, verify};
use serde_json::json;

use super::Options;
use crate::cli::commands::summarize::read_summaries;
use crate::error::CommandError;
use crate::inference::table::{ROWS, TrainedTable};
use crate::terminal::files;
use crate::terminal::output::Output;

/// Evaluates on the tables given with `--data`.
pub(super) fn on_files(model: &TrainedTable, options: &Options, output: Output) -> Result<(), CommandError> {
    if !options.columns.names.is_empty() {
        return Err(CommandError::Usage("--column applies only to language models".into()));
    }
    let mut predictor = model.predictor(options.threads, output)?;
    let rows =
        model.reader(&options.data, &options.table_files.settings(), true, output)?.read(&options.data)?;
    let (count, mut predicted) = (rows.labels.len(), Vec::new());
    if count == 0 {
        return Err(CommandError::Failed(
            "the files given with --data contain no rows to evaluate on".into(),
        ));
    }
    for first in (0..count).step_by(ROWS) {
        predicted.extend(predictor.predict(&rows.features(first..count.min(first + ROWS)))?);
    }
    let (height, digest) = (model.height, model.digest);
    let about = format!("{count} rows at height {height}, state {}", digest.short());
    let mut object = json!({ "event": "evaluated", "height": height, "digest": digest, "rows": count });
    let (lines, html) = if rows.times.is_empty() {
        let quality = predictor.quality(&predicted, &rows.labels);
        let uncertainty = Uncertainty::of(&predictor, &predicted, &rows.labels, &quality);
        (object["quality"], object["uncertainty"]) = (json!(quality), json!(uncertainty));
        let (schema, about) = (predictor.schema(), format!("Evaluated on {about}"));
        let judged = Judged {
            name: &model.name,
            about,
            schema,
            told: &predicted,
            labels: &rows.labels,
            quality: &quality,
        };
        (
            [quality.lines(), uncertainty.lines()].concat(),
            options.page.as_ref().map(|_| page(&judged, &uncertainty.lines())),
        )
    } else {
        let concordance = concordance(&rows, &predicted)?;
        object["concordance"] = concordance.into();
        let line = format!("concordance {concordance:.3}");
        (
            vec![line.clone()],
            Some(
                Page::new(&model.name).paragraph(format!("Evaluated on {about}")).preformatted(line).render(),
            ),
        )
    };
    if let Some((path, html)) = options.page.as_ref().zip(html) {
        files::write(path, html, &model.inputs().and(&options.data))?;
    }
    output.result(&object, || format!("{about}\n{}", lines.join("\n")));
    Ok(())
}

fn concordance(rows: &Encoded, risks: &[f32]) -> Result<f64, CommandError> {
    let subject =
        |at: usize| Subject { time: rows.times[at], has_event: rows.labels[at] == 1, risk: risks[at].into() };
    match concordant_pairs(&Vec::from_iter((0..risks.len()).map(subject))) {
        [_, 0.0] => Err(CommandError::Failed(
            "no row of these files has the event before another's time, so there is no concordance".into(),
        )),
        [concordant, all] => Ok(concordant / all),
    }
}

/// Prints the estimates of an exact fit, and writes the study's page.
pub(super) fn estimates(
    offline: &Offline,
    model: &TrainedTable,
    fit: &Fit,
    options: &Options,
    output: Output,
) -> Result<(), CommandError> {
    let (height, digest, sites) = (model.height, model.digest, site_names(offline));
    let own = offline.folder.data_folder().and_then(|data| data.identity().ok()?).map(|signer| signer.key());
    if !offline.folder.has_no_data() && sites.iter().all(|(key, _)| Some(*key) != own) {
        output.note("note: this folder's site has not taken part in the fit");
    }
    let (keys, names): (Vec<PeerKey>, Vec<String>) = sites.into_iter().unzip();
    if let Some(path) = &options.page {
        let cohort = (!options.summaries.is_empty()).then(|| {
            Cohort::new(&model.schema, &read_summaries(&options.summaries)?).map_err(CommandError::Failed)
        });
        let (cohort, mut page) = (cohort.transpose()?, Page::new(&model.name));
        page.paragraph(format!(
            "State {} at height {height} of session {}.",
            digest.short(),
            offline.charter.session.short()
        ));
        cohort.iter().for_each(|cohort| add_cohort(&mut page, cohort, true));
        add_fit(&mut page, fit, &model.schema, &names);
        cohort.iter().for_each(|cohort| add_cohort(&mut page, cohort, false));
        files::write(path, page.render(), &model.inputs().and(&options.summaries))?;
        output.note(&format!("wrote {}", path.display()));
    }
    output.result(
        &json!({ "event": "evaluated", "height": height, "digest": digest, "fit": fit, "sites": keys }),
        || {
            let mut rows = fit.table().into_iter();
            let head = rows.next().unwrap_or_default();
            format!(
                "{}\n{}\n{}",
                fit.title(&model.schema),
                driftless_output::table(1, head, rows),
                fit.notes().join("\n")
            )
        },
    );
    Ok(())
}

/// The sites of an exact fit in the order of their keys, each with its chosen name or else its short key.
fn site_names(offline: &Offline) -> Vec<(PeerKey, String)> {
    // The state was loaded from the same chain, so that can be read.
    let credit = verify::credit(&offline.folder, &offline.charter).unwrap_or_default();
    let name = |key: PeerKey| {
        credit.totals.get(&key).and_then(|total| total.name()).map_or_else(|| key.short(), String::from)
    };
    offline.state.control.site_keys().map(|key| (key, name(key))).collect()
}
