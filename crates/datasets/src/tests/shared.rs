//! The copy of a table that a session shares has everything that is trained on, and nothing else.

use driftless_protocol::Hash;

use super::*;
use crate::write_shared;

/// A table with a decimal comma, gaps, dates and more rare categories than a schema lists. Every cell that is not trained on has the word `secret`.
fn table(seed: usize) -> String {
    lines("patient;surname;hiv;dose;admitted;ward;cost;label", 300, |at| {
        let [a, b, c, d, e, ..] = Hash::of(&(1000 * seed + at).to_le_bytes()).0.map(usize::from);
        let dose = if a < 20 { String::new() } else { format!("{a},{b}") };
        let rare = format!("secret{at}");
        let ward =
            if at % 4 == seed % 4 { &rare[..] } else { ["north", "\"south, \"\"old\"\"\"", "7"][c % 3] };
        let day = format!("20{:02}-{:02}-{:02}", d % 25, 1 + e % 12, 1 + a % 28);
        let label = if seed.is_multiple_of(2) { ["no", "yes"][b % 2].into() } else { format!("{e},{c}") };
        format!("secret{};secret{at};secret;{dose};{day};{ward};{},5;{label}", at / 3, d * e * 1000)
    })
}

#[test]
fn the_copy_encodes_as_the_table_does_and_has_no_unused_cell() {
    for seed in 0..12 {
        let (folder, reading) = (Folder::new(), Reading::default());
        let files = [folder.file("a.csv", table(seed))];
        let options = SchemaOptions {
            ignored: vec!["hiv".into()],
            categorical: vec!["ward".into()],
            ..gaps([Gaps::Filled, Gaps::Dropped][seed / 6])
        };
        let schema = describe(&files, &options, &reading).unwrap().0.schema;
        let copy = [write_shared(&files, &schema, &reading, &folder.0.path().join("copy")).unwrap()];
        let [whole, shared] = [&files, &copy].map(|files| read(files, &schema, &reading).unwrap());
        assert!(whole.features == shared.features && whole.labels == shared.labels, "seed {seed}");
        let text = std::fs::read_to_string(&copy[0]).unwrap();
        assert!(text.starts_with("\"patient\",\"dose\",") && !text.contains("secret"), "seed {seed}: {text}");
    }
}
