//! `new --private` keeps the data on this machine, or is refused.

use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::manifest::{Manifest, Schema};
use driftless_tests::peers::program::{SMALL, run, text};

#[test]
fn private_is_honored_or_refused_on_every_route_to_a_manifest() {
    let folder = tempfile::tempdir().unwrap();
    let [table, plays, file, dir] =
        ["ward.csv", "plays.txt", "terms.toml", "data"].map(|name| folder.path().join(name));
    std::fs::write(&table, crate::sites::patients(["age", "dose", "risk"], 0..100, 40)).unwrap();
    std::fs::write(&plays, &driftless_compute::TINY_SHAKESPEARE[..40_000]).unwrap();
    let print =
        |more: &[&str]| run(["new", "next", "--print-manifest", "--dir", text(&dir)].iter().chain(more));
    for (data, model) in [(text(&table), "linear"), (text(&plays), SMALL)] {
        let shared = print(&["--data", data, "--model", model]).done();
        std::fs::write(&file, &shared).unwrap();
        let from_file = ["--manifest", text(&file), "--data", data, "--private"];
        print(&from_file).refused(2, &["--private", "terms.toml"]);
        assert!(print(&from_file[..4]).stderr.contains("receives a copy of"));

        let (before, rest) = shared.split_once("\n[data.").unwrap();
        let (_, after) = rest.split_once("\n[deadline]").unwrap();
        std::fs::write(&file, [before, "\n[deadline]", after].concat()).unwrap();
        let manifest = Manifest::from_toml(&print(&from_file).done()).unwrap();
        assert!(manifest.data.is_private() && Charter::new(manifest).unwrap().is_closed(), "{data}");
    }
    let open = print(&["--data", text(&table), "--private", "--open"]);
    assert!(open.stderr.contains("this session is open"), "{open:?}");

    let new = ["new", "ward", "--data", text(&table), "--stop-at", "1", "--dir", text(&dir)];
    run(new.iter().chain(&["--listen", "127.0.0.1:0", "--threads", "1"])).done();
    print(&["--from", "ward", "--stop-at", "1000000", "--private"]).refused(2, &["--private", "ward.csv"]);
}

#[test]
fn a_table_with_too_many_columns_is_not_trained_as_text() {
    let folder = tempfile::tempdir().unwrap();
    let table = folder.path().join("wide.csv");
    let row = |label: u32| format!("{}{label}\n", "1,".repeat(Schema::MAX_COLUMNS + 1));
    std::fs::write(&table, [0, 1, 0, 1].map(row).concat()).unwrap();
    let new = ["new", "wide", "--data", text(&table), "--print-manifest", "--dir", text(folder.path())];
    run(new).refused(2, &["wide.csv", "--model"]);
}

#[test]
fn names_of_people_stay_out_of_a_private_manifest() {
    let folder = tempfile::tempdir().unwrap();
    let table = folder.path().join("visits.csv");
    let row = |at: usize| {
        let patient = char::from(b'a' + (at % 20) as u8);
        format!("Patient {patient},{},{}\n", ["north", "south", "west"][at % 3], ["ill", "well"][at % 7 % 2])
    };
    std::fs::write(&table, format!("tag,unit,label\n{}", (0..100).map(row).collect::<String>())).unwrap();
    let new = ["new", "ward", "--data", text(&table), "--print-manifest", "--dir", text(folder.path())];
    assert!(run(new).done().contains("Patient a"));
    let private = run(new.iter().chain(&["--private"]));
    assert!(private.stderr.contains("could identify people"), "{private:?}");
    let manifest = private.done();
    assert!(!manifest.contains("Patient") && manifest.contains("north"), "{manifest}");
}
