//! Test fixtures: one table, and helpers that save it in many formats.

mod clinical;
mod columns;
mod dialects;
mod disclosure;
mod forms;
mod garbage;
mod oversized;
mod schemas;
mod shared;
mod sites;
mod splits;

use std::path::PathBuf;

use driftless_protocol::agreed::manifest::{Gaps, Schema};

use crate::{Described, Profile, Reading, SchemaOptions, TableError, describe};

/// A table as a model gets it.
#[derive(Debug, PartialEq)]
struct Encoded {
    features: Vec<f32>,
    labels: Vec<u32>,
}

fn read(paths: &[PathBuf], schema: &Schema, reading: &Reading) -> Result<Encoded, TableError> {
    let rows = crate::read(paths, schema, reading)?;
    Ok(Encoded { features: rows.features(0..rows.labels.len()), labels: rows.labels })
}

/// Files in a folder of their own.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Folder {
        Folder(tempfile::tempdir().unwrap())
    }

    fn file(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    fn describe(
        &self,
        name: &str,
        content: impl AsRef<[u8]>,
        options: &SchemaOptions,
    ) -> Result<Described, TableError> {
        Ok(describe(&[self.file(name, content)], options, &Reading::RULES_5)?.0)
    }

    fn read(&self, name: &str, content: impl AsRef<[u8]>, schema: &Schema) -> Result<Encoded, TableError> {
        read(&[self.file(name, content)], schema, &Reading::RULES_5)
    }
}

/// Infers a schema under rules 6. Also returns the advice, as one text.
fn infer(content: &str, options: &SchemaOptions) -> Result<(Described, String), TableError> {
    let folder = Folder::new();
    let (described, advice) = describe(&[folder.file("a.csv", content)], options, &Reading::default())?;
    Ok((described, advice.join("\n")))
}

/// Encodes a table under rules 6. Also returns what its site is told.
fn encode(content: &str, schema: &Schema) -> Result<(Encoded, String), TableError> {
    let folder = Folder::new();
    let files = [folder.file("b.csv", content)];
    let profile = Profile::read(&files, schema, &Reading::default(), true)?;
    let lines = [profile.notes(), profile.warnings(), profile.rare_class().into_iter().collect()].concat();
    Ok((read(&files, schema, &Reading::default())?, lines.join("\n")))
}

/// A table of this many rows.
fn lines(header: &str, rows: usize, row: impl Fn(usize) -> String) -> String {
    std::iter::once(header.to_owned()).chain((0..rows).map(row)).map(|line| line + "\n").collect()
}

/// An age and a label that no test is about.
fn rest(at: usize) -> String {
    format!("{}.5,{}", 30 + at * 7 % 47, ["no", "yes"][at % 2])
}

fn private() -> SchemaOptions {
    SchemaOptions { private: true, ..SchemaOptions::default() }
}

fn gaps(gaps: Gaps) -> SchemaOptions {
    SchemaOptions { gaps, ..SchemaOptions::default() }
}

/// 30 patients: numbers with and without fractions, a word, a date and a label.
fn patients() -> Vec<[String; 6]> {
    let row = |at: usize| {
        let (age, pressure) = (40 + at * 7 % 41, 100 + at * 13 % 60);
        let cholesterol = format!("{}.{}", 4 + at % 4, 1 + at * 3 % 9);
        let sex = if at.is_multiple_of(3) { "F" } else { "M" };
        let admitted = format!("2024-{:02}-{:02}", 1 + at % 12, 1 + at * 5 % 28);
        let again = if age + pressure > 190 { "yes" } else { "no" };
        [age.to_string(), pressure.to_string(), cholesterol, sex.into(), admitted, again.into()]
    };
    (0..30).map(row).collect()
}

const NAMES: [&str; 6] = ["age", "systolic_bp", "cholesterol", "sex", "admitted", "readmitted"];

/// The table as text.
fn text(separator: &str, end: &str) -> String {
    let rows = patients();
    let rows = rows.iter().map(|row| row.join(separator));
    std::iter::once(NAMES.join(separator)).chain(rows).map(|line| line + end).collect()
}
