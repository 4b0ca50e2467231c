use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use super::{Inputs, OutputFile, OutputFolder};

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
    staged(&["weights", "stale", "notes"], "first").commit(&Inputs::default(), |_| false).unwrap();
    assert_eq!(names(parent.path()), ["model"]);

    for input in ["weights", "stale"] {
        let inputs = Inputs::new([path.join(input)]);
        assert!(staged(&["config", "weights"], "refused").commit(&inputs, |name| name == "stale").is_err());
        assert_eq!(names(&path), ["notes", "stale", "weights"]);
        assert_eq!(read(path.join("weights")), "first");
    }
    staged(&["weights"], "second").commit(&Inputs::default(), |name| name != "notes").unwrap();
    assert_eq!(names(&path), ["notes", "weights"]);
    assert_eq!(read(path.join("weights")), "second");
}
