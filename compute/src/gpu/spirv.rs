//! Writes the main kernels as SPIR-V, for `./test long gpu-compilers`.

use std::path::PathBuf;

use naga::back::spv;
use naga::valid::{Capabilities, ValidationFlags, Validator};

use super::attention::{Attention, Passed};
use super::cooperative::Cooperative;
use super::epilogue::Epilogue;
use super::matmul::Product;
use super::tiles::{Tile, Tiling};
use super::{Gpu, Kernel};

/// Translates a kernel without checks, as a release build does.
fn write(kernel: &Kernel, variant: &str) {
    let module = naga::front::wgsl::parse_str(&kernel.source).unwrap();
    let info = Validator::new(ValidationFlags::all(), Capabilities::all()).validate(&module).unwrap();
    let options = spv::Options {
        lang_version: (1, 6),
        force_loop_bounding: false,
        emit_int_div_checks: false,
        zero_initialize_workgroup_memory: spv::ZeroInitializeWorkgroupMemoryMode::None,
        ..Default::default()
    };
    let folder = PathBuf::from(std::env::var_os("SPIRV_FOLDER").expect("SPIRV_FOLDER is set"));
    let (name, words) =
        (format!("{}, {variant}", kernel.name), spv::write_vec(&module, &info, &options, None).unwrap());
    std::fs::write(folder.join(format!("{name}.spv")), bytemuck::cast_slice(&words)).unwrap();
}

#[test]
#[ignore = "only writes files"]
fn kernels_are_written() {
    let gpu = Gpu::checking(wgpu::Limits::default(), wgpu::Features::SUBGROUP)
        .with(|gpu| gpu.cooperative = Some(Cooperative { unit: 16, threads: 256 }));
    let writing = |variant: String| {
        gpu.compiling(move |kernel| {
            write(kernel, &variant);
            kernel.source.clone()
        })
    };
    let array = gpu.array("any", 4);
    let (any, product) = (array.all(), Product::new(8192, 3072, 768));
    for tile in [Tile::Floats(128), Tile::Floats(64), Tile::Floats(32), Tile::Cooperative] {
        for (name, product, epilogue) in [
            ("forward", product, Epilogue::Gelu { expanded: any, bias: any, active: any }),
            ("backward", product.b_transposed(), Epilogue::Replace { into: any, scale: 1.0 }),
            ("gated", product.b_transposed(), Epilogue::SwiGlu { expanded: any, active: any }),
            ("gated backward", product, Epilogue::SwiGluBackward { into: any, expanded: any, active: any }),
            (
                "weights",
                Product::new(768, 3072, 8192).a_transposed(),
                Epilogue::WithSums { into: any, sums: any },
            ),
        ] {
            product.dispatch_with(&writing(name.into()), Tiling::whole(tile), any, any, epilogue);
        }
    }
    for depth in [16, 32, 48, 64, 80, 96, 128] {
        let attention =
            Attention { sequences: 2, length: 1024, heads: 12, key_heads: 4, depth, rotated: depth };
        let passed = Passed { qkv: any, firsts: any, outputs: any, logarithms: any, output_gradients: any };
        let gpu = writing(format!("heads of {depth}"));
        attention.forward(&gpu, any, any, any, any);
        attention.backward(&gpu, passed, Some(any), any, any);
    }
}
