//! What a site's epsilon is about, and what has left the site beside it.

use driftless_protocol::agreed::manifest::Manifest;

use driftless_runtime::privacy::summaries::{self, Written};
use driftless_runtime::privacy::{Ledger, PrivacyError};
use driftless_runtime::store::{Folder, SessionFolder};

pub(super) struct Coverage {
    /// What one record is, at a site with a budget and a table.
    pub record: Option<String>,
    pub summaries: Vec<Written>,
    /// The data folder's summaries that seem to be of other tables.
    pub other_summaries: Vec<Written>,
    pub not_covered: Vec<String>,
}

impl Coverage {
    pub(super) fn of(
        home: &Folder,
        folder: &SessionFolder,
        manifest: &Manifest,
        is_creator: bool,
        ledger: Option<&Ledger>,
    ) -> Result<Coverage, PrivacyError> {
        let summaries = summaries::of(folder, manifest)?;
        let mut other_summaries = summaries::read(home)?;
        other_summaries.retain(|summary| !summaries.contains(summary));
        let Some(ledger) = ledger else {
            return Ok(Coverage { record: None, summaries, other_summaries, not_covered: Vec::new() });
        };
        let (schema, budget) = (manifest.data.schema(), ledger.budget());
        let record = schema.map(|schema| match schema.group_column() {
            Some(group) => format!("all rows with the same {}", group.name),
            None => "one row".into(),
        });
        let describes = (is_creator && budget.schema_cost > 0.0) || !summaries.is_empty();
        let noisy_cost: f64 = summaries.iter().filter_map(|summary| summary.cost).map(|cost| cost.rho).sum();
        let items = [
            (!manifest.data.is_private(), "the dataset itself, which every peer receives"),
            (true, "this site's numbers of rows and of groups, its step counts, timing and addresses"),
            (is_creator, "the session's settings, some of which follow from that number of rows"),
            (
                describes,
                "the columns' names and types, which of them are left out, and the names of the classes",
            ),
            (
                is_creator && schema.is_some() && budget.schema_cost == 0.0,
                "whatever the schema or manifest file has from this site's rows, unless it came from a summary with noise",
            ),
            (summaries.iter().any(|summary| summary.cost.is_none()), "the summaries without noise"),
            (noisy_cost > budget.summaries.rho, "the summaries that were written after this session began"),
            (
                !manifest.origin.is_seed(),
                "the starting model, as far as it was trained on this site's rows outside of this budget",
            ),
            (
                true,
                "other sessions on the same rows, whose epsilons add to this one, and a model chosen with --best",
            ),
        ];
        let not_covered =
            items.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.into()).collect();
        Ok(Coverage { record, summaries, other_summaries, not_covered })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> =
            self.record.iter().map(|record| format!("One record is {record}.")).collect();
        lines.extend(self.summaries.iter().map(|summary| {
            let noise = if summary.cost.is_some() { "with" } else { "without" };
            format!("A summary of the table, {noise} noise, was written to {}.", summary.file)
        }));
        lines.extend(self.other_summaries.iter().map(|summary| {
            format!(
                "A summary of a table with other columns was written to {}, and is not charged here.",
                summary.file
            )
        }));
        lines.extend((!self.not_covered.is_empty()).then(|| "The epsilon does not cover:".into()));
        lines.extend(self.not_covered.iter().map(|text| format!("  {text}")));
        lines
    }
}
