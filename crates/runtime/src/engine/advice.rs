//! Tells a volunteer if PyTorch is probably faster than the built-in engine, and how to install it on this system.

use std::path::Path;

use driftless_compute::DetectedGpu;

/// Whether Linux has an NVIDIA GPU, with or without a Vulkan driver.
pub(super) fn has_nvidia_device() -> bool {
    Path::new("/dev/nvidiactl").exists()
}

/// The advice for this machine, whose fastest GPU is `gpu` as far as the built-in engine can tell.
pub fn pytorch(gpu: Option<&DetectedGpu>) -> Option<String> {
    let name = if has_nvidia_device() { "NVIDIA" } else { &gpu?.adapter.name };
    pytorch_on(name, std::env::consts::OS, std::env::consts::ARCH)
}

/// On NVIDIA's GPUs, PyTorch has instructions that WGSL cannot reach.
fn pytorch_on(gpu: &str, system: &str, architecture: &str) -> Option<String> {
    let is_nvidia =
        ["nvidia", "geforce", "quadro", "tesla"].iter().any(|name| gpu.to_lowercase().contains(name));
    let install = match (system, architecture) {
        // CUDA does not exist for the NVIDIA GPUs of old Macs.
        ("macos", _) => return None,
        ("linux", "x86_64") => "run `pip install torch`",
        _ => {
            "install its CUDA build with the command from https://pytorch.org/get-started/locally/ (PyPI's build for this system \
             may lack CUDA; `pip uninstall torch` removes it)"
        }
    };
    is_nvidia.then(|| {
        format!(
            "PyTorch probably trains a language model faster on an NVIDIA GPU. To use it, {install}. Then install \
             the Driftless wheel in the same environment, and run `pip install numpy safetensors accelerate peft transformers`. Its \
             `driftless` then chooses PyTorch"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pytorch_is_advised_for_nvidia_alone() {
        let names =
            ["NVIDIA GeForce RTX 3060", "Tesla T4", "AMD Radeon RX 7800 XT (RADV NAVI32)", "Apple M2"];
        assert_eq!(
            names.map(|name| pytorch_on(name, "linux", "x86_64").is_some()),
            [true, true, false, false]
        );
    }

    #[test]
    fn the_advised_build_has_cuda() {
        let advice = |system| pytorch_on("NVIDIA GeForce RTX 3060", system, "x86_64");
        assert!(advice("linux").unwrap().contains("pip install torch"));
        let windows = advice("windows").unwrap();
        assert!(windows.contains("pytorch.org") && !windows.contains("pip install torch"), "{windows}");
        assert_eq!(advice("macos"), None);
    }
}
