//! Completes the rows of REDCap's repeating forms. An export has one row with a record's other forms, such as its baseline, and then
//! one for each instance of a repeating form, in which those are empty.

use crate::cell::{Cell, Kept};
use crate::matching::find;
use crate::reading::Dialect;
use crate::sheet::Sheet;

pub(crate) struct RepeatingForms {
    /// The column that numbers the instances.
    instance: usize,
    /// The latest row that is no instance.
    base: Vec<Kept>,
}

impl RepeatingForms {
    pub(crate) fn of(sheet: &Sheet) -> Option<RepeatingForms> {
        let instance = find(sheet, "redcap_repeat_instance").filter(|_| sheet.dialect == Dialect::Strict)?;
        Some(RepeatingForms { instance, base: Vec::new() })
    }

    /// The next row, with its record's values in the cells that an instance leaves empty. The first column names the record.
    pub(crate) fn complete<'a>(&'a mut self, cells: &[Cell<'a>]) -> Vec<Cell<'a>> {
        if cells.get(self.instance) == Some(&Cell::Empty) {
            self.base = cells.iter().map(Kept::new).collect();
        }
        if self.base.first().map(Kept::cell) != cells.first().copied() {
            return cells.to_vec();
        }
        cells
            .iter()
            .zip(&self.base)
            .map(|(own, base)| if *own == Cell::Empty { base.cell() } else { *own })
            .collect()
    }
}
