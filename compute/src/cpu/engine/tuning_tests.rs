//! Tests packed sequences, trained token rows and the KV cache against plain passes, which `gradient_tests` checks
//! against their definition.

use super::{Batch, CpuEngine, Decoding, EngineError, EngineOptions};
use crate::data::chats::UNLEARNED;
use crate::engine::flags::{FIRST, PADDING};
use crate::model::{Adapters, DecoderShape, Family, GptShape, LanguageShape, LlamaShape, TrainedShape};
use crate::sample::{Generator, Sampling, generate};
use crate::{Optimizer, rng};

/// More than two tiles of attention on both engines.
const WINDOW: usize = 150;
const VOCABULARY: usize = 67;

/// A GPT-2, whose head is tied, and a decoder whose head is not.
pub(crate) fn models() -> [LanguageShape; 2] {
    let gpt = GptShape { layers: 2, heads: 2, width: 32, context: 300, vocabulary: VOCABULARY };
    let llama = LlamaShape::named("llama:tiny").unwrap();
    let llama = LlamaShape {
        layers: 2,
        width: 32,
        hidden: 48,
        context: 300,
        vocabulary: VOCABULARY,
        tied: false,
        ..llama
    };
    [Family::Gpt(gpt), Family::Decoder(DecoderShape::from(llama))].map(|family| LanguageShape {
        family,
        window: WINDOW,
        adapters: None,
    })
}

/// The model with LoRA, and with the rows of tokens 1, 2, 65 and 66.
pub(crate) fn with_rows(model: LanguageShape) -> TrainedShape {
    let adapted = LanguageShape { adapters: Some(Adapters { rank: 4, alpha: 8 }), ..model };
    TrainedShape::from(adapted).with_token_rows([1..3, 65..67])
}

fn random(seed: u8, len: usize) -> Vec<f32> {
    let mut random = rng::stream([seed; 32], 0);
    (0..len).map(|_| 0.6 * (rng::uniform(&mut random) - 0.5)).collect()
}

/// The frozen model that [`engine`] uses.
pub(crate) fn base(trained: &TrainedShape) -> Vec<f32> {
    random(2, trained.shape().base_count())
}

/// An engine with random parameters.
pub(crate) fn engine(trained: &TrainedShape, threads: usize) -> CpuEngine {
    let options = EngineOptions { threads, batch: 8, optimizer: Optimizer::default() };
    let mut engine = CpuEngine::new(trained.clone(), options).unwrap();
    engine.write(0..trained.parameter_count(), &random(1, trained.parameter_count()));
    engine.set_base(base(trained).into());
    engine.mixed = None;
    engine
}

/// A conversation whose first third and last token are not learned.
fn conversation(len: usize) -> Vec<u32> {
    let flags = |at: usize| if at <= len / 3 || at + 1 == len { UNLEARNED } else { 0 };
    (0..len).map(|at| ((at * at + len) % VOCABULARY) as u32 | flags(at)).collect()
}

/// The lengths of the conversations in each row: with padding, with nothing to learn, empty, and full.
const ROWS: [&[usize]; 4] = [&[70, 5, 2, 66], &[2], &[], &[9, 142]];

pub(crate) fn packed() -> Vec<u32> {
    let row = |lengths: &[usize]| {
        let mut row = Vec::new();
        for mut conversation in lengths.iter().map(|len| conversation(*len)) {
            conversation[0] |= FIRST;
            row.extend(conversation);
        }
        row.resize(WINDOW + 1, PADDING);
        row
    };
    ROWS.into_iter().flat_map(row).collect()
}

pub(crate) fn assert_near(found: &[f32], expected: &[f32], what: &str) {
    let largest = expected.iter().fold(0.0_f32, |largest, value| largest.max(value.abs()));
    assert!(largest > 0.0 && found.len() == expected.len(), "{what}");
    for (at, (found, expected)) in found.iter().zip(expected).enumerate() {
        assert!(
            (found - expected).abs() <= 2e-5 * largest,
            "{what}, value {at}: {found} instead of {expected}"
        );
    }
}

pub(crate) fn loss_and_gradient(engine: &mut CpuEngine, tokens: &[u32]) -> (f32, Vec<f32>) {
    let mut gradient = vec![0.0; engine.parameter_count()];
    let loss = engine.gradient(Batch::Tokens(tokens), &mut gradient).unwrap();
    assert_near(&[engine.loss(Batch::Tokens(tokens)).unwrap() as f32], &[loss], "the forward pass alone");
    (loss, gradient)
}

#[test]
fn packed_conversations_have_the_loss_and_the_gradient_of_each_in_its_own_row() {
    let window = |len: &usize| {
        let mut row = conversation(*len);
        row.resize(WINDOW + 1, UNLEARNED);
        row
    };
    let alone: Vec<u32> = ROWS.into_iter().flatten().flat_map(window).collect();
    for trained in models().into_iter().flat_map(|model| [model.into(), with_rows(model)]) {
        let (loss, gradient) = loss_and_gradient(&mut engine(&trained, 1), &alone);
        let found = loss_and_gradient(&mut engine(&trained, 1), &packed());
        assert_near(&[found.0], &[loss], "loss");
        assert_near(&found.1, &gradient, "gradient");
        assert!(found == loss_and_gradient(&mut engine(&trained, 3), &packed()), "threads changed the bits");
    }
}

#[test]
fn masked_tokens_are_not_counted_as_predictions() {
    let mut engine = engine(&models()[0].into(), 1);
    assert_eq!(engine.score(Batch::Tokens(&[PADDING; WINDOW + 1])).unwrap().predictions, 0);
    // A conversation of n tokens has n - n / 3 - 2 learned ones.
    assert_eq!(engine.score(Batch::Tokens(&packed())).unwrap().predictions, 45 + 2 + 42 + 4 + 93);
}

#[test]
fn token_rows_have_the_gradient_of_those_rows_in_the_merged_model() {
    for model in models() {
        let trained = with_rows(model);
        let (mut adapted, mut whole) = (engine(&trained, 1), engine(&model.into(), 1));
        whole.write(0..model.parameter_count(), &trained.merged(base(&trained), adapted.parameters()));
        let (loss, found) = loss_and_gradient(&mut adapted, &packed());
        let (expected_loss, expected) = loss_and_gradient(&mut whole, &packed());
        assert_near(&[loss], &[expected_loss], "loss");
        let layout = trained.token_layout().unwrap();
        for (table, rows) in model.family.token_tables().into_iter().zip([layout.embedding, layout.head]) {
            let expected = [1, 2, 65, 66].map(|token| &expected[table.start + 32 * token..][..32]).concat();
            assert_near(&found[rows], &expected, "token rows");
        }
    }
    for tokens in [[1..3, 2..4], [0..1, 66..68]] {
        assert!(with_rows(models()[0]).with_token_rows(tokens).check().is_err());
    }
}

#[test]
fn cached_logits_are_those_of_a_whole_pass() {
    let text: Vec<u32> = (0..300).map(|at| (at * at % VOCABULARY) as u32).collect();
    let other = [&text[..40], &[7, 7, 7]].concat();
    for model in models() {
        let model = LanguageShape { window: 300, ..model };
        for (trained, threads) in [(model.into(), 1), (model.into(), 3), (with_rows(model), 1)] {
            let (cached, mut plain) = (engine(&trained, threads), engine(&trained, 1));
            let mut decoding = Decoding::new(&cached, 1000).unwrap();
            // One token, several chunks, one more, the same again, and a text that branches off.
            for context in [&text[..1], &text[..299], &text, &text, &other] {
                assert_near(
                    &decoding.logits(context).unwrap(),
                    &plain.logits_last(context).unwrap(),
                    "logits",
                );
            }
            assert!(matches!(decoding.logits(&[0; 301]), Err(EngineError::TokenCount { .. })));
        }
    }
}

#[test]
fn generation_continues_beyond_the_window() {
    let greedy = Sampling { temperature: 0.0, ..Sampling::default() };
    let mut engine = engine(&LanguageShape { window: 8, ..models()[0] }.into(), 1);
    let likeliest =
        |logits: Vec<f32>| (0..VOCABULARY).max_by(|a, b| logits[*a].total_cmp(&logits[*b])).unwrap() as u32;
    let mut text = vec![3, 1, 4];
    for _ in 0..12 {
        text.push(likeliest(engine.logits_last(&text[text.len().saturating_sub(8)..]).unwrap()));
    }
    assert_eq!(generate(&mut engine, &text[..3], 12, &greedy, |_| {}).unwrap(), text[3..]);
    // A long window moves by a quarter.
    let long: Vec<u32> = (0..301).map(|at| at % 61).collect();
    let expected = likeliest(Decoding::new(&engine, 300).unwrap().logits(&long[75..]).unwrap());
    assert_eq!(Generator::new(&engine, 1000, &greedy).unwrap().next_token(&long).unwrap(), expected);
}
