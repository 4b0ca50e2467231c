//! Finds the column that says which rows belong to one subject, such as a patient, if the user has named none.

use super::codes::{self, Codes};
use super::{Roles, SchemaOptions, names};
use crate::error::TableError;
use crate::sheet::Sheet;
use crate::survey::Column;

/// A column with fewer values than this names kinds of subjects, and not the subjects.
const MIN_SUBJECTS: usize = 5;

/// The group column. It fails if only the user can tell which column that is.
pub(super) fn find(
    sheet: &Sheet,
    (columns, rows): (&[Column], u64),
    roles: &Roles,
    options: &SchemaOptions,
) -> Result<Option<usize>, TableError> {
    let all = sheet.names();
    let is_input = |at: &usize| {
        [roles.label, roles.time].contains(&Some(*at))
            || roles.categorical.contains(at)
            || roles.numeric.contains(at)
    };
    let free = (0..all.len()).filter(|at| !is_input(at));
    let (mut named, mut are_subjects): (Vec<usize>, _) =
        (free.clone().filter(|at| names::is_subject(&all[*at])).collect(), true);
    if named.is_empty() {
        let identifies = |at: &usize| {
            let name = &all[*at];
            names::is_personal(name)
                || names::is_identifier(name) && !names::is_code(name) && !names::is_place(name)
        };
        (named, are_subjects) =
            (free.filter(|at| identifies(at) && !roles.ignored.contains(at)).collect(), false);
    }
    let records = codes::records(None, rows);
    let counted: Vec<Codes> = named.iter().map(|at| codes::count(&columns[*at], false, &records)).collect();
    let is_candidate = |(at, codes): &(usize, Codes)| match are_subjects {
        _ if options.keeps_all_numbers() && codes.are_numbers() && !roles.ignored.contains(at) => false,
        true => codes.distinct() >= MIN_SUBJECTS && codes.has_duplicates(),
        false => codes.distinct() > super::columns::KINDS && codes.repeat(),
    };
    let candidates: Vec<(usize, Codes)> = named.into_iter().zip(counted).filter(is_candidate).collect();
    let Some((first, codes)) = candidates.first() else { return Ok(None) };
    let agree =
        candidates.iter().all(|(_, other)| (other.distinct(), other.rows) == (codes.distinct(), codes.rows));
    if are_subjects && agree && codes.distinct() > super::columns::KINDS {
        return Ok(Some(*first));
    }
    let found = candidates
        .iter()
        .map(|(at, codes)| format!("{} has {} values in {} rows", all[*at], codes.distinct(), codes.rows));
    let reason = format!(
        "{}. If rows with the same value belong to one subject, such as a patient, name that column with --group. If each row is \
         another subject, give --group none",
        found.collect::<Vec<_>>().join(", and ")
    );
    Err(TableError::file(sheet.path(), reason))
}
