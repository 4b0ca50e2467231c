//! What becomes of codes, identifiers, names and labels under rules 6.

use driftless_protocol::agreed::manifest::{Kind, Target};

use super::*;

fn words(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn left_out(described: &Described) -> Vec<&str> {
    described.left_out.iter().map(|out| out.name.as_str()).collect()
}

#[test]
fn frequent_codes_are_listed_and_the_others_share_one_input() {
    let code = |at: usize| {
        if at % 5 == 4 { format!("K{at}.1") } else { ["V27", "401", "0401", "250.01"][at % 5].to_owned() }
    };
    let table = lines("diagnosis 1,age,label", 100, |at| format!("{},{}", code(at), rest(at)));
    let schema = infer(&table, &private()).unwrap().0.schema;
    assert_eq!(schema.columns[0].holds, Kind::Category(words(&["250.01", "0401", "V27", "(other)"])));
    let (rows, said) =
        encode("diagnosis 1,age,label\n401.0,50,no\nv27,50,no\nE880,50,yes\n", &schema).unwrap();
    let one_hot: Vec<&[f32]> = rows.features.chunks(5).map(|row| &row[..4]).collect();
    assert_eq!(one_hot, [[0.0, 1.0, 0.0, 0.0], [0.0, 0.0, 1.0, 0.0], [0.0, 0.0, 0.0, 1.0]]);
    assert!(said.contains("diagnosis 1 counts as (other) in 1 row"), "{said}");
}

#[test]
fn long_codes_are_not_rounded() {
    let table = lines("snomed code,age,label", 40, |at| format!("{},{}", 386_661_006 + at / 20, rest(at)));
    let schema = infer(&table, &private()).unwrap().0.schema;
    let rows = encode("snomed code,age,label\n386661007,50,no\n386661008,50,yes\n", &schema).unwrap().0;
    assert_eq!([&rows.features[..2], &rows.features[3..5]], [[0.0, 1.0], [0.0, 0.0]]);
}

#[test]
fn columns_are_ignored_or_retyped_by_name() {
    let table = lines("zip,ward,dose,age,label", 60, |at| {
        format!(
            "{},{},{},{}",
            10_115 + at % 3,
            at % 4,
            if at == 9 { "about 5".into() } else { at.to_string() },
            rest(at)
        )
    });
    let error = infer(&table, &private()).unwrap_err().to_string();
    assert!(error.contains("line 11: dose is \"about 5\"") && error.contains("--ignore"), "{error}");
    let choices = SchemaOptions { ignored: words(&["Dose"]), categorical: words(&["ward"]), ..private() };
    let described = infer(&table, &choices).unwrap().0;
    assert_eq!((left_out(&described), described.schema.inputs()), (vec!["dose"], 3 + 4 + 1));
    let choices = SchemaOptions { ignored: words(&["dose,ward"]), numeric: words(&["zip"]), ..private() };
    assert_eq!(infer(&table, &choices).unwrap().0.schema.inputs(), 2);
    let error =
        infer(&table, &SchemaOptions { ignored: words(&["doze"]), ..private() }).unwrap_err().to_string();
    assert!(error.contains("no column \"doze\" for --ignore; it has zip, ward"), "{error}");
}

#[test]
fn identifiers_are_not_inputs() {
    let table = lines("patient_id,phone,account,platelets,age,label", 60, |at| {
        let scattered = at * at * 7919 % 100_003;
        format!(
            "{},{},{},{},{}",
            700_000 + 9 * at,
            4_000_000 + scattered,
            20_000_000 + 500 * scattered,
            90_000 + 3 * scattered,
            rest(at)
        )
    });
    let (described, advice) = infer(&table, &SchemaOptions::default()).unwrap();
    assert_eq!(left_out(&described), ["patient_id", "phone", "account"]);
    assert!(advice.starts_with("warning: platelets has a different integer in every row"), "{advice}");
}

#[test]
fn names_and_rare_values_stay_out_of_a_private_schema() {
    let remark =
        |at: usize| if at == 7 { "sister of Q. Madeup" } else { ["follow-up", "first visit"][at / 120] };
    let table = lines("seen by,who,remark,age,label", 240, |at| {
        format!("Erika Muster{},P{},{},{}", char::from(b'a' + (at % 12) as u8), at / 4, remark(at), rest(at))
    });
    let (described, advice) = infer(&table, &private()).unwrap();
    assert_eq!(left_out(&described), ["seen by", "who"]);
    assert_eq!(
        described.schema.columns[0].holds,
        Kind::Category(words(&["first visit", "follow-up", "(other)"]))
    );
    assert!(advice.contains("who has 60 values in 240 rows") && advice.contains("--group"), "{advice}");
}

#[test]
fn a_value_of_one_subject_is_rare_however_many_rows_it_has() {
    let table = lines("patient,job,age,label", 600, |at| {
        format!("{},{},{}", at / 20, if at < 20 { "mayor" } else { "clerk" }, rest(at))
    });
    let schema =
        infer(&table, &SchemaOptions { group: Some("patient".into()), ..private() }).unwrap().0.schema;
    let kinds = [&schema.columns[0].holds, &schema.columns[1].holds];
    assert_eq!(kinds, [&Kind::Group, &Kind::Category(words(&["clerk", "(other)"]))]);
}

#[test]
fn none_and_a_dash_are_classes_among_words_and_missing_among_numbers() {
    let table = lines("test,age,label", 60, |at| {
        format!("{},{},{}", ["+", "-"][at % 2], 30 + at % 9, ["None", "Mild", "Severe"][at % 3])
    });
    let schema = infer(&table, &private()).unwrap().0.schema;
    assert_eq!(schema.label.holds, Target::Classes(words(&["Mild", "None", "Severe"])));
    assert_eq!((schema.inputs(), encode(&table, &schema).unwrap().0.labels.len()), (3, 60));
    let error = infer(&table.replacen(",31,", ",None,", 1), &private()).unwrap_err().to_string();
    assert!(error.contains("line 3: age is missing"), "{error}");
    let schema =
        infer(&table, &SchemaOptions { one_vs_rest: Some("severe".into()), ..private() }).unwrap().0.schema;
    assert_eq!(schema.label.holds, Target::Classes(words(&["Severe", "(other)"])));
    assert_eq!(encode(&table, &schema).unwrap().0.labels[..3], [1, 1, 0]);
}

#[test]
fn question_marks_are_filled_and_counted() {
    let table = lines("63.0,1.0,0", 30, |at| {
        format!("{},{},{}", 40 + at % 7, if at % 10 == 3 { "?" } else { "2.5" }, at % 2)
    });
    let schema = infer(&table, &SchemaOptions { fills_question_marks: true, ..private() }).unwrap().0.schema;
    let (rows, said) = encode(&table, &schema).unwrap();
    assert!(rows.labels.len() == 31 && said.contains("3 in x2"), "{said}");
}

#[test]
fn a_header_may_recur_in_its_column_or_repeat_a_name() {
    let table = lines("smoker,age,age,label", 30, |at| {
        format!("{},{},{}", ["smoker", "non-smoker"][at % 2], at % 7, rest(at))
    });
    let described = infer(&table, &SchemaOptions::default()).unwrap().0;
    let names: Vec<&str> = described.schema.columns.iter().map(|column| column.name.as_str()).collect();
    assert_eq!((described.rows, names), (30, vec!["smoker", "age", "age (column 3)"]));
}

#[test]
fn amounts_of_money_are_read_like_their_numbers() {
    let table = |cell: &dyn Fn(usize) -> String| {
        lines("charges,age,label", 60, |at| format!("\"{}\",{}", cell(at), rest(at)))
    };
    let read = |pattern: &str| {
        let table = table(&|at| pattern.replace('N', &(100 + 7 * at).to_string()));
        encode(&table, &infer(&table, &private()).unwrap().0.schema).unwrap().0.features
    };
    for (amount, number) in [
        ("$8N.15", "8N.15"),
        ("£ 8,N.15", "8N.15"),
        ("8.N,15 €", "8N.15"),
        ("-$N.5", "-N.5"),
        ("($N.5)", "-N.5"),
    ] {
        assert_eq!(read(amount), read(number), "{amount}");
    }
    let two_currencies = table(&|at| format!("{}{at}.5", ["$", "¥"][at % 2]));
    assert_eq!(left_out(&infer(&two_currencies, &private()).unwrap().0), ["charges"]);
    let ranges = table(&|at| ["$5", "$6 to $9"][at % 2].into());
    assert_eq!(
        infer(&ranges, &private()).unwrap().0.schema.columns[0].holds,
        Kind::Category(words(&["$5", "$6 to $9"]))
    );
}

#[test]
fn amounts_can_be_classes_and_the_categories_of_an_existing_schema() {
    let table = lines("fee,label", 40, |at| format!("${},${}", 5 + at % 2, 1 + at % 2));
    let mut schema = infer(&table, &private()).unwrap().0.schema;
    schema.columns[0].holds = Kind::Category(words(&["$5", "$6"]));
    assert_eq!(encode(&table, &schema).unwrap().0.features[..4], [1.0, 0.0, 0.0, 1.0]);
}
