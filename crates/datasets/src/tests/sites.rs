//! How another site's table is matched with the schema, and what that site is told.

use driftless_protocol::agreed::manifest::{Bins, Kind};

use super::*;

fn cholesterol(value: impl Fn(usize) -> f64) -> String {
    lines("cholesterol,age,label", 60, |at| format!("{:.1},{}", value(at), rest(at)))
}

#[test]
fn other_units_and_constant_columns_are_named() {
    let in_mg = |at: usize| 150.5 + (at * 13 % 120) as f64;
    let schema = infer(&cholesterol(in_mg), &private()).unwrap().0.schema;
    let said = |table: String| encode(&table, &schema).unwrap().1;
    assert_eq!(said(cholesterol(|at| in_mg(at + 60) + 20.0)), "");
    let in_mmol = said(cholesterol(|at| in_mg(at) / 38.67));
    assert!(
        in_mmol.starts_with("warning: cholesterol has a mean of 5.") && in_mmol.contains("and of 20"),
        "{in_mmol}"
    );
    assert!(said(cholesterol(|_| 0.0)).starts_with("warning: cholesterol is 0 in every row"));
}

#[test]
fn an_unknown_category_is_counted_and_matches_none() {
    let table = |unit: fn(usize) -> &'static str| {
        lines("unit,age,label", 40, |at| format!("{},{}", unit(at), rest(at)))
    };
    let schema = infer(&table(|at| ["north", "south"][at / 20]), &private()).unwrap().0.schema;
    let (rows, said) = encode(&table(|at| if at == 0 { "east" } else { "north" }), &schema).unwrap();
    assert_eq!(
        (rows.labels.len(), &rows.features[..2], &rows.features[3..5]),
        (40, &[0.0, 0.0][..], &[1.0, 0.0][..])
    );
    assert_eq!(said, "note: unit has unlisted values such as \"east\" in 1 row; they count as no category");
    assert!(
        encode(&table(|_| "N"), &schema)
            .unwrap()
            .1
            .contains("warning: unit has hardly any of the session's categories")
    );
}

#[test]
fn every_row_that_is_not_used_is_counted() {
    let whole = lines("dose,age,label", 20, |at| format!("{},{}", at % 3, rest(at)));
    let schema = Schema { gaps: Gaps::Dropped, ..infer(&whole, &private()).unwrap().0.schema };
    let (rows, said) = encode(&format!("Ward 7,,\n{whole},40,no\n1,40,\nTotal,900,\n"), &schema).unwrap();
    assert_eq!(rows.labels.len(), 20);
    for part in
        ["skipped 1 line above the table", "skipped line 25", "dropped 2 rows with missing values; 20 remain"]
    {
        assert!(said.contains(part), "{said}");
    }
}

#[test]
fn without_a_header_the_label_may_be_anywhere_and_the_width_must_match() {
    let table: String =
        (0..30).map(|at| format!("{},{},{},9\n", ["no", "yes"][at % 2], at % 7, 100 + at % 5)).collect();
    let folder = Folder::new();
    let options = SchemaOptions { label: Some("x1".into()), ignored: vec!["x4".into()], ..private() };
    let schema = describe(&[folder.file("a.csv", &table)], &options, &Reading::default()).unwrap().0.schema;
    let (rows, said) = encode(&table, &schema).unwrap();
    assert_eq!((&rows.labels[..2], rows.features.len(), said.as_str()), (&[0, 1][..], 60, ""));
    assert!(rows.features.iter().all(|value| value.abs() < 2.0));
    let wider: String = table.lines().map(|line| format!("17,{line}\n")).collect();
    assert!(encode(&wider, &schema).unwrap_err().to_string().contains("5 columns, but 4 are needed"));
}

#[test]
fn a_rare_class_is_pointed_out() {
    let table =
        lines("age,label", 100, |at| format!("{},{}", at % 41, if at % 20 == 0 { "yes" } else { "no" }));
    let said = encode(&table, &infer(&table, &private()).unwrap().0.schema).unwrap().1;
    assert!(said.contains("only 5.0% of the rows have class yes") && said.contains("--balance"), "{said}");
}

#[test]
fn bins_are_ramps_beside_the_standardized_value_and_zero_if_it_is_missing() {
    let bins = Bins { middle: 50.0, spread: 10.0, edges: vec![20.0, 40.0, 80.0], date: false };
    let mut schema = infer(&cholesterol(|at| at as f64 + 0.5), &private()).unwrap().0.schema;
    (schema.gaps, schema.columns[0].holds) = (Gaps::Filled, Kind::Binned(bins));
    schema.columns.truncate(1);
    let rows = encode("cholesterol,label\n10,no\n30,no\n70,no\nNA,no\n", &schema).unwrap().0;
    // The ramps run from -1 to 1, and their offsets are -0.5 and 0.5. The first value is clamped to three scales.
    assert_eq!(rows.features, [-3.0, -1.5, -0.5, -2.0, -0.5, -0.5, 2.0, 0.5, 1.0, 0.0, 0.0, 0.0]);
}

#[test]
fn mapped_values_are_read_as_the_sessions_and_later_files_inherit_that() {
    let table = |header, rows: [&str; 2]| lines(header, 40, |at| rows[at % 2].into());
    let agreed = table("sex,label", ["male,no", "female,yes"]);
    let schema = infer(&agreed, &private()).unwrap().0.schema;
    let mut training = Reading { renamed: [("gender".into(), "sex".into())].into(), ..Reading::default() };
    for [column, own, value] in
        [["gender", "M", "male"], ["sex", "F", "female"], ["label", "0", "no"], ["label", "1", "yes"]]
    {
        training.map_value(column, own, value);
    }
    let (folder, expected) = (Folder::new(), encode(&agreed, &schema).unwrap().0);
    for (header, rows) in [("gender,label", ["m,0", "F,1.0"]), ("sex,label", ["male,no", "f,1"])] {
        let mut later = Reading::default();
        later.inherit(&training, &header.split(',').map(String::from).collect::<Vec<_>>());
        assert_eq!(read(&[folder.file("b.csv", table(header, rows))], &schema, &later).unwrap(), expected);
    }
    training.map_value("smoker", "Y", "yes");
    let error =
        read(&[folder.file("b.csv", table("gender,label", ["M,0", "F,1"]))], &schema, &training).unwrap_err();
    assert!(error.to_string().contains("no column \"smoker\" for --map"), "{error}");
}
