//! Sets up a federated demo: each site has its own rows and runs at a different speed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::setup::{Plan, write};
use crate::error::CommandError;

/// Duration of a step at the fastest site.
const FASTEST: Duration = Duration::from_millis(5);
/// Ratio of the slowest site's step time to the fastest's.
const SPREAD: u32 = 8;

/// The step time of each site, fastest first.
pub(crate) fn step_times(sites: usize) -> impl Iterator<Item = Duration> {
    let last = sites.saturating_sub(1).max(1) as f64;
    // Each is slower than the one before by the same factor.
    (0..sites).map(move |site| FASTEST.mul_f64(f64::from(SPREAD).powf(site as f64 / last)))
}

/// One file per site: the given files, or a round-robin split of the built-in dataset.
pub(crate) fn parts(plan: &Plan, whole: &[PathBuf], dir: &Path) -> Result<Vec<PathBuf>, CommandError> {
    if !plan.session.data.is_empty() {
        return match plan.session.data.len() == plan.peers {
            true => Ok(plan.session.data.clone()),
            false => Err(CommandError::Usage(format!(
                "--data needs one file for each of the {} sites, but {} were given",
                plan.peers,
                plan.session.data.len()
            ))),
        };
    }
    let path = whole.first().ok_or_else(|| {
        CommandError::Usage(
            "there is no dataset to split among the sites; pass one file per site with --data".into(),
        )
    })?;
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|source| CommandError::File { path: path.clone(), source })?;
    // A line that contains letters is a header.
    let (header, rows): (Vec<&str>, Vec<&str>) =
        text.lines().partition(|line| line.chars().any(char::is_alphabetic));
    let part = |site: usize| {
        let rows = rows.iter().skip(site).step_by(plan.peers);
        let lines: Vec<&str> = header.iter().chain(rows).copied().collect();
        let path = dir.join(format!("silo-{site}.csv"));
        write(&path, (lines.join("\n") + "\n").as_bytes()).map(|()| path)
    };
    (0..plan.peers).map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_site_takes_eight_times_as_long_as_the_fastest() {
        let times: Vec<u128> = step_times(5).map(|time| time.as_micros()).collect();
        assert_eq!(times, [5_000, 8_408, 14_142, 23_784, 40_000]);
        assert_eq!(step_times(1).collect::<Vec<_>>(), [FASTEST]);
    }
}
