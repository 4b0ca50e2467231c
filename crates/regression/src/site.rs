//! One site's part in a fit: its update for each round.

use driftless_datasets::{Encoded, MIN_RECORDS};
use driftless_protocol::PeerKey;
use driftless_protocol::method::Newton;

use crate::cox::{self, Subject};
use crate::design::{Design, Family};
use crate::likelihood::Likelihood;
use crate::selection::Selection;
use crate::{calibration, curves};

/// A site needs this many records for each term of an equation, as in DataSHIELD. With about as many terms as rows, sums can be solved
/// for the rows.
const RECORDS_PER_TERM: usize = 3;
/// A log-likelihood that is too low for a sum's digits is sent as this one, which still makes the step shorter.
const LOWEST_LOG_LIKELIHOOD: f64 = -1e14;

/// The rows of one site.
#[derive(Debug)]
pub struct Site {
    design: Design,
    table: Encoded,
    complete: Selection,
    /// The rows that the sums cover, once the votes are known.
    selected: Option<Selection>,
    /// The latest sums, after the coefficients that they were taken at.
    latest: Option<(Vec<f64>, Likelihood)>,
    /// The fewest rows that the site lets a sum cover.
    pub least_rows: u64,
    /// Whether the last update has the site's calibration.
    pub shares_calibration: bool,
}

impl Site {
    /// Takes a table in which missing values are NaN.
    ///
    /// # Errors
    /// Fails if this site may send no sums, and says why.
    pub fn new(design: Design, table: Encoded) -> Result<Site, String> {
        if let Some((time, _)) =
            design.schema.time_column().filter(|_| table.times.iter().any(|time| *time < 0.0))
        {
            return Err(format!("the follow-up time {} has a negative value", time.name));
        }
        let complete = Selection::complete(&design, &table);
        let mut site = Site {
            design,
            table,
            complete,
            selected: None,
            latest: None,
            least_rows: 0,
            shares_calibration: true,
        };
        site.check_size(&site.complete)?;
        if !site.design.is_masked {
            site.selected = Some(site.select(&[])?);
        }
        Ok(site)
    }

    /// The complete rows, each as its index and its record.
    pub fn rows(&self) -> impl Iterator<Item = [u64; 2]> {
        self.complete.rows.iter().map(|row| [row.index as u64, row.record.into()])
    }

    /// The number of records with a complete row.
    #[must_use]
    pub fn records(&self) -> u64 {
        self.complete.records() as u64
    }

    /// What to tell the site's user about the rows that the ten-record rule leaves out, if they are known yet.
    #[must_use]
    pub fn note(&self) -> Option<String> {
        let selected = self.selected.as_ref().filter(|selected| selected.causes.contains(&true))?;
        let names = (0..)
            .zip(&selected.causes)
            .filter(|(_, is_cause)| **is_cause)
            .map(|(at, _)| self.design.name(at).as_str());
        Some(format!(
            "note: the fit leaves out {} of this site's rows, because fewer than {MIN_RECORDS} records have their value of {}. --map \
             joins a rare category with another",
            self.complete.rows.len() - selected.rows.len(),
            Vec::from_iter(names).join(" or ")
        ))
    }

    fn check_size(&self, selection: &Selection) -> Result<(), String> {
        let (records, terms) = (selection.records(), self.design.width);
        let needed = MIN_RECORDS.max(RECORDS_PER_TERM * terms);
        if records < needed {
            return Err(format!(
                "this site has {records} records without a missing or rare value, and the sums of a model with {terms} terms could reveal \
                 them. It needs {needed}, or a session with fewer columns"
            ));
        }
        match selection.rows.len() as u64 {
            rows if rows < self.least_rows => Err(format!(
                "this site's sums would cover {rows} rows, fewer than --require-rows {}",
                self.least_rows
            )),
            _ => Ok(()),
        }
    }

    fn select(&self, votes: &[f32]) -> Result<Selection, String> {
        let (selected, _) = self.complete.without_small_cells(&self.design, &self.table, votes);
        // Leaving out one site's rows by their outcome would bias the estimates.
        if !self.design.is_masked && selected.causes.last() == Some(&true) {
            return Err(format!(
                "fewer than {MIN_RECORDS} of this site's records have some value of {}, and its sums would reveal them. It can take \
                 part if three sites or more mask their sums",
                self.design.schema.label.name
            ));
        }
        self.check_size(&selected).map(|()| selected)
    }

    /// The mean negative log-likelihood in the latest round.
    #[must_use]
    pub fn loss(&self) -> f64 {
        self.latest.as_ref().map_or(0.0, |(_, sums)| -sums.log / sums.fitted.len() as f64)
    }

    /// The update of the site with this `key`, for the round whose first array is `outer`.
    ///
    /// # Errors
    /// Fails if the site may send nothing, and says why.
    pub fn update(&mut self, key: &PeerKey, outer: &[f32]) -> Result<Vec<f32>, String> {
        let (layout, mut update) = (self.design.shape().layout(), vec![0.0; outer.len()]);
        self.check_size(self.selected.as_ref().unwrap_or(&self.complete))?;
        if outer[layout.rounds] == 0.0 {
            update[layout.votes]
                .iter_mut()
                .zip(self.votes())
                .for_each(|(value, vote)| *value = f32::from(vote));
            return Ok(update);
        }
        let place = outer[layout.keys].chunks(2).position(|known| known == Newton::key_values(key));
        let place = place.ok_or("the fit has begun without this site")?;
        let (votes, is_last) = (&outer[layout.votes], outer[layout.rounds] as u32 + 1 == Newton::ROUNDS);
        let selected = self.selected.take().map_or_else(|| self.select(votes), Ok)?;
        let coefficients: Vec<f64> =
            outer[layout.coefficients].iter().map(|value| f64::from(*value)).collect();
        let known =
            self.latest.take().filter(|(known, _)| *known == coefficients && !is_last).map(|(_, sums)| sums);
        let mut likelihood = known.unwrap_or_else(|| {
            let of = if self.design.family == Family::Cox { cox::likelihood } else { Likelihood::of };
            of(&self.design, &self.table, &selected.rows, &coefficients, is_last && self.design.is_grouped())
        });
        let mut sums =
            [&[likelihood.log.max(LOWEST_LOG_LIKELIHOOD)], &likelihood.score[..], &likelihood.information]
                .concat();
        if is_last {
            self.add_last_sums(&selected, &mut likelihood, (votes, place), &mut sums);
        }
        (self.selected, self.latest) = (Some(selected), Some((coefficients, likelihood)));
        let digits: Option<Vec<_>> = sums.into_iter().map(Newton::digits).collect();
        let digits = digits
            .ok_or("a value of this site is millions of scales from its column's centre; check the units")?
            .concat();
        update[layout.sums][..digits.len()].copy_from_slice(&digits);
        Ok(update)
    }

    /// The cells and the windows of time in which this site has ten records, whatever the others vote.
    fn votes(&self) -> Vec<bool> {
        let (safe, mut votes) = self.complete.without_small_cells(&self.design, &self.table, &[]);
        votes.iter_mut().for_each(|vote| *vote &= self.design.is_masked);
        votes.extend(curves::votes(&self.design, &self.table, &safe.rows));
        votes
    }

    /// Appends the sums that only the final coefficients need.
    fn add_last_sums(
        &self,
        selected: &Selection,
        likelihood: &mut Likelihood,
        (votes, place): (&[f32], usize),
        sums: &mut Vec<f64>,
    ) {
        let (design, at) = (&self.design, self.design.sums());
        sums.resize(at.calibration.end, 0.0);
        (sums[at.rows], sums[at.records]) = (selected.rows.len() as f64, selected.records() as f64);
        for (places, causes) in [(at.missing, &self.complete.causes), (at.rare, &selected.causes)] {
            places.zip(causes).for_each(|(place, is_cause)| sums[place] = f64::from(*is_cause));
        }
        sums[at.products].copy_from_slice(likelihood.products.as_deref().unwrap_or_default());
        if design.family == Family::Cox {
            let subjects = selected.rows.iter().zip(&likelihood.fitted).map(|(row, fitted)| Subject {
                time: self.table.times[row.index],
                has_event: fitted.observed > 0.0,
                risk: fitted.risk,
            });
            sums[at.pairs].copy_from_slice(&cox::concordant_pairs(&Vec::from_iter(subjects)));
            curves::write_sums(design, &self.table, &selected.rows, votes, &mut sums[at.curves]);
        }
        if self.shares_calibration {
            let own = &mut sums[at.calibration][place * calibration::SUMS..][..calibration::SUMS];
            calibration::write_sums(
                &mut likelihood.fitted,
                design.family != Family::Linear,
                self.least_rows,
                own,
            );
        }
    }
}
