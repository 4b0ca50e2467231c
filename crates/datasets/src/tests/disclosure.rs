//! What the statistics of a private table depend on.

use driftless_protocol::agreed::manifest::{Kind, Scale};

use super::*;
use crate::column_values;

fn by_patient() -> SchemaOptions {
    SchemaOptions { group: Some("patient".into()), is_summary: true, ..private() }
}

#[test]
fn a_summary_is_the_same_whatever_the_extreme_values_of_a_few_patients_are() {
    // Six patients have five rows each.
    let schema = |secret: usize| {
        let row = |at: usize| match at {
            0..30 => format!("P{},{secret},{secret}.5,{}", at / 5, rest(at)),
            _ => format!("P{},0,{}.5,{}", at / 5, at % 40, rest(at)),
        };
        infer(&lines("patient,dose,level,age,label", 600, row), &by_patient()).unwrap().0.schema
    };
    assert_eq!(schema(437), schema(91_000));
    assert_eq!(schema(437).columns[1].holds, Kind::Number(Scale { middle: 0.0, spread: 0.0 }));
}

#[test]
fn rows_without_a_patient_do_not_count_as_many_patients() {
    let row =
        |at: usize| if at < 20 { format!(",rare,{}", rest(at)) } else { format!("P{at},usual,{}", rest(at)) };
    let schema = infer(&lines("patient,kind,age,label", 100, row), &by_patient()).unwrap().0.schema;
    assert_eq!(schema.columns[1].holds, Kind::Category(vec!["usual".into(), Schema::OTHER.into()]));
}

#[test]
fn each_patient_gives_one_value_from_any_of_their_rows() {
    let row =
        |at: usize| format!("P{},{},{}", at / 3, ["admission,", "icu,", "ward,250.5"][at % 3], rest(at));
    let (folder, reading) = (Folder::new(), Reading::default());
    let files = [folder.file("a.csv", lines("patient,unit,late,age,label", 2700, row))];
    let schema =
        describe(&files, &SchemaOptions { gaps: Gaps::Filled, ..by_patient() }, &reading).unwrap().0.schema;
    let values = column_values(&files, &schema, &reading).unwrap();
    assert_eq!((values[1].len(), &values[2][..]), (900, &[250.5; 900][..]));
    // A third of 900 has a standard deviation of 14.
    for unit in [0.0, 1.0, 2.0] {
        assert!((255..345).contains(&values[1].iter().filter(|one| **one == unit).count()));
    }
}
