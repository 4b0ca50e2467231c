//! Finds the workspace's programs, and builds them if necessary.

use std::env;
use std::io;
use std::path::PathBuf;
use std::process::Command;

/// The path of a program with the same target folder and profile as the running one. The programs of `packages` are
/// built first if it is missing, or if cargo started this process, since it may then be out of date.
pub(crate) fn program(name: &str, packages: &[&str]) -> io::Result<PathBuf> {
    // TARGET/PROFILE/deps/end_to_end-HASH or TARGET/PROFILE/driftless-measure
    let mut folder = env::current_exe()?;
    while folder.pop() && folder.ends_with("deps") {}
    let program = folder.join(name);
    // `./test` has already built everything. Building a part would select other features and recompile its dependencies.
    if env::var_os("DRIFTLESS_IS_BUILT").is_some() || program.is_file() && env::var_os("CARGO").is_none() {
        return Ok(program);
    }
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--quiet", "--bins", "--target-dir"]).args(folder.parent());
    build.args(packages.iter().flat_map(|package| ["--package", package]));
    build.args(folder.ends_with("release").then_some("--release")).current_dir(env!("CARGO_MANIFEST_DIR"));
    // Cargo sets these for what it runs, and dependencies whose build scripts read them would be rebuilt.
    for (name, _) in env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            build.env_remove(name);
        }
    }
    match build.status()?.success() {
        true => Ok(program),
        false => Err(io::Error::other(format!("{name} does not build"))),
    }
}
