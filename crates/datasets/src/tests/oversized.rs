//! Small files that describe huge tables are refused before they take much memory.

use std::io::{Cursor, Read, Write};

use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipArchive, ZipWriter};

use super::*;

fn refusal(bytes: &[u8]) -> String {
    Folder::new().describe("file", bytes, &SchemaOptions::default()).unwrap_err().to_string()
}

/// Zstandard frames can be concatenated: `start`, then `piece` many times.
fn compressed(start: &str, piece: &str, times: usize) -> Vec<u8> {
    let frame = |text: &str| zstd::encode_all(text.as_bytes(), 1).unwrap();
    [frame(start), frame(piece).repeat(times)].concat()
}

/// A workbook with `added` inserted before the first `mark` of its part `name`.
fn workbook_with(original: &[u8], name: &str, mark: &str, added: &str) -> Vec<u8> {
    let mut archive = ZipArchive::new(Cursor::new(original)).unwrap();
    let mut copy = ZipWriter::new(Cursor::new(Vec::new()));
    for index in 0..archive.len() {
        let mut entry = archive.by_index(index).unwrap();
        let (entry_name, mut text) = (entry.name().unwrap().into_owned(), String::new());
        entry.read_to_string(&mut text).unwrap();
        if entry_name == name {
            text.insert_str(text.find(mark).unwrap(), added);
        }
        let stored = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
        copy.start_file(entry_name, stored).unwrap();
        copy.write_all(text.as_bytes()).unwrap();
    }
    copy.finish().unwrap().into_inner()
}

fn xlsx_with(rows: &str) -> Vec<u8> {
    workbook_with(include_bytes!("data/patients.xlsx"), "xl/worksheets/sheet1.xml", "</sheetData>", rows)
}

#[test]
fn an_endless_line_is_refused() {
    let error = refusal(&compressed("a,b\n1,2\n", &"1".repeat(1 << 20), 10_000));
    assert!(error.contains("longer than 32 MiB"), "{error}");
}

#[test]
fn a_quote_that_is_never_closed_is_refused() {
    let error = refusal(&compressed(&(text(",", "\n") + "\""), &("x".repeat((1 << 16) - 1) + "\n"), 520));
    assert!(error.contains("longer than 32 MiB"), "{error}");
}

#[test]
fn a_row_of_too_many_cells_is_refused() {
    let error = refusal((text(",", "\n") + &",".repeat(100_000)).as_bytes());
    assert!(error.contains("100000 columns"), "{error}");
}

#[test]
fn the_largest_sparse_index_is_refused() {
    let error = refusal(format!("1 0:1 {}:1\n", usize::MAX).as_bytes());
    assert!(error.contains("columns, but the limit"), "{error}");
}

#[test]
fn a_stray_cell_far_away_is_named() {
    let error = refusal(&xlsx_with(r#"<row r="1000000"><c r="CU1000000"><v>1</v></c></row>"#));
    assert!(error.contains("line 1000000"), "{error}");
}

#[test]
fn an_archive_that_unpacks_to_gigabytes_is_refused() {
    let mut workbook = xlsx_with("");
    // The uncompressed size is at offset 24 of a central directory header (ZIP specification, section 4.3.12).
    let header = workbook.windows(4).position(|bytes| bytes == b"PK\x01\x02").unwrap();
    workbook[header + 24..header + 28].copy_from_slice(&3_000_000_000_u32.to_le_bytes());
    let error = refusal(&workbook);
    assert!(error.contains("too large"), "{error}");
}

#[test]
fn repeats_in_an_open_document_count_only_if_they_hold_values() {
    let ods = |rows: u32, columns: u32, value: &str| {
        let row = format!(
            r#"<table:table-row table:number-rows-repeated="{rows}"><table:table-cell table:number-columns-repeated="{columns}" {value}</table:table-cell></table:table-row>"#
        );
        workbook_with(include_bytes!("data/patients.ods"), "content.xml", "</table:table>", &row)
    };
    let number = r#"office:value-type="float" office:value="1">"#;
    let spaces = r#"office:value-type="string"><text:p><text:s text:c="30000"/></text:p>"#;
    for workbook in [ods(1_000_000, 99, number), ods(1000, 99, spaces)] {
        let error = refusal(&workbook);
        assert!(error.contains("too large"), "{error}");
    }
    // LibreOffice pads formatted sheets like this.
    let padded = Folder::new().describe("file", ods(1_048_000, 16_384, ">"), &SchemaOptions::default());
    assert_eq!(padded.unwrap().rows, 30);
}
