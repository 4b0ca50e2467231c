//! Files as clinics export them are read like clean ones, or refused with their cause.

use driftless_protocol::agreed::manifest::Kind;

use super::*;

fn ages(age: impl Fn(usize) -> String) -> String {
    lines("age,level,label", 300, |at| format!("{},{}", age(at), rest(at)))
}

fn usual_age(at: usize) -> String {
    (20 + at * 13 % 70).to_string()
}

#[test]
fn comment_lines_before_the_header_change_nothing() {
    let clean = ages(usual_age);
    let schema = infer(&clean, &private()).unwrap().0.schema;
    for comments in ["# exported, by the ward\n", "#a;b;c;d\n# second line\n"] {
        let commented = format!("{comments}{clean}");
        assert_eq!(infer(&commented, &private()).unwrap().0.schema, schema);
        assert_eq!(encode(&commented, &schema).unwrap().0, encode(&clean, &schema).unwrap().0);
    }
}

#[test]
fn a_limit_is_read_as_its_number() {
    let with = |text: &'static str| ages(move |at| if at % 20 == 0 { text.into() } else { usual_age(at) });
    let schema = infer(&with("89"), &private()).unwrap().0.schema;
    for limit in ["> 89", ">89", ">=89", "\u{2265} 89"] {
        assert_eq!(infer(&with(limit), &private()).unwrap().0.schema, schema, "{limit}");
        assert_eq!(encode(&with(limit), &schema).unwrap().0, encode(&with("89"), &schema).unwrap().0);
    }
}

#[test]
fn a_code_for_missing_values_is_refused_by_name_unless_it_is_accepted() {
    for (code, every) in [("999", 5), ("9999", 20), ("-99", 10), ("-999", 25)] {
        let table = ages(|at| if at % every == 0 { code.into() } else { usual_age(at) });
        let refusal = infer(&table, &private()).unwrap_err().to_string();
        assert!(refusal.contains(&format!("age:{code}=")), "{refusal}");
        assert!(infer(&table, &SchemaOptions { accepts_values: true, ..private() }).is_ok());
    }
}

#[test]
fn another_unit_is_refused_and_another_population_is_not() {
    let weights = |factor: f64, shift: f64| {
        ages(|at| format!("{:.2}", factor * (60.0 + (at * 13 % 400) as f64 / 10.0) + shift))
    };
    let schema = infer(&weights(1.0, 0.0), &private()).unwrap().0.schema;
    let check = |table: String| {
        let folder = Folder::new();
        Profile::read(&[folder.file("b.csv", table)], &schema, &Reading::default(), true)
            .unwrap()
            .check_values()
    };
    for factor in [0.001, 0.1, 2.2, 18.0, 1000.0] {
        assert!(check(weights(factor, 0.0)).unwrap_err().to_string().contains("--accept-values"), "{factor}");
    }
    for shift in [-15.0, 0.0, 15.0] {
        assert!(check(weights(1.0, shift)).is_ok(), "{shift}");
        assert!(check(weights(1.0, shift / 3.0) + "7400000,40.5,no\n").is_ok(), "{shift}");
    }
}

#[test]
fn every_frequent_category_is_kept() {
    for count in [30, 300, 2000] {
        let table =
            lines("diagnosis,age,label", 12 * count, |at| format!("K{},{}", at % count, rest(at / 7)));
        let options = SchemaOptions { label: Some("label".into()), ..private() };
        let schema = infer(&table, &options).unwrap().0.schema;
        let Kind::Category(names) = &schema.columns[0].holds else { panic!("{count}: not a category") };
        assert_eq!(names.iter().filter(|name| name.starts_with('K')).count(), count);
    }
}

#[test]
fn an_invalid_byte_names_its_line_and_the_flag_that_reads_the_file() {
    for line in [2, 150, 301] {
        let table = lines("town,age,label", 300, |at| {
            format!("{},{}", if at + 2 == line { "K~ln" } else { ["Ulm", "Bonn"][at / 2 % 2] }, rest(at))
        });
        let folder = Folder::new();
        let bytes: Vec<u8> = table.bytes().map(|byte| if byte == b'~' { 0xf6 } else { byte }).collect();
        let files = [folder.file("a.csv", bytes)];
        let refusal =
            describe(&files, &SchemaOptions::default(), &Reading::default()).unwrap_err().to_string();
        assert!(refusal.contains(&format!("line {line}")) && refusal.contains("--encoding"), "{refusal}");
        let reading = Reading { encoding: "latin1".parse().ok(), ..Reading::default() };
        let schema = describe(&files, &SchemaOptions::default(), &reading).unwrap().0.schema;
        assert_eq!(schema, infer(&table.replace('~', "\u{f6}"), &SchemaOptions::default()).unwrap().0.schema);
    }
}
