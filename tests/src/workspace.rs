//! Workspace rules, checked with `cargo metadata`: allowed dependencies, licences and versions.

use std::collections::{BTreeMap, BTreeSet};

use std::process::Command;

use serde::Deserialize;

/// The parts of `cargo metadata` output that are used here. The `cargo_metadata` crate would enable extra
/// serde features, so that tests and program could not share compiled dependencies.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    workspace_members: BTreeSet<String>,
    resolve: Resolve,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    id: String,
    license: Option<String>,
    dependencies: Vec<Dependency>,
    manifest_path: String,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    /// `dev`, `build`, or nothing.
    kind: Option<String>,
}

#[derive(Deserialize)]
struct Resolve {
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    id: String,
}

impl Metadata {
    fn members(&self) -> impl Iterator<Item = &Package> {
        self.packages.iter().filter(|package| self.workspace_members.contains(&package.id))
    }
}

impl Package {
    /// Major, minor, patch.
    fn numbers(&self) -> (u64, u64, u64) {
        let release = self.version.split(['-', '+']).next().unwrap();
        let numbers: Vec<u64> = release.split('.').map(|number| number.parse().unwrap()).collect();
        (numbers[0], numbers[1], numbers[2])
    }
}

/// Licences that may be in the product; one alternative of every expression must be among them.
const ALLOWED: [&str; 12] = [
    "MIT",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "ISC",
    "Zlib",
    "Unicode-3.0",
    "CC0-1.0",
    "MIT-0",
    "Unlicense",
    // File-level copyleft, which is fine for a library that is used unmodified.
    "MPL-2.0",
];

/// Versions below which there are known vulnerabilities.
const AT_LEAST: [(&str, (u64, u64, u64)); 4] = [
    ("quinn-proto", (0, 11, 15)),
    ("libp2p-gossipsub", (0, 49, 4)),
    ("yamux", (0, 13, 10)),
    ("libp2p-quic", (0, 13, 1)),
];

/// Two versions of one of these crates would have incompatible types.
const SINGLE: [&str; 6] =
    ["ed25519-dalek", "quinn-proto", "rustls", "libp2p-core", "libp2p-swarm", "libp2p-identity"];

fn metadata() -> Metadata {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml");
    let arguments = ["metadata", "--format-version", "1", "--locked", "--manifest-path", manifest];
    let said = Command::new(env!("CARGO")).args(arguments).output().unwrap();
    serde_json::from_slice(&said.stdout).unwrap()
}

/// Normal and build dependencies of a workspace member, by name.
fn dependencies(package: &Package) -> BTreeSet<&str> {
    let kept = package.dependencies.iter().filter(|dependency| dependency.kind.as_deref() != Some("dev"));
    kept.map(|dependency| dependency.name.as_str()).collect()
}

#[test]
fn members_depend_only_on_whom_they_may() {
    let metadata = metadata();
    let members: BTreeMap<&str, &Package> =
        metadata.members().map(|package| (package.name.as_str(), package)).collect();
    let forbidden: [(&str, &[&str]); 5] = [
        (
            "driftless-protocol",
            &["driftless-compute", "driftless", "tokio", "libp2p", "quinn", "wgpu", "sled", "rand", "rayon"],
        ),
        ("driftless-compute", &["driftless-protocol", "driftless", "tokio", "libp2p", "quinn", "sled"]),
        ("driftless-network", &["driftless-compute", "driftless", "driftless-runtime", "wgpu", "sled"]),
        ("driftless-bootstrap", &["driftless-compute", "driftless", "driftless-runtime", "wgpu", "sled"]),
        ("driftless-sim", &["driftless", "driftless-runtime", "tokio", "libp2p", "quinn", "sled"]),
    ];
    for (member, names) in forbidden {
        let found = dependencies(members[member]);
        for name in names {
            assert!(!found.contains(name), "{member} must not depend on {name}");
        }
    }
}

#[test]
fn members_take_every_dependency_from_the_version_table() {
    for package in metadata().members() {
        let text = std::fs::read_to_string(&package.manifest_path).unwrap();
        let sections = text.split("\n[").filter(|section| section.contains("dependencies]"));
        for line in sections.flat_map(|section| section.lines().skip(1)).filter(|line| line.contains('=')) {
            assert!(line.contains("workspace"), "{}: `{line}` has a version of its own", package.name);
        }
    }
}

#[test]
fn every_licence_is_allowed() {
    for package in metadata().packages {
        let expression = package.license.clone().unwrap_or_default();
        assert!(is_allowed(&expression), "{} {}: {expression}", package.name, package.version);
    }
}

/// An expression of SPDX with AND, OR, WITH and parentheses; `/` is an old form of OR.
fn is_allowed(expression: &str) -> bool {
    let text = expression.replace('/', " OR ");
    let text = text.trim();
    match split(text, " AND ").as_slice() {
        [_] => {}
        parts => return parts.iter().all(|part| is_allowed(part)),
    }
    match split(text, " OR ").as_slice() {
        [_] => {}
        parts => return parts.iter().any(|part| is_allowed(part)),
    }
    match text.strip_prefix('(').and_then(|text| text.strip_suffix(')')) {
        Some(inner) => is_allowed(inner),
        // Data files of Unicode; the same terms as Unicode-3.0 in an older wording.
        None => ALLOWED.contains(&text) || text == "Unicode-DFS-2016",
    }
}

/// Splits at an operator outside of parentheses.
fn split<'a>(text: &'a str, operator: &str) -> Vec<&'a str> {
    let (mut parts, mut depth, mut from) = (Vec::new(), 0, 0);
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'(' => depth += 1,
            b')' => depth -= 1,
            _ if depth == 0 && text[at..].starts_with(operator) => {
                parts.push(text[from..at].trim());
                from = at + operator.len();
            }
            _ => {}
        }
    }
    parts.push(text[from..].trim());
    parts
}

#[test]
fn the_lock_file_has_no_known_vulnerabilities_and_no_incompatible_duplicates() {
    let mut versions: BTreeMap<String, Vec<(u64, u64, u64)>> = BTreeMap::new();
    let metadata = metadata();
    let resolved: BTreeSet<_> = metadata.resolve.nodes.iter().map(|node| &node.id).collect();
    for package in metadata.packages.iter().filter(|package| resolved.contains(&package.id)) {
        versions.entry(package.name.clone()).or_default().push(package.numbers());
    }
    for (name, minimum) in AT_LEAST {
        let found = versions.get(name).unwrap_or_else(|| panic!("{name} is gone: mend this list"));
        assert!(found.iter().all(|version| *version >= minimum), "{name} {found:?} is below {minimum:?}");
    }
    for name in SINGLE {
        assert_eq!(versions.get(name).map(Vec::len), Some(1), "{name} must be there once");
    }
    assert!(versions["bincode"].iter().all(|version| version.0 == 2), "bincode 3.0.0 is a tombstone");
}

/// The protocol's layers from the bottom up; each may use those before it.
const ROOMS: [&str; 6] = ["basics", "model", "method", "agreed", "session", "planner"];

/// The code below a folder of the protocol, without comments and tests.
fn code_of(folder: &str) -> Vec<(String, String)> {
    code_in("protocol", folder)
}

/// The code below a folder of a workspace member, without comments and tests.
fn code_in(member: &str, folder: &str) -> Vec<(String, String)> {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../{member}/src/{folder}"));
    if path.is_file() {
        let text = std::fs::read_to_string(path).unwrap();
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        return vec![(folder.into(), lines.filter(|line| !line.trim().starts_with("//")).collect())];
    }
    let names = path.read_dir().unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names
        .filter(|name| !name.starts_with("tests"))
        .flat_map(|name| code_in(member, &format!("{folder}/{name}")))
        .collect()
}

#[test]
fn a_layer_of_the_protocol_uses_only_those_below_it() {
    for (floor, room) in ROOMS.iter().enumerate() {
        for (file, code) in code_of(room) {
            for path in code.split("crate::").skip(1) {
                let used = path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
                assert!(ROOMS[..=floor].contains(&used), "{file} uses crate::{used}");
            }
        }
    }
}

/// What every part of a session may use, from the bottom up.
const SESSION_BASE: [&str; 6] =
    ["message", "machines", "event.rs", "ground.rs", "context.rs", "readiness.rs"];
/// The parts of a session, from the bottom up.
const SESSION_PARTS: [&str; 7] =
    ["collect", "contribute", "one_byte", "decide", "follow", "participation", "restart"];

#[test]
fn a_module_of_a_session_uses_only_those_below_it() {
    let layers = [&SESSION_BASE[..], &SESSION_PARTS, &["flow", "obstacle.rs", "status.rs"]].concat();
    for (at, layer) in layers.iter().enumerate() {
        for (file, code) in code_of(&format!("session/{layer}")) {
            for above in layers[at + 1..].iter().map(|above| above.trim_end_matches(".rs")) {
                // Below the top of a module, `super` is that module, whose files may have any name.
                let is_top = file == format!("session/{layer}") || file == format!("session/{layer}/mod.rs");
                let outside = if is_top { "super" } else { "super::super" };
                let uses = |prefix: &str| code.contains(&format!("{prefix}::{above}::"));
                assert!(!uses("session") && !uses(outside), "{file} uses session::{above}");
            }
        }
    }
}

#[test]
fn no_part_of_a_session_is_given_the_whole() {
    for part in SESSION_PARTS {
        for (file, code) in code_of(&format!("session/{part}")) {
            assert!(!code.split(|c: char| !c.is_alphanumeric()).any(|word| word == "Session"), "{file}");
        }
    }
}

/// The modules of the runtime and of the node, each from the bottom up.
const LAYERS: [(&str, &[&str]); 2] = [
    ("crates/runtime", &["text.rs", "store", "privacy", "engine", "session", "offline"]),
    ("node", &["error.rs", "terminal", "pytorch", "inference", "states", "creation", "daemon", "cli"]),
];

#[test]
fn a_module_of_the_node_or_its_runtime_uses_only_those_below_it() {
    for (member, layers) in LAYERS {
        let names: Vec<_> = layers.iter().map(|layer| layer.trim_end_matches(".rs")).collect();
        for (file, _) in code_in(member, ".") {
            let module = file.split('/').nth(1).unwrap();
            let is_root = ["lib.rs", "main.rs"].contains(&module);
            assert!(is_root || layers.contains(&module), "add {module} to the layers of {member}");
        }
        // The error of a command can hold that of any module.
        for (at, layer) in layers.iter().enumerate().filter(|(_, layer)| **layer != "error.rs") {
            for (file, code) in code_in(member, layer) {
                for path in code.split("crate::").skip(1) {
                    let used = path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
                    assert!(!used.is_empty(), "{file}: import each module of the crate on a line of its own");
                    assert!(!names[at + 1..].contains(&used), "{member}: {file} uses crate::{used}");
                }
            }
        }
    }
}

#[test]
fn no_real_node_can_replace_the_outer_step() {
    for member in ["node", "crates/runtime", "crates/external-trainer", "crates/presets"] {
        for (file, code) in code_in(member, ".") {
            assert!(!code.contains("replace_outer_step"), "{member}: {file}");
        }
    }
}
