use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use naga::back::{hlsl, msl};
use naga::valid::{Capabilities, ValidationFlags, Validator};

use super::*;
use crate::gpu::Kernel;
use crate::gpu::engine::tests::{GPT, LLAMA, MLP, muon};
use crate::gpu::testing::{cooperative, gpu};
use crate::gpu::tuner::Bench;
use crate::model::{Adapters, DecoderShape, Family, LanguageShape};
use crate::optimizer::Sgd;

/// Sessions that need every kernel between them.
fn sessions() -> [(TrainedShape, Optimizer); 5] {
    let family = Family::Decoder(DecoderShape { hidden: 48, ..LLAMA.into() });
    let lora = LanguageShape { window: 16, adapters: Some(Adapters { rank: 4, alpha: 8 }), family };
    [
        (MLP.into(), Optimizer::Sgd(Sgd::default())),
        (MLP.into(), Optimizer::None),
        (GPT.into(), muon()),
        (DecoderShape { head_norms: true, ..LLAMA.into() }.into(), Optimizer::default()),
        (TrainedShape::from(lora).with_token_rows(Some(1..2)), Optimizer::default()),
    ]
}

/// The session with Muon has operands in f16, and matrix units. Those are slow to compile, so the others are in f32.
fn gpu_for(optimizer: Optimizer) -> Arc<Gpu> {
    if optimizer.muon().is_some() { cooperative() } else { gpu().clone() }
}

/// A kernel's text without its shapes.
fn code_of(kernel: &Kernel) -> String {
    kernel.source.lines().filter(|line| !line.starts_with("const ")).collect::<Vec<_>>().join("\n")
}

/// One kernel of each kind, with the first of the sessions whose self-test runs it.
fn kernels() -> Vec<(Kernel, TrainedShape, Optimizer)> {
    let found = Arc::new(Mutex::new(BTreeMap::new()));
    for (shape, optimizer) in sessions() {
        let (found, session) = (Arc::clone(&found), shape.clone());
        let recording = gpu_for(optimizer).compiling(move |kernel| {
            found.lock().unwrap().entry(code_of(kernel)).or_insert((
                kernel.clone(),
                session.clone(),
                optimizer,
            ));
            kernel.source.clone()
        });
        run(&recording, &shape, optimizer).unwrap();
    }
    found.lock().unwrap().values().cloned().collect()
}

/// The kernels that check others: the tuner's, and the probe of the matrix units.
fn checking_kernels() -> Vec<Kernel> {
    let found = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&found);
    let recording = cooperative().compiling(move |kernel| {
        noted.lock().unwrap().push(kernel.clone());
        kernel.source.clone()
    });
    recording.probe(recording.cooperative.unwrap()).unwrap();
    Bench::new(&recording, &[recording.array("values", 4).all()], 1.0);
    found.lock().unwrap().clone()
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    FlippedSign,
    SkippedTile,
    ZeroedOutput,
}

fn corrupted(source: &str, fault: Fault) -> String {
    if fault == Fault::SkippedTile {
        let main = source.find("fn main(").unwrap();
        let (head, body) = source.split_at(main + source[main..].find('{').unwrap() + 1);
        let group =
            head[main..].split_once("@builtin(workgroup_id) ").and_then(|(_, rest)| rest.split(':').next());
        return format!("{head} if all({} == vec3u()) {{ return; }} {body}", group.unwrap_or("vec3u()"));
    }
    let outputs = source.lines().filter_map(|line| line.split_once("read_write> ")?.1.split_once(": array<"));
    outputs.fold(source.to_owned(), |source, (name, kind)| {
        let kind = kind.strip_suffix(">;").unwrap();
        let result = match fault {
            Fault::ZeroedOutput => format!("{kind}()"),
            _ if kind == "u32" => "~value".into(),
            _ if source.contains(&format!("alias {kind} = u32;"))
                || source.contains(&format!("alias {kind} = vec2u;")) =>
            {
                format!("value ^ {kind}(0x80008000u)")
            }
            _ => "-value".into(),
        };
        let line = |line: &str| match line.trim_start().starts_with(&format!("{name}[")) {
            true if line.contains("*= ") => {
                format!("{line} {} = wrong_{name}({0});", line.split("*=").next().unwrap())
            }
            true if line.contains("= ") => {
                line.replacen("= ", &format!("= wrong_{name}("), 1).replacen(';', ");", 1)
            }
            _ => line.into(),
        };
        let lines: Vec<String> = source.lines().map(line).collect();
        format!("{}\nfn wrong_{name}(value: {kind}) -> {kind} {{ return {result}; }}\n", lines.join("\n"))
    })
}

#[test]
fn every_kernel_is_tested_and_translates_to_msl_and_hlsl() {
    let sources = kernels()
        .into_iter()
        .map(|(kernel, ..)| kernel)
        .chain(checking_kernels())
        .map(|kernel| kernel.source);
    // A device compiles only one of the two reductions.
    let [plain, subgroups] = [driftless_shaders::LANES, driftless_shaders::LANES_SUBGROUPS];
    let [scalars, vectors] = [driftless_shaders::COOPERATIVE_SCALARS, driftless_shaders::COOPERATIVE_VECTORS];
    let sources: BTreeSet<String> = sources
        .flat_map(|source| [source.replace(subgroups, plain), source.replace(plain, subgroups)])
        // Metal gets the arrays of scalars.
        .map(|source| source.replace(vectors, scalars))
        .collect();
    for file in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../shaders/src")).unwrap() {
        let path = file.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(
            path.ends_with("lib.rs")
                || text == vectors
                || sources.iter().any(|source| source.contains(&text)),
            "{path:?}"
        );
    }
    for source in sources {
        // Metal has only the smaller matrices, and Direct3D has none.
        let module = naga::front::wgsl::parse_str(
            &Kernel::new("", &[&source.replace("coop_mat16x16", "coop_mat8x8")]).unrolled(),
        )
        .unwrap();
        let info = Validator::new(
            ValidationFlags::all(),
            Capabilities::SUBGROUP | Capabilities::SHADER_FLOAT16 | Capabilities::COOPERATIVE_MATRIX,
        )
        .validate(&module)
        .unwrap();
        let metal = msl::Options { lang_version: (2, 4), ..Default::default() };
        let (_, translated) = msl::write_string(&module, &info, &metal, &Default::default()).unwrap();
        assert!(matches!(translated.entry_point_names[..], [Ok(_)]), "{source}");
        if source.contains(driftless_shaders::COOPERATIVE) {
            continue;
        }
        let direct3d = hlsl::Options { shader_model: hlsl::ShaderModel::V6_0, ..Default::default() };
        let pipeline = hlsl::PipelineOptions::default();
        let translated =
            hlsl::Writer::new(String::new(), &direct3d, &pipeline).write(&module, &info, None).unwrap();
        assert!(matches!(translated.entry_point_names[..], [Ok(_)]), "{source}");
    }
}

#[test]
#[ignore = "compiles hundreds of kernels; `./test long gpu-self-test` runs it"]
fn every_fault_in_every_kernel_is_refused() {
    let mut missed = Vec::new();
    let all = kernels();
    for (kernel, shape, optimizer) in &all {
        for fault in [Fault::FlippedSign, Fault::SkippedTile, Fault::ZeroedOutput] {
            // Zeros are this kernel's right output, with either sign.
            if kernel.name == "clear" && fault != Fault::SkippedTile {
                continue;
            }
            let code = code_of(kernel);
            let faulty = gpu_for(*optimizer).compiling(move |kernel| match code_of(kernel) == code {
                true => corrupted(&kernel.source, fault),
                false => kernel.source.clone(),
            });
            if run(&faulty, shape, *optimizer).is_ok() {
                missed.push(format!("{fault:?} in {} for {}", kernel.name, shape.shape().name()));
            }
            // A kernel that does not compile would be refused for another reason.
            naga::front::wgsl::parse_str(&corrupted(&kernel.source, fault)).unwrap();
            gpu().check().unwrap();
        }
    }
    println!("{} kernels", all.len());
    assert!(missed.is_empty(), "{missed:#?}");
}

#[test]
fn a_working_gpu_passes_for_a_gpt() {
    run(gpu(), &GPT.into(), Optimizer::default()).unwrap();
}

#[test]
fn a_working_gpu_passes_with_activations_of_16_bits_and_wide_heads() {
    let wide = DecoderShape { head_width: 128, biases: true, ..LLAMA.into() };
    run(&gpu().with_f16(), &wide.into(), muon()).unwrap();
}

#[test]
fn small_gradients_with_the_wrong_sign_are_refused() {
    let options = EngineOptions { threads: 1, batch: 1, optimizer: Optimizer::default() };
    let open = |_| Ok(gpu().compiling(|kernel| kernel.source.replace("LN_2 = 0.69", "LN_2 = -0.69")));
    let refused = GpuEngine::fitting(open, &GPT.into(), options, None, SharedBudget::UNLIMITED, |_| ())
        .unwrap_err()
        .to_string();
    assert!(refused.contains("failed its self-test (the gradient of"), "{refused}");
}

#[test]
fn matrix_units_with_a_wrong_product_are_refused() {
    let faulty = cooperative().compiling(|kernel| kernel.source.replace("vec2f(1.0)", "vec2f(1.0, 0.5)"));
    let units = faulty.cooperative.unwrap();
    assert_eq!(cooperative().probe(units), Ok(units));
    assert!(faulty.probe(units).unwrap_err().to_string().contains("its matrix units gave a wrong product"));
}

#[test]
fn a_gpu_that_goes_wrong_during_training_is_given_up() {
    let options = EngineOptions { threads: 1, batch: 1, optimizer: Optimizer::default() };
    let mut engine = GpuEngine::fitting(
        |_| Ok(gpu().with(|_| ())),
        &MLP.into(),
        options,
        None,
        SharedBudget::UNLIMITED,
        |_| (),
    )
    .unwrap();
    let batch = Batch::Rows { features: &[0.5; 13], labels: &[1] };
    engine.monitor.as_mut().unwrap().due = Instant::now();
    engine.begin_step(batch, 1e-3).unwrap();
    let monitor = engine.monitor.as_mut().unwrap();
    monitor.trial.there.program.passes.forward.remove(0);
    monitor.due = Instant::now();
    let error = engine.begin_step(batch, 1e-3).unwrap_err();
    assert!(matches!(error, EngineError::Gpu(GpuError::Failed { .. })), "{error}");
}
