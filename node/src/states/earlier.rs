//! Finds the earlier state of a session that the user has asked for.

use std::collections::BTreeSet;

use driftless_protocol::agreed::block::Height;
use driftless_protocol::session::event::Snapshot;

use super::best::best_height;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::offline::{self, Offline};
use driftless_runtime::privacy::Ledger;
use driftless_runtime::store::{SessionFolder, read_committees, read_snapshot, snapshot_heights, states};

#[derive(Debug, Clone, Copy)]
pub(crate) enum Earlier {
    Best,
    Latest,
    Height(Height),
}

impl std::str::FromStr for Earlier {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Earlier, Self::Err> {
        match text.trim() {
            "best" => Ok(Earlier::Best),
            height => height.parse().map(Earlier::Height).map_err(|_| "expected `best` or a height"),
        }
    }
}

/// Replaces the latest state by the chosen one. By default, a table that has stopped by validation gives its best.
pub(crate) fn state_at(
    offline: Offline,
    choice: Option<Earlier>,
    output: Output,
) -> Result<Offline, CommandError> {
    let agreed = offline.state.control.best_height().filter(|_| !offline.state.control.has_privacy_budgets());
    match (choice, agreed) {
        (None | Some(Earlier::Best), Some(height)) => {
            output.note(&format!("note: the result is height {height}, the best by all sites' validation; --latest gives the latest state"));
            earlier(offline, Earlier::Height(height), false, output)
        }
        (Some(choice), _) => earlier(offline, choice, false, output),
        (None, None) => Ok(offline),
    }
}

/// Like [`state_at`], for a command whose output passes for the session's result.
pub(crate) fn result_at(
    offline: Offline,
    choice: Option<Earlier>,
    output: Output,
) -> Result<Offline, CommandError> {
    if offline.may_be_behind() && !matches!(choice, Some(Earlier::Height(_))) {
        let height = offline.state.control.height;
        return Err(CommandError::Failed(format!(
            "this folder has not seen the end of the session, so its model may not be the result. To catch up, run `driftless run` \
             while another member runs `driftless serve`. For the unfinished model, give --height {height}"
        )));
    }
    state_at(offline, choice, output)
}

fn earlier(
    offline: Offline,
    choice: Earlier,
    is_rollback: bool,
    output: Output,
) -> Result<Offline, CommandError> {
    let latest = offline.state.control.height;
    if matches!(choice, Earlier::Best) && !matches!(Ledger::open(&offline.folder), Ok(None)) {
        let reason = "the best state would be chosen with this site's own data, and its privacy budget does not cover that choice";
        return Err(unavailable(&offline.folder, reason, latest));
    }
    let height = match choice {
        Earlier::Latest => return Ok(offline),
        Earlier::Best => best_height(&offline, is_rollback, output)
            .map_err(|reason| unavailable(&offline.folder, &reason, latest))?,
        Earlier::Height(height) => height,
    };
    if height == latest {
        return Ok(Offline { missing: 0, ..offline });
    }
    let Offline { folder, charter, state, .. } = offline;
    drop(state);
    let start = match stored_heights(&folder).range(..=height).next_back() {
        Some(&at) if snapshot_heights(&folder)?.contains(&at) => Some(read_snapshot(&folder, &charter, at)?),
        Some(&at) => states::read(&folder, &charter, at)?,
        None => None,
    };
    if let Some(Snapshot { block: Some(block), .. }) = &start
        && !read_committees(&folder, &charter)?.certifies(&charter, block)
    {
        return Err(offline::OfflineError::NotCertified(block.block.height).into());
    }
    let (state, _) = offline::replay(&folder, &charter, start, height)?;
    if state.control.height != height {
        return Err(unavailable(
            &folder,
            &format!("the state of height {height} is not in this folder"),
            latest,
        ));
    }
    Ok(Offline { folder, charter, state, missing: 0 })
}

/// The state that a rollback returns to. It fails if the best one is asked for, and that is the latest.
pub(crate) fn rollback_target(
    offline: Offline,
    choice: Earlier,
    output: Output,
) -> Result<Offline, CommandError> {
    let latest = offline.state.control.height;
    let target = earlier(offline, choice, true, output)?;
    if matches!(choice, Earlier::Best) && target.state.control.height == latest {
        let what = "nothing was changed: the latest state is the best one. Give a height to go back anyway";
        return Err(unavailable(&target.folder, what, latest));
    }
    Ok(target)
}

fn stored_heights(folder: &SessionFolder) -> BTreeSet<Height> {
    let kept = states::older(folder)
        .into_iter()
        .chain(states::validated(folder))
        .chain(states::best(folder).map(|best| best.height));
    kept.chain(snapshot_heights(folder).unwrap_or_default()).collect()
}

fn unavailable(folder: &SessionFolder, what: &str, latest: Height) -> CommandError {
    let earlier: String =
        stored_heights(folder).range(..latest).map(|height| format!("{height}, ")).collect();
    CommandError::Failed(format!("{what}. The states here have the heights {earlier}{latest}"))
}
