//! Tests shared kernels, recomputed activations and mapped base models against the plain passes of one thread, which
//! `gradient_tests` checks against their definition.

use super::passes::Passes;
use super::pool::Pool;
use super::tuning_tests::{assert_near, base, engine, loss_and_gradient, models, packed, with_rows};
use super::{Batch, CpuEngine, LARGE_WIDTH};
use crate::cpu::matmul::mixed::Kernel;
use crate::cpu::tasks::Mode;
use crate::cpu::{Activations, Keep, Sizes};
use crate::engine::EngineOptions;
use crate::huggingface::{MappedModel, Quantization, save_weights};
use crate::model::{DecoderShape, Family, GptShape, LanguageShape, Shape, TrainedShape};
use crate::optimizer::{AdamW, Muon, Optimizer};

/// Both families, whole and with LoRA.
fn trained(models: [LanguageShape; 2]) -> impl Iterator<Item = TrainedShape> {
    models.into_iter().flat_map(|model| [model.into(), with_rows(model)])
}

/// [`models`] with the width of a large model, and with every option of a decoder.
fn large() -> [LanguageShape; 2] {
    models().map(|model| {
        let family = match model.family {
            Family::Gpt(gpt) => Family::Gpt(GptShape { layers: 1, width: LARGE_WIDTH, ..gpt }),
            Family::Decoder(decoder) => Family::Decoder(DecoderShape {
                width: LARGE_WIDTH + 8,
                hidden: 300,
                heads: 6,
                kv_heads: 2,
                biases: true,
                head_norms: true,
                ..decoder
            }),
        };
        LanguageShape { family, ..model }
    })
}

/// An engine whose parameters are small enough for a wide model.
fn wide_engine(trained: &TrainedShape, threads: usize) -> CpuEngine {
    let mut engine = engine(trained, threads);
    engine.parameters.iter_mut().for_each(|value| *value *= 0.2);
    engine.set_base(base(trained).iter().map(|value| value * 0.2).collect::<Vec<_>>().into());
    engine
}

#[test]
fn threads_share_one_set_of_activations_and_change_no_bit() {
    let tokens = packed().repeat(2);
    for trained in trained(large()) {
        let [mut one, mut three, mut plain] = [1, 3, 1].map(|threads| wide_engine(&trained, threads));
        plain.pool = Pool::Caller(Mode::Whole);
        assert_eq!((three.workers.len(), three.shards.len()), (1, 2));
        let (loss, gradient) = loss_and_gradient(&mut one, &tokens);
        assert!(loss_and_gradient(&mut three, &tokens) == (loss, gradient.clone()));
        let (plain_loss, plain_gradient) = loss_and_gradient(&mut plain, &tokens);
        assert_near(&[loss], &[plain_loss], "the loss");
        assert_near(&gradient, &plain_gradient, "the gradient");
    }
}

#[test]
fn threads_share_muon_and_change_no_bit() {
    let optimizer = Optimizer::Muon { muon: Muon::new(1.0), adamw: AdamW::default() };
    for model in large() {
        let gradient = base(&with_rows(model));
        let [one, three, plain] = [(1, true), (3, true), (1, false)].map(|(threads, is_split)| {
            let mut engine =
                CpuEngine::new(Shape::from(model), EngineOptions { threads, batch: 1, optimizer })
                    .unwrap()
                    .in_f32();
            if !is_split {
                engine.pool = Pool::Caller(Mode::Whole);
            }
            engine.apply_gradient(&gradient, 1.0).unwrap();
            engine.parameters().to_vec()
        });
        assert!(one == three);
        assert_near(&one, &plain, "the parameters");
    }
}

#[test]
fn more_threads_than_shards_share_a_narrow_model_and_change_no_bit() {
    let optimizer = Optimizer::Muon { muon: Muon::new(1.0), adamw: AdamW::default() };
    for (width, kernel) in [(128, None), (192, Some(Kernel::EMULATED)), (192, Kernel::int16())] {
        let shape = GptShape { layers: 1, heads: 4, width, context: 70, vocabulary: 67 };
        let tokens: Vec<u32> = (0..7 * 71).map(|at| at * at % 67).collect();
        let [one, others @ ..] = [1, 2, 3, 5, 16].map(|threads| {
            let mut engine = CpuEngine::new(shape, EngineOptions { threads, batch: 7, optimizer }).unwrap();
            assert!(engine.pool.install(crate::cpu::tasks::are_split));
            engine.mixed = kernel;
            engine.write(0..shape.parameter_count(), &crate::rng::initialise(shape, 1));
            let steps = [(); 2].map(|()| engine.step(Batch::Tokens(&tokens), 0.01).unwrap().loss);
            (steps, engine.loss(Batch::Tokens(&tokens)).unwrap(), engine.parameters().to_vec())
        });
        assert!(others.iter().all(|other| *other == one), "width {width}");
    }
}

#[test]
fn mixed_precision_changes_a_gradient_slightly_and_no_validation_loss() {
    let norm = |values: &mut dyn Iterator<Item = f32>| values.map(|value| value * value).sum::<f32>().sqrt();
    let tokens = packed();
    for trained in trained(large()) {
        let [mut plain, mut one, mut three] = [1, 1, 3].map(|threads| wide_engine(&trained, threads));
        let (_, exact) = loss_and_gradient(&mut plain, &tokens);
        // An operand is off by up to 2^-8 or about 2^-11 of its value, and a gradient passes through about ten products.
        for (kernel, errors) in [(Kernel::int16(), 1e-5..2e-3), (Some(Kernel::EMULATED), 1e-4..1e-2)] {
            [one.mixed, three.mixed] = [kernel; 2];
            let (_, rounded) = loss_and_gradient(&mut one, &tokens);
            assert!(loss_and_gradient(&mut three, &tokens).1 == rounded);
            let error =
                norm(&mut exact.iter().zip(&rounded).map(|(a, b)| a - b)) / norm(&mut exact.iter().copied());
            assert!(errors.contains(&error) || kernel.is_none(), "{error}");
        }
        assert_eq!(one.loss(Batch::Tokens(&tokens)).unwrap(), plain.loss(Batch::Tokens(&tokens)).unwrap());
    }
}

#[test]
fn recomputed_activations_change_no_bit() {
    for trained in trained(models()).chain(trained(large())) {
        let mut engine = wide_engine(&trained, 1);
        let kept = loss_and_gradient(&mut engine, &packed());
        let Passes::Text(text) = &mut engine.workers[0].passes else { panic!("a language model") };
        let sizes = Sizes::from(&trained.shape().language().unwrap());
        text.activations = Activations::new(sizes, text.activations.rows, Keep::Inputs);
        assert!(loss_and_gradient(&mut engine, &packed()) == kept);
    }
}

#[test]
fn a_mapped_base_trains_like_its_values_in_f32() {
    let folder = tempfile::tempdir().unwrap();
    let (source, saved) = (folder.path().join("source"), folder.path().join("saved"));
    for model in models().into_iter().chain(large()) {
        let (trained, whole) = (with_rows(model), Shape::from(model));
        let original: Vec<f32> = base(&trained).iter().map(|value| value * 0.2).collect();
        save_weights(&source, &whole, &original).unwrap();
        // Values are at most 0.06, and the largest gap between two NF4 levels is 0.304.
        for (quantization, most) in
            [(None, 0.0), (Some(Quantization::Int8), 0.06 / 253.0), (Some(Quantization::Nf4), 0.06 * 0.152)]
        {
            let mapped =
                MappedModel::of_file(&source, &whole).unwrap().save_base(&saved, 0, quantization).unwrap();
            let values = mapped.parameters().unwrap();
            let error = values.iter().zip(&original).map(|(a, b)| (a - b).abs()).fold(0.0, f32::max);
            assert!(error <= most && error >= most / 2.0, "{quantization:?}: {error}");
            let mut engine = wide_engine(&trained, 2);
            engine.set_base(values.into());
            let (_, expected) = loss_and_gradient(&mut engine, &packed());
            let logits = engine.logits_last(&[3, 1, 4]).unwrap();
            engine.map_base(mapped.into());
            assert_near(&loss_and_gradient(&mut engine, &packed()).1, &expected, "the gradient");
            assert_near(&engine.logits_last(&[3, 1, 4]).unwrap(), &logits, "the logits");
        }
    }
}
