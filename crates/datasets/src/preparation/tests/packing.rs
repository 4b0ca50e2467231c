//! The rows that a session trains on.

use std::path::PathBuf;

use driftless_compute::{Corpus, CpuEngine, EngineOptions, Optimizer, Tokenizer, evaluate, huggingface};
use serde_json::json;

use super::{Dataset, Model, chat, fixture};
use crate::preparation::Prepared;

/// The flags of a token in a batch.
const UNLEARNED: u32 = 1 << 31;
const FIRST: u32 = 1 << 30;

/// Conversations of 20 tokens and one more for each letter of the question and of the answer.
fn lines(lengths: &[(usize, usize)]) -> String {
    let line = |(asked, said): &(usize, usize)| {
        format!("{}\n", chat(json!(["q".repeat(*asked), "a".repeat(*said)])))
    };
    lengths.iter().map(line).collect()
}

impl Model {
    fn prepare(&self, path: PathBuf) -> Prepared {
        Dataset::new(&[path], &[], self.reads()).unwrap().prepare(&self.folder.path().join("own")).unwrap()
    }

    pub(super) fn open(&self, files: &[PathBuf], context: usize) -> Result<Corpus, String> {
        let tokenizer = Tokenizer::load(&self.tokenizer).unwrap();
        Corpus::tokenised(files, &tokenizer, self.folder.path(), context, [1; 32])
            .map_err(|error| error.to_string())
    }
}

/// The length and the number of learned tokens of each sequence in a row.
fn sequences(corpus: &Corpus, fill: impl Fn(&Corpus, u64, &mut [u32]), row: u64) -> Vec<(usize, usize)> {
    let mut tokens = vec![0; corpus.context() + 1];
    fill(corpus, row, &mut tokens);
    assert_ne!(tokens[0] & FIRST, 0);
    let sequences = tokens.chunk_by(|_, next| next & FIRST == 0).filter(|tokens| tokens.len() > 1);
    sequences
        .map(|tokens| (tokens.len(), tokens[1..].iter().filter(|token| **token & UNLEARNED == 0).count()))
        .collect()
}

fn epoch(corpus: &Corpus, epoch: u64) -> Vec<Vec<(usize, usize)>> {
    let rows = epoch * corpus.samples()..(epoch + 1) * corpus.samples();
    let mut rows: Vec<_> = rows.map(|row| sequences(corpus, Corpus::fill, row)).collect();
    rows.sort();
    rows
}

#[test]
fn whole_conversations_are_packed_by_best_fit_and_each_is_trained_once_per_epoch() {
    let model = Model::chatml();
    let prepared =
        model.prepare(model.write("a.jsonl", lines(&[(1, 2), (30, 9), (5, 4), (10, 3), (12, 6), (1, 1)])));
    assert_eq!([prepared.summary.context(2048, false), prepared.summary.context(2048, true)], [64, 128]);
    assert_eq!(prepared.summary.context(40, false), 40);
    let corpus = model.open(&prepared.files, 64).unwrap();
    let expected = [vec![(33, 4), (29, 5)], vec![(38, 7), (23, 3)], vec![(59, 10)]];
    assert_eq!([epoch(&corpus, 0), epoch(&corpus, 1)], [expected.clone(), expected]);
    assert_eq!(
        (corpus.validation_windows(), sequences(&corpus, Corpus::fill_validation, 0)),
        (1, vec![(22, 2)])
    );
}

#[test]
fn conversations_that_do_not_fit_are_counted_and_no_row_lacks_an_answer() {
    let model = Model::chatml();
    let prepared =
        model.prepare(model.write("a.jsonl", lines(&[(50, 2), (11, 30), (2, 11), (1, 1), (14, 1)])));
    let notes = prepared.summary.notes(32).unwrap().join("\n");
    let expected =
        "3 of 5 conversations are longer than the context length of 32: 1 are cut off, and 2 are left out";
    assert!(notes.contains(expected) && notes.contains("--context 71"), "{notes}");
    assert_eq!(epoch(&model.open(&prepared.files, 32).unwrap(), 0), [[(33, 3)], [(33, 12)]]);
    let refused = prepared.summary.notes(16).unwrap_err().to_string();
    assert!(
        refused.contains("a.jsonl: all 5 conversations are longer") && refused.contains("--context 71"),
        "{refused}"
    );
    let (shown, _) = model.read(&model.write("b.jsonl", lines(&[(1, 4)])), &[], 21).unwrap();
    assert_eq!(shown, ["^user\nq$\n^assistant\n[[aa]]aa$\n"]);
}

#[test]
fn a_long_document_loses_no_token_and_a_validation_split_replaces_the_last_tenth() {
    let model = Model::chatml();
    model.write("set/train.txt", "t".repeat(40));
    model.write("set/valid.txt", "vvv");
    let corpus = model.open(&model.prepare(model.folder.path().join("set")).files, 16).unwrap();
    assert_eq!(epoch(&corpus, 0), [[(9, 8)], [(17, 16)], [(17, 16)]]);
    assert_eq!(
        (corpus.validation_windows(), sequences(&corpus, Corpus::fill_validation, 0)),
        (1, vec![(4, 3)])
    );
}

#[test]
fn a_damaged_or_foreign_token_file_is_refused() {
    let model = Model::chatml();
    let files = model.prepare(model.write("a.jsonl", lines(&[(1, 1), (2, 2)]))).files;
    let bytes = std::fs::read(&files[0]).unwrap();
    assert!(Corpus::open(&files, 32, [0; 32]).unwrap_err().to_string().contains("another tokenizer"));
    let (tokenizer, first_ends) = (Tokenizer::load(&model.tokenizer).unwrap(), 48 + 8 + 4 * 23);
    for length in 48..bytes.len() {
        std::fs::write(&files[0], &bytes[..length]).unwrap();
        let refused =
            Corpus::tokenised(&files, &tokenizer, model.folder.path(), 32, [0; 32]).unwrap_err().to_string();
        let expected = if [48, first_ends].contains(&length) { "too small" } else { "damaged" };
        assert!(refused.contains(expected), "{length}: {refused}");
    }
}

/// `transformers` gives 6.3097 as the mean over the answers' tokens, with each conversation evaluated alone.
#[test]
fn the_loss_is_that_of_each_conversation_alone_in_any_order() {
    let model = Model::chatml();
    let imported = huggingface::import(&fixture("model")).unwrap().with_context(128).unwrap();
    let tokenizer = Tokenizer::load(&model.tokenizer).unwrap();
    let line =
        |at: u32| chat(json!([format!("What is {at} plus {at}?"), format!("It is {}.", 2 * at)])).to_string();
    for lines in [(0..40).map(line).collect::<Vec<_>>(), (0..40).rev().map(line).collect()] {
        let files = model.prepare(model.write("a.jsonl", lines.join("\n"))).files;
        let corpus = Corpus::unseen(&files, Some((&tokenizer, model.folder.path())), 128).unwrap();
        assert_eq!(corpus.validation_windows(), 20);
        let options = EngineOptions { threads: 1, batch: 4, optimizer: Optimizer::None };
        let mut engine = CpuEngine::new(imported.shape, options).unwrap();
        engine.write(0..imported.parameters.len(), &imported.parameters);
        let loss = evaluate(&mut engine.into(), &corpus.into(), None).unwrap().loss;
        assert!((loss - 6.3097).abs() < 1e-4, "{loss}");
    }
}
