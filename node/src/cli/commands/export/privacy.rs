//! A model card's section on differential privacy.

use super::sites::Sites;
use crate::terminal::report::noise_parts;
use driftless_runtime::offline::Offline;
use driftless_runtime::privacy::{DEFAULT_DELTA, Ledger, Unit};

/// The budgets that the sites have declared, and what this site has spent. It is empty if there are none.
pub(super) fn section(offline: &Offline, sites: &Sites) -> String {
    let ledger = Ledger::open(&offline.folder);
    let has_budget = !matches!(ledger, Ok(None));
    let declared: Vec<String> =
        sites.budgets().map(noise_parts).map(|(unit, epsilon)| format!("{epsilon} per {unit}")).collect();
    let who = match declared.len() {
        0 if !has_budget => return String::new(),
        0 => "the exporting site".into(),
        noisy => {
            format!("{noisy} of {} sites (declared epsilon at most {})", sites.count(), declared.join(", "))
        }
    };
    let mut text = format!(
        "\n## Differential privacy\n\nThe model was trained with noise by {who}. That weakens its predictions and can shift them, so \
         check them on your own data. A site that added no noise has no such protection.\n"
    );
    if let Ok(Some(ledger)) = ledger {
        let has_groups =
            offline.charter.manifest.data.schema().is_some_and(|schema| schema.group_column().is_some());
        let unit = match ledger.budget().unit {
            Unit::Site => "its whole dataset",
            Unit::Record if has_groups => "each group of rows",
            Unit::Record => "each row",
        };
        // Rounding must not understate it.
        let (epsilon, delta) = ((100.0 * ledger.epsilon()).ceil() / 100.0, ledger.budget().terms.delta);
        text += &format!(
            "\nThe exporting site has spent **epsilon {epsilon} with delta {delta:e}** for {unit}.\n"
        );
    }
    text += &format!(
        "\nEach site chooses its own delta, by default {DEFAULT_DELTA:e}, and does not tell the others. `driftless audit` at a site \
         shows it, and lists what the epsilon does not cover, such as the number of rows.\n"
    );
    if offline.state.control.changes().iter().any(|(_, change)| change.rollback().is_some()) {
        text += "\n**Warning:** the session was rolled back. If a site's losses guided that, its epsilon does not cover the choice.\n";
    }
    text
}
