//! Under rules 6, a value means the same in every format. Sessions under rules 5 keep their reading.

use std::path::Path;

use driftless_protocol::agreed::manifest::Kind;

use super::*;
use crate::looks_like_table;

/// 24 visits, with percentages and with times five hours behind UTC.
fn visits() -> String {
    lines("ward,price,share,seen,pain,outcome", 24, |at| {
        let (ward, pain, outcome) =
            (["north", "south"][at / 3 % 2], ["None", "Mild", "-"][at % 3], ["no", "yes"][at % 2]);
        let price = ((at * 137 % 1000) as f64 - 300.0) / 100.0;
        format!("{ward},{price},{}%,2020-01-{:02}T21:30:00-05:00,{pain},{outcome}", at * 7 % 40 + 5, 1 + at)
    })
}

fn fixture(name: &str) -> [PathBuf; 1] {
    [Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/data").join(name)]
}

#[test]
fn csv_parquet_and_a_workbook_give_the_same_rows() {
    let schema = infer(&visits(), &SchemaOptions::default()).unwrap().0.schema;
    let expected = encode(&visits(), &schema).unwrap().0;
    let (Kind::Number(share), Kind::Date(seen)) = (&schema.columns[2].holds, &schema.columns[3].holds) else {
        panic!("{schema:?}")
    };
    // The first visit was on day 18263 since 1970, at 02:30 UTC.
    assert_eq!(expected.features[3..5], [share.apply(0.05), seen.apply(18_263.0 + 2.5 / 24.0)]);
    for name in ["visits.parquet", "visits.xlsx"] {
        let found = describe(&fixture(name), &SchemaOptions::default(), &Reading::default());
        assert_eq!(found.unwrap().0.schema, schema, "{name}");
        assert_eq!(read(&fixture(name), &schema, &Reading::default()).unwrap(), expected, "{name}");
    }
}

#[test]
fn a_sheet_is_chosen_by_name() {
    let schema = infer(&visits(), &SchemaOptions::default()).unwrap().0.schema;
    let rows = |sheet: &str| {
        read(&fixture("visits.xlsx"), &schema, &Reading { sheet: Some(sheet.into()), ..Reading::default() })
    };
    assert_eq!(rows("first week").unwrap().labels.len(), 7);
    assert!(rows("2021").unwrap_err().to_string().ends_with("it has Lookup, Notes, Data, First week"));
}

#[test]
fn the_shared_copy_of_a_workbook_has_no_other_sheet() {
    let (folder, schema) = (Folder::new(), infer(&visits(), &SchemaOptions::default()).unwrap().0.schema);
    let copy = |files: &[PathBuf], name: &str| {
        std::fs::read(
            crate::write_shared(files, &schema, &Reading::default(), &folder.0.path().join(name)).unwrap(),
        )
        .unwrap()
    };
    assert_eq!(
        copy(&fixture("visits.xlsx"), "workbook"),
        copy(&[folder.file("visits.csv", visits())], "text")
    );
}

#[test]
fn rules_5_reads_percentages_as_written_and_none_as_missing() {
    let found = Folder::new().describe("a.csv", visits(), &gaps(Gaps::Filled)).unwrap();
    assert!(matches!(found.schema.columns[2].holds, Kind::Number(scale) if scale.middle > 20.0));
    assert_eq!(found.left_out.iter().map(|out| out.name.as_str()).collect::<Vec<_>>(), ["seen", "pain"]);
}

#[test]
fn tables_are_recognized_by_their_content() {
    let folder = Folder::new();
    let is_table = |content: String| looks_like_table(&folder.file("a.data", content));
    let spaced = lines(" 1.5   2 no", 30, |at| format!("{:5}.5 {:3} yes", at * 3 % 11, at % 4));
    assert_eq!(infer(&spaced, &SchemaOptions::default()).unwrap().0.rows, 31);
    assert!(
        is_table(visits())
            && is_table(spaced)
            && is_table(lines("p,x,s", 30, |at| format!("e,{},y", ["b", "x"][at % 2])))
    );
    assert!(!is_table(lines("Of sessions, and of peers", 30, |at| format!(
        "In the year {at}, we trained a model"
    ))));
    assert!(!is_table(lines("{\"text\":\"a\",\"id\":0}", 30, |at| format!(
        "{{\"text\":\"a\",\"id\":{at}}}"
    ))));
    assert!(!looks_like_table(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../../compute/data/tinyshakespeare.txt")
    ));
}
