//! Tests the documentation as a reader uses it: runs its commands as written, and follows its links and paths.

mod examples;
mod references;
mod study;

use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// The Markdown files of a folder, with their text.
fn pages(folder: &Path, with_subfolders: bool) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for path in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && with_subfolders {
            found.extend(pages(&path, true));
        } else if path.extension() == Some("md".as_ref()) {
            found.push((path.clone(), std::fs::read_to_string(path).unwrap()));
        }
    }
    found
}

fn documents() -> Vec<(PathBuf, String)> {
    let beside_the_code = ["protocol/spec", "crates/external-trainer", "tests", "release"]
        .map(|folder| pages(&root().join(folder), false));
    [pages(root(), false), pages(&root().join("docs"), true), beside_the_code.concat()].concat()
}

/// Whether a heading of `page` has this anchor, by GitHub's rule: lower case, hyphens for spaces, no punctuation.
fn has_anchor(page: &Path, anchor: &str) -> bool {
    let text = std::fs::read_to_string(page).unwrap();
    text.lines().filter(|line| line.starts_with('#')).any(|line| {
        let title = line.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
        title.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "") == anchor
    })
}

#[test]
fn every_document_is_linked_and_every_link_and_path_is_there() {
    let index = read("docs/README.md");
    assert!(read("README.md").contains("](docs/README.md)"));
    for (page, text) in documents() {
        let name = page.strip_prefix(root()).unwrap().to_str().unwrap();
        let link = name.strip_prefix("docs/").map_or(format!("../{name}"), String::from);
        assert!(
            name.ends_with("README.md") || index.contains(&format!("]({link})")),
            "the index lacks {name}"
        );
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            assert!(target.exists(), "{name}: {link}");
            assert!(anchor.is_empty() || has_anchor(&target, anchor), "{name}: {link}");
        }
        for quoted in text.split('`').skip(1).step_by(2).filter(|quoted| !quoted.contains([' ', '*'])) {
            let is_crate = |first| first != ".." && root().join(first).join("src").is_dir();
            let is_ours = quoted
                .split_once('/')
                .is_some_and(|(first, _)| ["docs", "crates"].contains(&first) || is_crate(first));
            assert!(!is_ours || root().join(quoted).exists(), "{name}: {quoted}");
        }
    }
}

fn read(name: &str) -> String {
    std::fs::read_to_string(root().join(name)).unwrap()
}

#[test]
fn the_guides_name_no_rules() {
    let folders = ["start", "volunteers", "organizers", "sites"]
        .map(|name| pages(&root().join("docs").join(name), true));
    let guides = folders.concat().into_iter().map(|(_, text)| text);
    let guides: String = guides.chain(["README.md", "docs/research/experiments.md"].map(read)).collect();
    assert!(!guides.contains("`rules`"));
}
