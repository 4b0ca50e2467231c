//! Follows the guide to a study, with a folder for each hospital.

use std::process::{Command, Stdio};

use driftless_protocol::Hash;
use driftless_tests::peers::program::{Outcome, Running, path};

use super::root;

/// Patients whose hazard the drug halves.
fn patients(site: &str) -> String {
    let row = |patient: u32| {
        let [age, drug, stage, time, censored, ..] =
            Hash::of(format!("{site}{patient}").as_bytes()).0.map(|byte| (f64::from(byte) + 0.5) / 256.0);
        let (drug, stage) = (usize::from(drug > 0.5), (3.0 * stage) as usize);
        let (time, censored) =
            (-time.ln() * [20.0, 40.0][drug] / (0.5 + age) / (1.0 + stage as f64 / 2.0), 60.0 * censored);
        let (treatment, stage) = (["placebo", "drug"][drug], ["I", "II", "<i>III"][stage]);
        format!(
            "{:.0},{stage},{treatment},{:.1},{}\n",
            40.0 + 40.0 * age,
            time.min(censored),
            u8::from(time < censored)
        )
    };
    std::iter::once("age,stage,treatment,months,died\n".to_owned()).chain((0..400).map(row)).collect()
}

#[test]
fn the_guide_leads_from_four_tables_to_the_page() {
    let (folder, mut nodes) = (tempfile::tempdir().unwrap(), Vec::<Running>::new());
    let (guide, file) =
        (std::fs::read_to_string(root().join("docs/sites/tables.md")).unwrap(), |name: &str| {
            folder.path().join(name)
        });
    for (site, line) in guide.lines().filter_map(|line| line.split_once("$ driftless ")) {
        let table = format!("{site}.csv");
        if !file(&table).exists() {
            std::fs::write(file(&table), patients(site)).unwrap();
        }
        let mut command = Command::new(path());
        command
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .args(["--json", "--dir", site])
            .args(line.replace("patients.csv", &table).split(' '));
        if line.starts_with("new") || line.starts_with("join") {
            nodes.push(Running::of(command.args(["--listen", "127.0.0.1:0"])));
            if let [creator] = &mut nodes[..] {
                std::fs::write(
                    file("invitation.txt"),
                    creator.event("founded")["invitation"].as_str().unwrap(),
                )
                .unwrap();
            }
            continue;
        }
        nodes.iter_mut().for_each(|node| drop(node.until("the end", |line| line["last"] == true)));
        nodes.clear();
        let printed = Outcome::of(&mut command).done();
        if line.starts_with("eval study ") {
            let result: serde_json::Value = serde_json::from_str(printed.lines().last().unwrap()).unwrap();
            let ends = result["fit"]["terms"][3]["estimate"]["interval"]
                .as_array()
                .unwrap()
                .iter()
                .map(|end| end.as_f64().unwrap().exp());
            assert_eq!(Vec::from_iter(ends.map(|ratio| ratio > 0.5)), [false, true], "{result}");
        }
    }
    let [page, csv, predictions] = ["study.html", "cohort.csv", "predictions.csv"]
        .map(|name| std::fs::read_to_string(file(name)).unwrap());
    for part in [
        "cohort of all sites",
        "cohort of west",
        "drug against placebo",
        "Hazard ratios with",
        "By treatment",
        "Calibration",
        ">south<",
    ] {
        assert!(page.contains(part), "{part}");
    }
    assert!(page.matches("<svg").count() == 5 && !page.contains("<i>"));
    assert!(
        csv.contains("all sites,all rows,,,1600,") && predictions.contains("predicted log relative hazard")
    );
}
