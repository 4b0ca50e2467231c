//! Tests schema inference for each kind of column, and its error messages.

use driftless_protocol::agreed::manifest::{Kind, Target};

use super::*;

/// Rows of three numbers and a label, with another header or none.
fn table(header: &str, label: impl Fn(usize) -> String) -> String {
    let row = |at: usize| format!("{},{},{},{}\n", 40 + at * 7 % 41, 100 + at * 13 % 60, at % 5, label(at));
    header.to_owned() + &(0..20).map(row).collect::<String>()
}

fn described(content: &str, options: &SchemaOptions) -> Described {
    Folder::new().describe("table.csv", content, options).unwrap_or_else(|error| panic!("{error}"))
}

fn refused(content: &str, options: &SchemaOptions) -> String {
    Folder::new().describe("table.csv", content, options).unwrap_err().to_string()
}

#[test]
fn the_label_is_found_by_name_or_at_the_end() {
    let classes = |at: usize| (at % 2).to_string();
    let label = |content: &str| described(content, &SchemaOptions::default()).schema.label.name;
    assert_eq!(label(&table("a,b,c,risk\n", classes)), "risk");
    assert_eq!(label(&table("a,b,class,risk\n", classes)), "class");
    assert_eq!(label(&table("x,y,c,risk\n", classes)), "risk");
    assert_eq!(label(&table("x,class,c,diagnosis\n", |at| (at % 2).to_string())), "diagnosis");
    let first = table("risk,a,b,c\n", |at| format!("{}.5", at * 3));
    assert!(refused(&first, &SchemaOptions::default()).contains("--label NAME from b"));
    let named = SchemaOptions { label: Some("B".into()), ..SchemaOptions::default() };
    assert_eq!(described(&first, &named).schema.label.name, "b");
}

#[test]
fn labels_are_classes_by_name_or_values() {
    let target = |label: fn(usize) -> String, outputs| {
        let options = SchemaOptions { outputs, ..SchemaOptions::default() };
        described(&table("a,b,c,label\n", label), &options).schema.label.holds
    };
    let classes = |names: &[&str]| Target::Classes(names.iter().map(|name| (*name).to_owned()).collect());
    assert_eq!(target(|at| (at % 3).to_string(), None), classes(&["0", "1", "2"]));
    assert_eq!(target(|at| (at % 2).to_string(), Some(3)), classes(&["0", "1", "2"]));
    assert_eq!(target(|at| ["no", "Yes", "yes"][at % 3].into(), None), classes(&["no", "Yes"]));
    assert_eq!(target(|at| ["FALSE", "TRUE"][at % 2].into(), None), classes(&["FALSE", "TRUE"]));
    assert_eq!(target(|at| (at as i32 % 2 * 2 - 1).to_string(), None), classes(&["-1", "1"]));
    assert!(matches!(target(|at| format!("{at}.5"), None), Target::Value(_)));
    assert!(matches!(target(|at| (at % 2).to_string(), Some(1)), Target::Value(_)));
}

#[test]
fn classes_that_only_others_have_come_after_those_of_the_rows() {
    let options =
        SchemaOptions { classes: vec!["Critical".into(), "LOW".into()], ..SchemaOptions::default() };
    let found = described(&table("a,b,c,risk\n", |at| ["low", "high"][at % 2].into()), &options);
    assert_eq!(
        found.schema.label.holds,
        Target::Classes(["high", "low", "Critical"].map(str::to_owned).to_vec())
    );
}

#[test]
fn ids_and_free_text_are_left_out() {
    let rows: String = (0..20)
        .map(|at| format!("{},\"Doe, {at}\",{},,{}\n", at + 1, at * 7 % 11, ["a", "b"][at % 2]))
        .collect();
    let found = described(&format!("id,name,value,empty,label\n{rows}"), &SchemaOptions::default());
    let out: Vec<&str> = found.left_out.iter().map(|out| out.name.as_str()).collect();
    assert_eq!(out, ["id", "name", "empty"]);
    assert!(matches!(
        found.schema.columns[..],
        [driftless_protocol::agreed::manifest::Column { holds: Kind::Number(_), .. }]
    ));
}

#[test]
fn missing_values_are_reported_filled_or_dropped() {
    let content = table("a,b,c,label\n", |at| (at % 2).to_string()).replace("75,", "NA,");
    let line = content.lines().position(|line| line.starts_with("NA")).unwrap() + 1;
    let error = refused(&content, &SchemaOptions::default());
    assert!(
        error.contains(&format!("line {line}: a is missing")) && error.contains("--missing fill"),
        "{error}"
    );
    for (rule, rows) in [(Gaps::Filled, 20), (Gaps::Dropped, 19)] {
        let folder = Folder::new();
        let schema = folder.describe("table.csv", &content, &gaps(rule)).unwrap().schema;
        let found = folder.read("table.csv", &content, &schema).unwrap();
        assert_eq!((found.labels.len(), found.features.len() / 3), (rows, rows), "{rule:?}");
    }
}

/// The first row lacks a label, but is still not a header.
#[test]
fn a_first_row_of_data_is_not_a_header() {
    let rows = "55,108,6.9,\n62,123,5.9,1\n47,128,4.2,0\n54,125,4.5,1\n";
    assert!(refused(rows, &SchemaOptions::default()).contains("line 1: the label x4 is missing"));
    assert_eq!(described(&rows.replacen(",\n", ",0\n", 1), &SchemaOptions::default()).rows, 4);
}

/// As `cat ward-1.csv ward-2.csv` makes it.
#[test]
fn a_repeated_header_is_not_a_row() {
    for rows in [20, 300] {
        let part: String =
            (0..rows).map(|at| format!("{},{},{}\n", at * 7 % 31, ["f", "m"][at % 2], at % 3 % 2)).collect();
        let whole = format!("age,sex,label\n{part}");
        let found = described(&format!("{whole}{whole}"), &SchemaOptions::default());
        assert_eq!(found.rows, 2 * rows as u64);
        assert_eq!(found.schema, described(&format!("{whole}{part}"), &SchemaOptions::default()).schema);
    }
}

#[test]
fn what_can_be_read_in_two_ways_is_refused() {
    let two = |cell: &str| {
        let rows: String = (0..6).map(|at| format!("{cell};{at};{}\n", at % 2)).collect();
        refused(&format!("a;b;label\n{rows}"), &SchemaOptions::default())
    };
    assert!(
        two("1.234").contains("line 2: a is \"1.234\", which could mean 1.234 or 1234"),
        "{}",
        two("1.234")
    );
    assert!(two("01/02/2024").contains("Write dates as 2024-02-01"));
}

#[test]
fn broken_rows_are_named() {
    let content = table("a,b,c,label\n", |at| (at % 2).to_string());
    let broken = |from: &str, to: &str| refused(&content.replacen(from, to, 1), &SchemaOptions::default());
    assert!(broken("47,113", "47;113").contains("line 3: the row has 3 cells, but the others have 4"));
    assert!(broken("47,113", "~50,113").contains("line 3: a is \"~50\", which is not a number"));
    assert!(broken("47,113", "47,113,5").contains("line 3: the row has 5 cells"));
    assert!(
        refused("one column\nis no table\n", &SchemaOptions::default())
            .contains("no columns separated by commas")
    );
    assert!(refused("%PDF-1.4 ...", &SchemaOptions::default()).contains("save the table as CSV"));
}

/// One typo does not make a column categorical, however few distinct numbers it has.
#[test]
fn typos_are_reported_and_codes_are_categories() {
    let rows = |cell: fn(usize) -> &'static str| -> String {
        (0..40).map(|at| format!("{},{},{}\n", cell(at), at * 7 % 11, at % 2)).collect()
    };
    let codes = described(
        &format!("nodes,b,label\n{}", rows(|at| ["0", "1", "2", "3+"][at % 4])),
        &SchemaOptions::default(),
    );
    assert_eq!(codes.schema.columns[0].holds, Kind::Category(["0", "1", "2", "3+"].map(String::from).into()));
    let typo = rows(|at| if at == 5 { "#DIV/0!" } else { ["0", "1", "2"][at % 3] });
    let error = refused(&format!("nodes,b,label\n{typo}"), &SchemaOptions::default());
    assert!(error.contains("line 7: nodes is \"#DIV/0!\", which is not a number"), "{error}");
}

/// Cells with a line break from a spreadsheet, or with colour codes from a terminal.
#[test]
fn line_breaks_in_a_category_are_ignored_and_colour_codes_rejected() {
    let wards = |ward: &str| table("a,b,c,ward\n", |at| [ward, "surgery"][at % 2].to_owned());
    let (plain, broken) = (wards("intensive care"), wards("\"intensive\ncare\""));
    let schema = described(&broken, &SchemaOptions::default()).schema;
    assert_eq!(schema, described(&plain, &SchemaOptions::default()).schema);
    let folder = Folder::new();
    assert_eq!(
        folder.read("broken.csv", &broken, &schema).unwrap(),
        folder.read("plain.csv", &plain, &schema).unwrap()
    );
    let error = refused(&wards("\u{1b}[32mmedicine\u{1b}[0m"), &SchemaOptions::default());
    assert!(error.contains("line 2: ward is") && error.contains("without colours"), "{error}");
}

#[test]
fn a_header_alone_is_no_table() {
    assert!(refused("a,b,label\n", &SchemaOptions::default()).contains("there are no rows below"));
    let unlabelled: String = (0..9).map(|at| format!("{at},{},\n", at * 3)).collect();
    assert!(
        refused(&format!("a,b,label\n{unlabelled}"), &SchemaOptions::default())
            .contains("cannot be used: it is empty")
    );
}

/// As pandas writes dummies.
#[test]
fn true_and_false_are_numbers_among_the_inputs() {
    let rows: String =
        (0..20).map(|at| format!("{},{},{}\n", 50 + at, ["True", "False"][at % 2], at % 2)).collect();
    let found = described(
        &format!("age,sex_M,label\n{rows}"),
        &SchemaOptions { outputs: Some(2), ..SchemaOptions::default() },
    );
    assert_eq!(found.schema.inputs(), 1, "the ages count the rows");
    let found =
        described(&format!("age,sex_M,label\n{}", rows.replace("52,", "50,")), &SchemaOptions::default());
    assert_eq!((found.schema.inputs(), found.left_out.len()), (2, 0));
}
