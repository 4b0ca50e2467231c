//! No row, copy of a row, or row of the same subject is on both sides of the split.

use std::collections::BTreeSet;

use driftless_compute::Table;
use driftless_protocol::agreed::manifest::Kind;

use super::*;
use crate::{Dialect, Repeats, split};

fn split_of(content: &str, schema: &Schema) -> Table {
    let folder = Folder::new();
    let files = [folder.file("a.csv", content)];
    let rows = crate::read(&files, schema, &Reading::default()).unwrap();
    split(rows, &files[0], (schema, Dialect::Strict), [7; 32], Repeats::Together).unwrap()
}

/// The bits of each row's first input.
fn firsts(table: &Table) -> Vec<u32> {
    table
        .rows(0..table.labels().len())
        .features
        .iter()
        .step_by(table.shape().inputs)
        .map(|value| value.to_bits())
        .collect()
}

/// The first inputs of the training rows, and of the validation rows.
fn sides(content: &str, schema: &Schema) -> [BTreeSet<u32>; 2] {
    let table = split_of(content, schema);
    let firsts = firsts(&table);
    let (training, validation) = firsts.split_at(table.training_rows() as usize);
    [training, validation].map(|side| side.iter().copied().collect())
}

#[test]
fn appended_and_repeated_rows_move_no_row() {
    let table = |rows, copies| {
        lines("level,age,label", rows * copies, |at| format!("{}.25,{}", at % rows, rest(at % rows)))
    };
    let schema = infer(&table(1000, 1), &private()).unwrap().0.schema;
    let [training, validation] = sides(&table(1000, 1), &schema);
    // A tenth, within three standard deviations of a binomial.
    assert!((72..=128).contains(&validation.len()), "{}", validation.len());
    let grown = sides(&table(1005, 1), &schema);
    assert!(training.is_subset(&grown[0]) && validation.is_subset(&grown[1]));
    assert_eq!(sides(&table(1000, 10), &schema), [training, validation]);
}

#[test]
fn a_subject_is_one_record_on_one_side() {
    let table =
        lines("patient,height,age,label", 400, |at| format!("P{},{}.5,{}", at % 100, at % 100, rest(at)));
    let schema =
        infer(&table, &SchemaOptions { group: Some("patient".into()), ..private() }).unwrap().0.schema;
    let [training, validation] = sides(&table, &schema);
    assert!(training.is_disjoint(&validation) && training.len() + validation.len() == 100);
    let rows = split_of(&table, &schema);
    assert_eq!(rows.records(), training.len());
    assert!((0..100).all(|record| rows.record(record) == (4 * record..4 * record + 4)));
}

#[test]
fn a_table_of_few_combinations_keeps_all_of_them_for_training() {
    let table =
        lines("grade,sex,label", 600, |at| format!("{},{},{}", at % 6, ["f", "m"][at % 12 / 6], at % 2));
    let [training, validation] = sides(&table, &infer(&table, &private()).unwrap().0.schema);
    assert!(training.len() == 6 && training == validation);
}

#[test]
fn equal_inputs_with_both_labels_are_split_row_by_row() {
    // The first column decides the others, so there are far fewer combinations than the columns allow.
    let row = |at| format!("{}.5,{}.5,{}.5,{}", at % 100, at % 10, at % 20, ["no", "yes"][at / 100 % 2]);
    let table = lines("dose,stage,floor,label", 2000, row);
    let [training, validation] = sides(&table, &infer(&table, &private()).unwrap().0.schema);
    // Of 100 doses with 20 rows each, 100 (1 - 0.9^20) = 88 are expected in a random tenth.
    assert!(training.len() == 100 && validation.len() > 75, "{}", validation.len());
}

#[test]
fn the_subjects_in_a_part_of_the_validation_rows_are_counted_exactly() {
    // The subjects have from 1 to 99 rows, and each has a height of its own.
    let table = lines("patient,height,age,label", 2500, |at| format!("P{0},{0}.5,{1}", at.isqrt(), rest(at)));
    let schema =
        infer(&table, &SchemaOptions { group: Some("patient".into()), ..private() }).unwrap().0.schema;
    let (rows, mut seen) = (split_of(&table, &schema), BTreeSet::new());
    for (height, count) in firsts(&rows).into_iter().skip(rows.training_rows() as usize).zip(1..) {
        seen.insert(height);
        assert_eq!(rows.validation_records(count), seen.len());
    }
    assert!(seen.len() > 1);
}

#[test]
fn a_repeating_column_of_people_becomes_the_group_or_the_user_is_asked() {
    let group = |header: &str, subjects: [usize; 2], named: Option<&str>| {
        let row = |at| format!("P{},Q{},{}", at % subjects[0], at % subjects[1], rest(at));
        let options = SchemaOptions { group: named.map(Into::into), ..private() };
        let inferred = infer(&lines(&format!("{header},age,label"), 400, row), &options);
        inferred.map(|(described, _)| {
            let group = described.schema.columns.iter().find(|column| column.holds == Kind::Group)?;
            header.split(',').position(|name| name == group.name)
        })
    };
    for (name, subjects) in [("patient", 21), ("Patient ID", 100), ("MRN", 200), ("subject_no", 399)] {
        let header = format!("{name},ward");
        assert_eq!(group(&header, [subjects, 3], None).unwrap(), Some(0), "{name}");
        assert_eq!(group(&header, [subjects, 3], Some("none")).unwrap(), None, "{name}");
        assert_eq!(group(&header, [400, 3], None).unwrap(), None, "{name}");
    }
    assert_eq!(group("clinic_name,hospital_id", [26, 30], None).unwrap(), None);
    assert_eq!(group("patient,mrn", [100, 100], None).unwrap(), Some(0));
    assert_eq!(group("patient,mrn", [100, 50], Some("mrn")).unwrap(), Some(1));
    for (header, subjects) in
        [("patient,mrn", [100, 50]), ("visit_id,ward", [100, 3]), ("patient,ward", [10, 3])]
    {
        let asked = group(header, subjects, None).unwrap_err().to_string();
        assert!(asked.contains("in 400 rows") && asked.contains("--group none"), "{asked}");
    }
}
