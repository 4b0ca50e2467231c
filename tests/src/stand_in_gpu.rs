//! Runs `driftless` on a stand-in for a real GPU. `tests/stand_in_gpu.c` lists the environment variables that describe it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::peers::program::{self, Outcome};

/// A Vulkan loader that presents Mesa's software renderer as a real GPU.
pub struct StandInGpu {
    folder: TempDir,
    renderer: PathBuf,
}

/// What programs have asked of the driver.
#[derive(Debug, Default)]
pub struct Log {
    /// A hash of each shader that was compiled.
    pub shaders: Vec<String>,
    /// The number of submissions to its queue.
    pub submissions: usize,
    /// The most memory that was allocated on the GPU.
    pub peak_device_bytes: u64,
    /// The most memory that was allocated, including the buffers for transfers.
    pub peak_bytes: u64,
}

impl StandInGpu {
    /// Compiles the loader. If this machine lacks what it needs, the running test is reported as skipped.
    pub fn build() -> Option<StandInGpu> {
        let names = [format!("lvp_icd.{}.json", std::env::consts::ARCH), "lvp_icd.json".into()];
        let renderer = names
            .iter()
            .map(|name| Path::new("/usr/share/vulkan/icd.d").join(name))
            .find(|path| path.exists());
        let Some(renderer) = renderer.filter(|_| Path::new("/usr/include/vulkan/vulkan.h").exists()) else {
            crate::skip("the stand-in GPU needs Linux, with Debian's mesa-vulkan-drivers and libvulkan-dev");
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/stand_in_gpu.c");
        // If it were unloaded, its name would lead to the real loader from then on.
        let flags = ["-shared", "-fPIC", "-Wl,-z,nodelete", "-ldl", "-o", "libvulkan.so.1"];
        Outcome::of(Command::new("cc").arg(source).args(flags).current_dir(folder.path())).done();
        Some(StandInGpu { folder, renderer })
    }

    /// A `driftless` command that sees only this GPU.
    pub fn command(&self) -> Command {
        let (mut command, folder) = (Command::new(program::path()), self.folder.path());
        // A core dump is deleted with the folder.
        command.current_dir(folder).env("LD_LIBRARY_PATH", folder).env("NODEVICE_SELECT", "1");
        command.env("VK_DRIVER_FILES", &self.renderer).env("VK_ICD_FILENAMES", &self.renderer);
        command.env("STAND_IN_LOG", folder.join("log")).env("STAND_IN_FAULT", folder.join("fault"));
        command
    }

    /// From now on the driver raises `signal` in a step, which is `list`, `compile` or `submit`. That includes running programs.
    pub fn raise_in(&self, step: &str, signal: i32) {
        fs::write(self.folder.path().join("fault"), format!("{step} {signal}")).unwrap();
    }

    /// Ends the fault of [`StandInGpu::raise_in`].
    pub fn repair(&self) {
        fs::remove_file(self.folder.path().join("fault")).unwrap();
    }

    /// What has happened since the last call.
    pub fn take_log(&self) -> Log {
        let (path, mut log) = (self.folder.path().join("log"), Log::default());
        for line in fs::read_to_string(&path).unwrap_or_default().lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["shader", hash] => log.shaders.push(hash.into()),
                ["submit"] => log.submissions += 1,
                ["memory", device, all] => {
                    log.peak_device_bytes = log.peak_device_bytes.max(device.parse().unwrap());
                    log.peak_bytes = log.peak_bytes.max(all.parse().unwrap());
                }
                _ => {}
            }
        }
        fs::write(path, "").unwrap();
        log
    }
}
