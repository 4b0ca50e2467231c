//! Workbooks: xlsx, xls, xlsb and ods.

mod archive;
mod xls;

use std::fs::File;
use std::io::{Cursor, Read};
use std::path::Path;

use calamine::{Data, DataRef, Ods, Reader, SheetVisible, Sheets, Xls, XlsError, XlsOptions, Xlsb, Xlsx};

use crate::cell::Cell;
use crate::content::MAX_VALUES;
use crate::date;
use crate::error::{TableError, some};
use crate::limits::{MAX_ROW_CELLS, max_expanded};
use crate::reading::{Dialect, Reading};
use crate::sheet::{Each, Stop};
use crate::spelling::key;

/// The most bytes of a workbook: as a file, unpacked, and in memory.
const MAX_BYTES: u64 = 1 << 30;
const TOO_LARGE: &str = "this workbook is too large to read; delete stray cells, or save the table as CSV";

/// A cell's row and column, and its value.
type Filled = ((u32, u32), Data);
type Book<'b> = Sheets<Cursor<&'b [u8]>>;

/// A sheet of a workbook. Only filled cells are stored, so a stray cell far from the table costs nothing.
pub(crate) struct Workbook {
    /// In reading order.
    cells: Vec<Filled>,
    first_column: u32,
    width: usize,
    dialect: Dialect,
    /// Says which sheet this is, if there was a choice.
    pub note: Option<String>,
}

impl std::fmt::Debug for Workbook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Workbook({} cells)", self.cells.len())
    }
}

impl Workbook {
    pub(crate) fn open(path: &Path, reading: &Reading) -> Result<Workbook, TableError> {
        let failed = |error| TableError::io(path, error);
        let file = File::open(path).map_err(failed)?;
        let length = file.metadata().map_err(failed)?.len();
        if length > MAX_BYTES {
            return Err(TableError::file(path, TOO_LARGE));
        }
        let mut bytes = Vec::new();
        (&file).read_to_end(&mut bytes).map_err(failed)?;
        Workbook::read(&bytes, max_expanded(length).min(MAX_BYTES), reading)
            .map_err(|reason| TableError::file(path, reason))
    }

    fn read(bytes: &[u8], limit: u64, reading: &Reading) -> Result<Workbook, String> {
        let mut book = open_book(bytes, limit)?;
        let sheets = book.sheets_metadata().to_vec();
        let mut load = |name: &str| Workbook::sheet(&mut book, name, limit, reading.dialect);
        let names: Vec<String> = sheets.iter().map(|sheet| sheet.name.clone()).collect();
        if let Some(wanted) = &reading.sheet {
            let found = names
                .iter()
                .find(|name| *name == wanted)
                .or(names.iter().find(|name| key(name) == key(wanted)));
            return load(
                found.ok_or_else(|| format!("it has no sheet {wanted:?}; it has {}", some(&names)))?,
            );
        }
        if reading.dialect == Dialect::Rules5 {
            let first = names
                .iter()
                .map(|name| load(name))
                .find(|sheet| !matches!(sheet, Ok(sheet) if sheet.most_rows() <= 1));
            return first.unwrap_or(Err("no sheet of this workbook has rows".into()));
        }
        // The table is the first sheet that is not much smaller than the largest, as notes and summaries are. A sheet
        // with one column comes last.
        let (mut sizes, mut first) = (Vec::new(), None);
        for sheet in sheets.iter().filter(|sheet| sheet.visible == SheetVisible::Visible) {
            let loaded = load(&sheet.name)?;
            if loaded.most_rows() > 1 {
                sizes.push((&sheet.name, if loaded.width > 1 { loaded.cells.len() } else { 0 }));
                first.get_or_insert(loaded);
            }
        }
        let largest = sizes.iter().map(|(_, cells)| *cells).max().unwrap_or(0);
        let (Some(at), Some(first)) = (sizes.iter().position(|(_, cells)| 4 * cells >= largest), first)
        else {
            return Err(format!(
                "no visible sheet holds a table; choose one of {} with --sheet",
                some(&names)
            ));
        };
        let name = sizes[at].0;
        let note = (names.len() > 1)
            .then(|| format!("reading sheet {name} of {}; --sheet chooses another", some(&names)));
        Ok(Workbook { note, ..if at == 0 { first } else { load(name)? } })
    }

    fn sheet(book: &mut Book<'_>, name: &str, limit: u64, dialect: Dialect) -> Result<Workbook, String> {
        let mut cells = filled_cells(book, name, limit)?;
        cells.sort_unstable_by_key(|(position, _)| *position);
        if dialect != Dialect::Rules5 && !cells.is_empty() {
            fill_merged(book, name, &mut cells, limit)?;
        }
        let columns = || cells.iter().map(|((_, column), _)| *column);
        let (first_column, last_column) = (columns().min().unwrap_or(0), columns().max().unwrap_or(0));
        let width = (last_column - first_column) as usize + 1;
        let sheet = Workbook { cells, first_column, width, dialect, note: None };
        match width > MAX_ROW_CELLS || sheet.most_rows() * width as u64 > MAX_VALUES {
            true => Err(TOO_LARGE.into()),
            false => Ok(sheet),
        }
    }

    fn rows(&self) -> impl Iterator<Item = &[Filled]> {
        self.cells.chunk_by(|((row, _), _), ((next, _), _)| row == next)
    }

    pub(crate) fn most_rows(&self) -> u64 {
        self.rows().count() as u64
    }

    pub(crate) fn each(&self, with: &mut Each<'_>) -> Result<(), Stop> {
        let mut row = vec![Cell::Empty; self.width];
        for filled in self.rows() {
            row.fill(Cell::Empty);
            for ((_, column), data) in filled {
                row[(column - self.first_column) as usize] = cell(data, self.dialect);
            }
            let ((index, _), _) = filled[0];
            with(u64::from(index) + 1, &row)?;
        }
        Ok(())
    }
}

fn open_book(bytes: &[u8], limit: u64) -> Result<Book<'_>, &'static str> {
    if !xls::fits(bytes, limit) {
        return Err(TOO_LARGE);
    }
    let mut options = XlsOptions::default();
    options.max_cells = limit as usize / size_of::<Data>();
    match Xls::new_with_options(Cursor::new(bytes), options) {
        Ok(book) => return Ok(Sheets::Xls(book)),
        Err(XlsError::CellLimitExceeded { .. }) => return Err(TOO_LARGE),
        Err(_) if !archive::fits(bytes, limit) => return Err(TOO_LARGE),
        Err(_) => {}
    }
    (Xlsx::new(Cursor::new(bytes)).map(Sheets::Xlsx).ok())
        .or_else(|| Xlsb::new(Cursor::new(bytes)).map(Sheets::Xlsb).ok())
        .or_else(|| Ods::new(Cursor::new(bytes)).map(Sheets::Ods).ok())
        .ok_or("this is an archive or a document, not a workbook: save the table as CSV or xlsx")
}

/// The filled cells of a sheet, if they take at most `limit` bytes of memory.
fn filled_cells(book: &mut Book<'_>, name: &str, limit: u64) -> Result<Vec<Filled>, String> {
    fn text(error: impl std::fmt::Display) -> String {
        error.to_string()
    }
    let (mut cells, mut bytes) = (Vec::new(), 0);
    let mut add = |position, data: Data| -> Result<(), String> {
        if data == Data::Empty {
            return Ok(());
        }
        bytes += size_in_memory(&data);
        if bytes > limit || cells.try_reserve(1).is_err() {
            return Err(TOO_LARGE.into());
        }
        cells.push((position, data));
        Ok(())
    };
    let owned = |cell: &calamine::Cell<DataRef<'_>>| Data::from(cell.get_value().clone());
    match book {
        Sheets::Xlsx(book) => match book.worksheet_cells_reader(name) {
            // A chart has a sheet of its own.
            Err(calamine::XlsxError::NotAWorksheet(_)) => {}
            reader => {
                let mut reader = reader.map_err(text)?;
                while let Some(cell) = reader.next_cell().map_err(text)? {
                    add(cell.get_position(), owned(&cell))?;
                }
            }
        },
        Sheets::Xlsb(book) => {
            let mut reader = book.worksheet_cells_reader(name).map_err(text)?;
            while let Some(cell) = reader.next_cell().map_err(text)? {
                add(cell.get_position(), owned(&cell))?;
            }
        }
        Sheets::Xls(_) | Sheets::Ods(_) => {
            let range = book.worksheet_range(name).map_err(text)?;
            let (top, left) = range.start().unwrap_or_default();
            for (row, column, data) in range.used_cells() {
                add((top + row as u32, left + column as u32), data.clone())?;
            }
        }
    }
    Ok(cells)
}

/// Repeats the value of cells that are merged downwards in each of their rows that has other values.
fn fill_merged(book: &mut Book<'_>, name: &str, cells: &mut Vec<Filled>, limit: u64) -> Result<(), String> {
    let merged = match book {
        Sheets::Xlsx(book) => book.merge_cells_by_sheet_name(name).map_err(|error| error.to_string())?,
        Sheets::Xls(book) => book.merge_cells_by_sheet_name(name).map_err(|error| error.to_string())?,
        Sheets::Xlsb(_) | Sheets::Ods(_) => return Ok(()),
    };
    let mut rows: Vec<u32> = cells.iter().map(|((row, _), _)| *row).collect();
    rows.dedup();
    let (mut copies, mut bytes) = (Vec::new(), 0);
    for region in merged {
        let Ok(at) = cells.binary_search_by_key(&region.start, |(position, _)| *position) else { continue };
        let (data, below) = (&cells[at].1, rows.partition_point(|row| *row <= region.start.0));
        for row in rows[below..].iter().take_while(|row| **row <= region.end.0) {
            bytes += size_in_memory(data);
            if bytes > limit {
                return Err(TOO_LARGE.into());
            }
            copies.push(((*row, region.start.1), data.clone()));
        }
    }
    cells.append(&mut copies);
    cells.sort_by_key(|(position, _)| *position);
    cells.dedup_by_key(|(position, _)| *position);
    Ok(())
}

/// A shared string is copied into every cell that refers to it.
fn size_in_memory(data: &Data) -> u64 {
    (size_of::<Filled>() + if let Data::String(text) = data { text.len() } else { 0 }) as u64
}

fn cell(data: &Data, dialect: Dialect) -> Cell<'_> {
    match data {
        Data::Empty | Data::Error(_) => Cell::Empty,
        Data::Int(number) => Cell::Number(*number as f64),
        Data::Float(number) => Cell::Number(*number),
        Data::Bool(truth) => Cell::Text(if *truth { "TRUE" } else { "FALSE" }),
        Data::String(text) | Data::DateTimeIso(text) | Data::DurationIso(text) => {
            Cell::written(text, dialect)
        }
        Data::DateTime(moment) if moment.is_datetime() => {
            let (year, month, day, hour, minute, second, _) = moment.to_ymd_hms_milli();
            let time = f64::from(hour) / 24.0 + f64::from(minute) / 1440.0 + f64::from(second) / 86400.0;
            date::days(year.into(), month.into(), day.into())
                .map_or(Cell::Empty, |days| Cell::Date(days + time))
        }
        // A duration, in days.
        Data::DateTime(moment) => Cell::Number(moment.as_f64()),
    }
}
