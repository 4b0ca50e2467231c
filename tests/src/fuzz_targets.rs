//! The `fuzz` crate is outside the workspace, so nothing else notices when it falls out of step with the crates that it calls.

use std::fs;
use std::path::Path;

#[test]
fn targets_and_bodies_match() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
    let (manifest, mut bodies) = (read("fuzz/Cargo.toml"), 0);
    let members = [
        ("protocol", "protocol"),
        ("crates/network", "network"),
        ("crates/datasets", "datasets"),
        ("simulations", "sim"),
    ];
    for (folder, member) in members {
        for line in read(&format!("{folder}/src/fuzz.rs")).lines() {
            let Some(name) = line.strip_prefix("pub fn ") else { continue };
            let name = name.strip_suffix("(data: &[u8]) {").unwrap();
            let target = format!("fuzz_targets/{name}.rs");
            assert!(
                read(&format!("fuzz/{target}")).contains(&format!("driftless_{member}::fuzz::{name}(data)"))
            );
            assert!(manifest.contains(&target), "fuzz/Cargo.toml lacks {target}");
            bodies += 1;
        }
    }
    assert_eq!(fs::read_dir(root.join("fuzz/fuzz_targets")).unwrap().count(), bodies);
}
