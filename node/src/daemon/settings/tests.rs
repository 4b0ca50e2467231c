//! Tests of storing settings and of their precedence.

use super::Settings;
use driftless_network::bandwidth::Rate;

#[test]
fn stored_settings_are_read_back_and_arguments_override_them() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("options.toml");
    assert_eq!(Settings::read(&path).unwrap(), Settings::default());
    let kept = Settings {
        listen: vec!["4001".into()],
        up: "3333B".parse().ok(),
        down: Some(Rate::UNLIMITED),
        device: "gpu:1".parse().ok(),
        gpu_share: "50%".parse().ok(),
        gpu_f16: Some(true),
        threads: Some(2),
        keep_history: Some(true),
        writes_per_day: Some(50_000_000_000),
        contribute: Some(false),
        stand: Some(true),
        ..Settings::default()
    };
    std::fs::write(&path, toml::to_string(&kept).unwrap()).unwrap();
    assert_eq!(Settings::read(&path).unwrap(), kept);
    let typed = Settings { threads: Some(5), ..Settings::default() };
    assert_eq!(typed.or(kept.clone()), Settings { threads: Some(5), ..kept });
}

#[test]
fn unknown_and_wrong_settings_name_the_file_and_the_line() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("options.toml");
    for (text, phrase) in [("threads = 3\nupp = 1", "upp"), ("\nup = \"fast\"", "fast"), ("\n= 1", "key")] {
        std::fs::write(&path, text).unwrap();
        let error = Settings::read(&path).unwrap_err().to_string();
        assert!(error.contains("options.toml: line 2") && error.contains(phrase), "{error}");
    }
}

#[test]
fn arguments_beat_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config.toml");
    std::fs::write(&path, "up = \"1Mbit\"\ndown = \"2Mbit\"\nthreads = 3\n").unwrap();
    let typed = Settings { up: "5Mbit".parse().ok(), ..Settings::default() };
    let config = typed.resolve(folder.path().to_owned()).unwrap();
    assert_eq!((config.caps.up.to_string(), config.caps.down.to_string()), ("5Mbit".into(), "2Mbit".into()));
    assert_eq!(config.compute.threads, 3);
}
