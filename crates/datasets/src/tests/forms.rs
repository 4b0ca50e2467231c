//! Tests that one table gives the same numbers in every file format.

use flate2::Compression;
use flate2::write::GzEncoder;
use std::io::Write;

use super::*;

fn check(forms: Vec<(&str, Vec<u8>)>) {
    let folder = Folder::new();
    let expected = folder.describe("reference.csv", text(",", "\n"), &SchemaOptions::default()).unwrap();
    assert_eq!((expected.rows, expected.left_out.len(), expected.schema.inputs()), (30, 0, 6));
    let numbers = folder.read("reference.csv", text(",", "\n"), &expected.schema).unwrap();
    assert_eq!((numbers.labels.len(), numbers.features.len()), (30, 180));
    for (name, content) in forms {
        let described = folder.describe(name, &content, &SchemaOptions::default());
        let described = described.unwrap_or_else(|error| panic!("{error}"));
        assert_eq!((described.schema, described.rows), (expected.schema.clone(), 30), "{name}");
        let found = folder.read(name, &content, &expected.schema).unwrap_or_else(|error| panic!("{error}"));
        assert!(found == numbers, "{name}: other numbers");
    }
}

fn edited(edit: impl Fn(usize, &str) -> String) -> Vec<u8> {
    text(",", "\n").lines().enumerate().map(|(at, line)| edit(at, line) + "\n").collect::<String>().into()
}

#[test]
fn separators_line_ends_and_quotes() {
    let quoted = |line: &str| line.split(',').map(|cell| format!("\"{cell}\"")).collect::<Vec<_>>().join(",");
    check(vec![
        ("semicolons.csv", text(";", "\r\n").into()),
        ("tabs.tsv", text("\t", "\n").into()),
        ("bars.txt", text("|", "\n").into()),
        ("old-mac.csv", text(",", "\r").into()),
        ("blanks.csv", text(" , ", "\n").into()),
        ("quoted.csv", edited(|_, line| quoted(line))),
        ("no-end.csv", text(",", "\n").trim_end().into()),
        ("sep.csv", format!("sep=;\r\n{}", text(";", "\r\n")).into()),
    ]);
}

#[test]
fn encodings_and_compression() {
    let text = text(",", "\n");
    let wide = |bytes: fn(u16) -> [u8; 2], mark: &[u8]| {
        [mark, &text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>()].concat()
    };
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(text.as_bytes()).unwrap();
    check(vec![
        ("bom.csv", format!("\u{feff}{text}").into()),
        ("utf16le.csv", wide(u16::to_le_bytes, b"\xff\xfe")),
        ("utf16be.csv", wide(u16::to_be_bytes, b"\xfe\xff")),
        ("utf16le-bare.csv", wide(u16::to_le_bytes, b"")),
        ("packed.csv.gz", gzip.finish().unwrap()),
    ]);
}

#[test]
fn workbooks_and_parquet() {
    check(vec![
        ("patients.xlsx", include_bytes!("data/patients.xlsx").into()),
        ("titled.xlsx", include_bytes!("data/titled.xlsx").into()),
        // Without a file extension, as in a session's blob store.
        ("f00d", include_bytes!("data/patients.xlsx").into()),
        ("patients.ods", include_bytes!("data/patients.ods").into()),
        ("patients.parquet", include_bytes!("data/patients.parquet").into()),
    ]);
}

#[test]
fn titles_notes_empty_rows_and_empty_columns() {
    let text = text(",", "\n");
    check(vec![
        ("title.csv", format!("Patients of ward 7\n\n{text}").into()),
        ("padded-title.csv", format!("Patients of ward 7,,,,,\n,,,,,\n{text}").into()),
        ("note.csv", format!("{text}\nExported on Monday\n").into()),
        ("empty-rows.csv", edited(|at, line| if at == 9 { format!("{line}\n,,,,,\n") } else { line.into() })),
        ("total.csv", format!("{text}Total,3600,170,,,\n").into()),
        ("remarks.csv", edited(|at, line| format!("{line},{}", if at == 0 { "remarks" } else { "none" }))),
        ("trailing.csv", edited(|_, line| format!("{line},,"))),
    ]);
}

#[test]
fn numbers_and_dates_are_read_by_their_column() {
    let cells = |line: &str, edit: &dyn Fn(usize, &str) -> String| {
        line.split(',').enumerate().map(|(at, cell)| edit(at, cell)).collect::<Vec<_>>().join(";")
    };
    let dated = |form: fn([&str; 3]) -> String| {
        edited(move |row, line| {
            cells(line, &|at, cell| match at {
                4 if row > 0 => form(cell.split('-').collect::<Vec<_>>().try_into().unwrap()),
                _ => cell.into(),
            })
        })
    };
    check(vec![
        ("decimal-commas.csv", edited(|_, line| cells(line, &|_, cell| cell.replace('.', ",")))),
        ("day-first.csv", dated(|[year, month, day]| format!("{day}/{month}/{year}"))),
        ("month-first.csv", dated(|[year, month, day]| format!("{month}/{day}/{year}"))),
        ("points.csv", dated(|[year, month, day]| format!("{day}.{month}.{year}"))),
        ("with-time.csv", dated(|[year, month, day]| format!("{year}-{month}-{day} 00:00:00"))),
    ]);
}

#[test]
fn another_site_may_have_its_columns_in_another_order() {
    let folder = Folder::new();
    let schema = folder.describe("a.csv", text(",", "\n"), &SchemaOptions::default()).unwrap().schema;
    let expected = folder.read("a.csv", text(",", "\n"), &schema).unwrap();
    let turned = edited(|at, line| {
        let mut cells: Vec<String> = line.split(',').map(str::to_owned).collect();
        cells.rotate_right(2);
        if at == 0 {
            cells.iter_mut().for_each(|name| *name = name.to_uppercase().replace('_', " "));
        }
        format!("{},{}", if at == 0 { "id".into() } else { at.to_string() }, cells.join(","))
    });
    assert!(folder.read("b.csv", turned, &schema).unwrap() == expected);
    let without = edited(|_, line| line.split(',').skip(1).collect::<Vec<_>>().join(","));
    let error = folder.read("c.csv", without, &schema).unwrap_err().to_string();
    assert!(error.contains("c.csv: it has no column age"), "{error}");
}

#[test]
fn csv_and_libsvm_give_the_same_numbers() {
    let folder = Folder::new();
    let rows: Vec<[f32; 3]> =
        (0..12).map(|at| [at as f32 / 4.0, (at % 5) as f32, (at * at) as f32]).collect();
    let csv: String =
        rows.iter().zip(0..).map(|([a, b, c], at)| format!("{a},{b},{c},{}\n", at % 2)).collect();
    let sparse = |from: usize| -> String {
        let row = |(row, at): (&[f32; 3], usize)| {
            let entries = row.iter().zip(from..).filter(|(value, _)| **value != 0.0);
            let entries: String = entries.map(|(value, index)| format!(" {index}:{value}")).collect();
            format!("{}{entries} # a comment\n", at % 2)
        };
        rows.iter().zip(0..).map(row).collect()
    };
    let expected = folder.describe("rows.csv", &csv, &SchemaOptions::default()).unwrap().schema;
    let numbers = folder.read("rows.csv", &csv, &expected).unwrap();
    for (name, content) in [("one.svm", sparse(1)), ("zero.svm", sparse(0))] {
        assert_eq!(
            folder.describe(name, &content, &SchemaOptions::default()).unwrap().schema,
            expected,
            "{name}"
        );
        assert!(folder.read(name, &content, &expected).unwrap() == numbers, "{name}");
    }
    let named = format!("a,b,c,label\n{csv}");
    assert!(folder.read("named.csv", named, &expected).unwrap() == numbers);
}
