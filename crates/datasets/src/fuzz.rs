//! The bodies of this crate's fuzz targets (see `fuzz/`). Each panics if a parser breaks its contract on the given bytes.
//!
//! They live here so that every test run compiles and exercises them.

use std::path::Path;

use driftless_compute::huggingface::listed_weights;
use driftless_compute::shards::Index;

use crate::datasets::{Contents, Example, Files, Source};
use crate::date::{self, Reading};
use crate::number::{self, Decimal};

/// A cell that is read as a number is finite.
pub fn numbers(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let read = [Decimal::Point, Decimal::Comma].map(|decimal| number::number(&text, decimal));
    assert!(read.iter().flatten().all(|value| value.is_finite()));
    assert_eq!(number::looks_like_one(&text), read != [None, None]);
    number::evidence(&text);
}

/// A cell that is read as a date is finite, and any number of days, as Parquet may hold it, can be written.
pub fn dates(data: &[u8]) {
    let days = match date::date(&String::from_utf8_lossy(data)) {
        Some(Reading::Sure(days) | Reading::Ordered(days, _)) => vec![days],
        Some(Reading::Either(first, second)) => vec![first, second],
        None => Vec::new(),
    };
    assert!(days.iter().all(|days| days.is_finite()));
    for days in days.into_iter().chain(data.first_chunk().copied().map(f64::from_le_bytes)) {
        date::written(days);
    }
}

/// A file is refused or read, and every conversation in it is JSON with messages.
pub fn datasets(data: &[u8]) {
    // Only delimited text is known by its name.
    let suffix = if data.first().is_some_and(u8::is_ascii_alphabetic) { ".csv" } else { ".jsonl" };
    let file = tempfile::NamedTempFile::with_suffix(suffix).expect("a temporary file");
    std::fs::write(&file, data).expect("a temporary file");
    let Ok(source) = Source::open(file.path(), Default::default()) else { return };
    let _ = source.read(&[], &mut Contents::default(), &mut |example| {
        if let Example::Conversation(text) = example {
            assert!(text.starts_with('{') && text.contains("\"messages\":["), "{text}");
        }
        Ok(())
    });
}

/// A dataset card is refused, or chooses among the files that are there.
pub fn cards(data: &[u8]) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let all = ["README.md", "data/train-0.parquet", "data/test.jsonl"].map(|name| folder.path().join(name));
    std::fs::write(&all[0], data).expect("a temporary file");
    if let Ok(files) = Files::among(folder.path(), all.to_vec()) {
        assert!(files.read.iter().all(|(file, _)| all.contains(file)));
    }
}

/// An index of a dataset's shards or of a model's weights is refused, or names only what it may.
pub fn indexes(data: &[u8]) {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, data).expect("a temporary file");
    if let Ok(index) = Index::open(file.path()) {
        let visited = index.shards_at([0; 32], &[0, 1, index.samples_each(), u64::MAX]);
        assert!(visited.iter().all(|number| *number < index.shards().len()));
    }
    let mut weights = listed_weights(file.path()).into_iter().flatten();
    assert!(weights.all(|name| Path::new(&name).file_name() == Some(name.as_ref())));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_accepts_valid_indexes_with_any_byte_changed() {
        // Three samples of two tokens in shards of two, and one for validation.
        let numbers = [1, 3, 2, 1, 0, 0, 0, 0, 4, 0, 0, 0, 0, 2].map(u64::to_le_bytes).concat();
        let shards = [&b"\0driftless idx 1"[..], &numbers, b"ab"].concat();
        for valid in [&shards[..], br#"{"weight_map": {"a": "one.safetensors"}}"#] {
            for (at, byte) in (0..valid.len()).flat_map(|at| [0, 1, b'/', 255].map(|byte| (at, byte))) {
                let mut changed = valid.to_vec();
                changed[at] = byte;
                indexes(&changed);
            }
        }
    }

    #[test]
    fn the_targets_accept_valid_cells_with_any_character_inserted() {
        for valid in ["-1,234.5e3 %", "1 234,5", "2024-02-01T13:45:10Z", "1 Feb 24 1:45 PM", "01FEB2024"] {
            for (at, character) in
                (0..valid.len()).flat_map(|at| "9.,:-TeÄİ\u{2212} ".chars().map(move |one| (at, one)))
            {
                let mut changed = valid.to_owned();
                changed.insert(at, character);
                numbers(changed.as_bytes());
                dates(changed.as_bytes());
            }
        }
    }

    #[test]
    fn the_targets_accept_a_dataset_and_a_card_that_are_cut_anywhere() {
        let dataset = br#"{"messages":[{"role":"user","content":"a"},{"role":"assistant","content":"b"}]}"#;
        (0..=dataset.len()).for_each(|end| datasets(&dataset[..end]));
        let card = b"---\nconfigs:\n- config_name: a\n  data_files: [{split: train, path: data/*}]\n---";
        (0..=card.len()).for_each(|end| cards(&card[..end]));
    }

    /// The library asserts that a column's start and length are not negative.
    #[test]
    fn a_parquet_file_with_a_changed_footer_causes_no_panic() {
        let valid = include_bytes!("preparation/tests/data/calls.parquet");
        let footer = u32::from_le_bytes(*valid[valid.len() - 8..].first_chunk().unwrap()) as usize;
        for at in valid.len() - 8 - footer..valid.len() {
            let mut changed = *valid;
            // This bit is the sign of Thrift's integers.
            changed[at] ^= 1;
            datasets(&changed);
        }
    }

    #[test]
    fn a_date_beyond_the_calendar_is_written_as_a_number() {
        assert_eq!(date::written(f64::from(i32::MAX)), "2147483647");
    }
}
