use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use super::destination::list;
use super::{Inputs, ModelFolder, OutputFile, OutputFolder};

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap()
}

fn names(folder: &Path) -> Vec<String> {
    let mut names: Vec<_> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn an_input_is_refused_under_every_name() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    fs::create_dir(at("session")).unwrap();
    fs::write(at("in.csv"), "rows").unwrap();
    fs::write(at("session/manifest"), "signed").unwrap();
    fs::hard_link(at("in.csv"), at("hard")).unwrap();
    symlink("in.csv", at("soft")).unwrap();
    symlink("session", at("linked")).unwrap();
    let inputs = Inputs::new([at("soft"), at("session"), at("missing")]);
    for name in
        ["in.csv", "./in.csv", "session/../in.csv", "hard", "soft", "session/manifest", "linked/manifest"]
    {
        let error = OutputFile::new(&at(name), &inputs).unwrap_err();
        assert!(error.to_string().contains("is an input"), "{name}: {error}");
    }
    for name in ["out.csv", "session/page.html"] {
        OutputFile::new(&at(name), &inputs).unwrap().write(b"new").unwrap();
        assert_eq!(read(at(name)), "new");
    }
}

#[test]
fn a_stream_changes_nothing_until_it_is_committed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("out.csv");
    fs::write(&path, "old").unwrap();
    let stream = || {
        let mut stream = OutputFile::new(&path, &Inputs::default()).unwrap().stream().unwrap();
        stream.write_all(b"new").unwrap();
        assert_eq!((read(&path), names(folder.path())), ("old".into(), vec!["out.csv".into()]));
        stream
    };
    drop(stream());
    stream().commit().unwrap();
    assert_eq!((read(&path), names(folder.path())), ("new".into(), vec!["out.csv".into()]));
}

#[test]
fn links_and_modes_survive() {
    let folder = tempfile::tempdir().unwrap();
    let (link, target) = (folder.path().join("link"), folder.path().join("target"));
    symlink("target", &link).unwrap();
    OutputFile::new(&link, &Inputs::default()).unwrap().write(b"first").unwrap();
    fs::set_permissions(&target, Permissions::from_mode(0o600)).unwrap();
    OutputFile::new(&link, &Inputs::default()).unwrap().write(b"second").unwrap();
    assert!(link.is_symlink());
    assert_eq!(read(&target), "second");
    assert_eq!(target.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
#[cfg(target_os = "linux")]
fn an_open_descriptor_is_written_in_place() {
    use std::fs::File;
    use std::io::Read;
    use std::os::fd::AsRawFd;
    let write = |descriptor: i32| {
        let path = format!("/proc/self/fd/{descriptor}");
        OutputFile::new(path.as_ref(), &Inputs::default()).unwrap().write(b"rows").unwrap();
    };
    let (mut reader, writer) = std::io::pipe().unwrap();
    let mut file: File = tempfile::tempfile().unwrap();
    write(writer.as_raw_fd());
    write(file.as_raw_fd());
    drop(writer);
    let mut text = String::new();
    reader.read_to_string(&mut text).unwrap();
    file.read_to_string(&mut text).unwrap();
    assert_eq!(text, "rowsrows");
}

#[test]
fn a_folder_changes_only_when_all_its_files_are_complete() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path().join("model");
    let staged = |files: &[&str], text: &str| {
        let folder = OutputFolder::new(&path).unwrap();
        files.iter().for_each(|name| fs::write(folder.staging().join(name), text).unwrap());
        folder
    };
    drop(staged(&["weights"], "failed"));
    assert!(names(parent.path()).is_empty());

    // The staging folder of a killed process.
    std::mem::forget(staged(&["half"], "killed"));
    staged(&["weights", "stale"], "first").commit(&Inputs::default(), |_| false).unwrap();
    assert_eq!(names(parent.path()), ["model"]);
    fs::write(path.join("notes"), "mine").unwrap();

    for input in ["weights", "stale"] {
        let inputs = Inputs::new([path.join(input)]);
        assert!(staged(&["config", "weights"], "refused").commit(&inputs, |_| false).is_err());
        assert_eq!(names(&path), [".driftless-files", "notes", "stale", "weights"]);
        assert_eq!(read(path.join("weights")), "first");
    }
    staged(&["weights"], "second").commit(&Inputs::default(), |_| false).unwrap();
    assert_eq!(names(&path), [".driftless-files", "notes", "weights"]);
    assert_eq!(read(path.join("weights")), "second");
}

/// The files of a complete model, a sharded one, an adapter, a tabular model and a script's weights.
const RESULTS: [&[&str]; 5] = [
    &[
        "model.safetensors",
        "config.json",
        "tokenizer.json",
        "README.md",
        "LICENSE",
        "additional_chat_templates/a.jinja",
    ],
    &["model-00001-of-00001.safetensors", "model.safetensors.index.json", "config.json", "README.md"],
    &["adapter_model.safetensors", "adapter_config.json", "tokenizer.json", "README.md"],
    &["model.onnx", "model.safetensors", "model.json", "README.md"],
    &["model.safetensors"],
];

fn put(folder: &Path, name: &str, text: &str) {
    fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
    fs::write(folder.join(name), text).unwrap();
}

fn save(path: &Path, files: &[&str], text: &str) -> std::io::Result<Vec<PathBuf>> {
    let folder = ModelFolder::new(path, Inputs::default())?;
    files.iter().for_each(|name| put(folder.staging(), name, text));
    folder.commit()
}

#[test]
fn in_any_order_of_results_and_edits_the_users_files_stay_and_no_two_results_mix() {
    let contents = |path: &Path| -> BTreeMap<String, String> {
        list(path).unwrap().into_iter().map(|name| (name.clone(), read(path.join(name)))).collect()
    };
    let all = [RESULTS.concat(), vec!["notes.txt", "data/rows.csv", "model.safetensors.bak"]].concat();
    let mut outcomes = [0; 2];
    for seed in 0..60_u8 {
        let (parent, mut mine) = (tempfile::tempdir().unwrap(), BTreeMap::new());
        let path = parent.path().join("model");
        for (step, draw) in
            blake3::hash(&[seed]).as_bytes()[..8].iter().map(|byte| usize::from(*byte)).enumerate()
        {
            let (text, before) = (step.to_string(), contents(&path));
            if draw % 4 == 0 {
                put(&path, all[draw / 4 % all.len()], &text);
                mine.insert(all[draw / 4 % all.len()].to_owned(), text);
                continue;
            }
            let files = RESULTS[draw / 4 % RESULTS.len()];
            let is_saved = save(&path, files, &text).is_ok();
            let mut expected: BTreeMap<_, _> =
                files.iter().map(|name| (name.to_string(), text.clone())).collect();
            expected.extend(mine.clone());
            assert_eq!(contents(&path), if is_saved { expected } else { before }, "seed {seed}");
            let has = |part: &str| mine.keys().any(|name| name.contains(part) && !name.ends_with(".bak"));
            let has_weights = has("model") || has("adapter_");
            assert!(if is_saved { !has_weights } else { has_weights || has(".j") }, "seed {seed}");
            outcomes[usize::from(is_saved)] += 1;
        }
    }
    assert!(outcomes.iter().all(|count| *count > 50), "{outcomes:?}");
}

#[test]
fn an_export_of_an_earlier_release_is_replaced_unless_its_weights_are_newer_than_its_card() {
    for (age, is_replaced) in [(100, true), (300, false)] {
        let folder = tempfile::tempdir().unwrap();
        let card = "<!-- `driftless export` writes this file anew as long as this line is in it. -->";
        for (name, text, seconds) in [("model.safetensors", "old", age), ("README.md", card, 200)] {
            put(folder.path(), name, text);
            let file = fs::File::options().write(true).open(folder.path().join(name)).unwrap();
            file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds)).unwrap();
        }
        assert_eq!(save(folder.path(), RESULTS[2], "new").is_ok(), is_replaced);
        assert_eq!(folder.path().join("model.safetensors").exists(), !is_replaced);
    }
}

#[test]
fn a_record_gives_no_right_to_files_outside_its_folder() {
    let parent = tempfile::tempdir().unwrap();
    let (path, hash) = (parent.path().join("model"), blake3::hash(b"mine"));
    put(parent.path(), "other/file", "mine");
    put(&path, ".driftless-files", &format!("{hash}  ../other/file\n{hash}  link/file\n"));
    symlink("../other", path.join("link")).unwrap();
    save(&path, RESULTS[4], "new").unwrap();
    assert_eq!(read(parent.path().join("other/file")), "mine");
    assert!(OutputFile::new(&path.join("model.safetensors"), &Inputs::default()).is_err());
}
