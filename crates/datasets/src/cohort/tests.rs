//! Summarizes seeded tables, and compares their description with the rows.

use super::*;
use crate::encode::short_hash;
use crate::{Reading, SchemaOptions, Summary, TableError, describe, merge};

fn summarized(table: &str, options: SchemaOptions) -> Result<Summary, TableError> {
    let folder = tempfile::tempdir().unwrap();
    let files = [folder.path().join("rows.csv")];
    std::fs::write(&files[0], table).unwrap();
    let options = SchemaOptions {
        private: true,
        is_summary: true,
        gaps: driftless_protocol::agreed::manifest::Gaps::Filled,
        ..options
    };
    Ok(Summary::new(describe(&files, &options, &Reading::default())?.0, false))
}

/// A laboratory value with a long tail, a stage and an outcome. One in `rarity` rows lacks the value, has the last stage, or is ill.
fn patients(site: u64, rows: u64, rarity: u64) -> Vec<(Option<f64>, &'static str, &'static str)> {
    let patient = |row: u64| {
        let draw = |what: u64, below: u64| {
            short_hash([site, row, what].map(u64::to_le_bytes).as_flattened()) % below
        };
        let value = (1000.0 / (10 + draw(0, 300)) as f64).round() + site as f64;
        let stage = if draw(1, rarity) == 0 { "III" } else { ["I", "II"][draw(2, 2) as usize] };
        ((draw(3, rarity) > 0).then_some(value), stage, if draw(4, rarity) == 0 { "ill" } else { "well" })
    };
    (0..rows).map(patient).collect()
}

fn summary(rows: &[(Option<f64>, &str, &str)]) -> Summary {
    let line = |(value, stage, outcome): &(Option<f64>, &str, &str)| {
        format!("{},{stage},{outcome}\n", value.map_or(String::new(), |value| format!("{value:.1}")))
    };
    summarized(
        &format!("lab,stage,outcome\n{}", String::from_iter(rows.iter().map(line))),
        SchemaOptions::default(),
    )
    .unwrap()
}

#[test]
fn the_description_has_the_figures_of_the_pooled_rows() {
    let sites = [1, 2, 3].map(|site| patients(site, 700 * site, 4));
    let summaries = Vec::from_iter(
        sites.iter().zip(["a", "b", "c"]).map(|(rows, name)| (name.to_owned(), summary(rows))),
    );
    let records = Cohort::new(&merge(&summaries, true).unwrap().0, &summaries).unwrap().records();
    assert!(records.iter().all(|record| record[8] == "yes"));
    for (site, rows) in [("all sites", sites.concat()), ("b", sites[1].clone())] {
        for (outcome, class) in [("all rows", ""), ("outcome = ill", "ill")] {
            let rows = Vec::from_iter(rows.iter().filter(|row| row.2.starts_with(class)));
            let found = |column: &str, value: &str| {
                &records.iter().find(|record| record[..4] == [site, outcome, column, value]).unwrap()[4..]
            };
            let values = Vec::from_iter(rows.iter().filter_map(|row| row.0));
            let mean = values.iter().sum::<f64>() / values.len() as f64;
            let deviation = (values.iter().map(|value| (value - mean).powi(2)).sum::<f64>()
                / (values.len() - 1) as f64)
                .sqrt();
            let mut moments = found("lab", "")[2..4].iter().zip([mean, deviation]);
            assert!(moments.all(|(text, exact)| (text.parse::<f64>().unwrap() - exact).abs() < 0.06));
            assert_eq!(found("lab", MISSING)[0], (rows.len() - values.len()).to_string());
            assert_eq!(
                found("stage", "III")[0],
                rows.iter().filter(|row| row.1 == "III").count().to_string()
            );
        }
    }
}

#[test]
fn no_count_below_ten_is_shown_or_follows_from_a_margin() {
    let mut hidden = 0;
    for seed in 0..60 {
        let summary = summary(&patients(seed, 30 + 7 * seed, 5 + seed % 20));
        assert_eq!(summary.rows, summary.cohort.iter().map(|stratum| stratum.rows).sum::<u64>());
        for (stratum, figures) in summary
            .cohort
            .iter()
            .flat_map(|stratum| stratum.columns.values().map(move |figures| (stratum, figures)))
        {
            let shown = Vec::from_iter(
                figures
                    .counts
                    .values()
                    .filter_map(|count| if let Count::Exact(rows) = count { Some(*rows) } else { None }),
            );
            let (rest, unknown) =
                (stratum.rows - shown.iter().sum::<u64>(), figures.counts.len() - shown.len());
            assert!(
                shown.iter().all(|rows| *rows >= 10) && (rest == 0 || rest >= 10 && unknown >= 2),
                "seed {seed}: {stratum:?}"
            );
            hidden += unknown;
        }
    }
    assert!(hidden > 60);
}

#[test]
fn a_mean_that_one_record_dominates_is_withheld() {
    let mut rows = patients(1, 3000, 4);
    rows[0] = (Some(123_456.0), "I", "well");
    let means =
        Vec::from_iter(summary(&rows).cohort.iter().map(|stratum| stratum.columns["lab"].mean.is_some()));
    assert_eq!(means, [true, false]);
}

#[test]
fn survival_data_is_refused_until_it_is_declared_or_declined() {
    let table = |[time, event]: [&str; 2], values: [&str; 2]| {
        format!(
            "age,{time},{event}\n{}",
            String::from_iter((0..60).map(|at| format!(
                "{}.5,{}.5,{}\n",
                at % 13,
                at * 7 % 31,
                values[at % 2]
            )))
        )
    };
    let options = |label: &str, time: Option<&str>, event: Option<&str>| SchemaOptions {
        label: Some(label.into()),
        time: time.map(String::from),
        event: event.map(String::from),
        ..SchemaOptions::default()
    };
    for names @ [time, event] in [
        ["dtime", "death"],
        ["rfstime", "status"],
        ["OS.time", "OS"],
        ["AVAL", "CNSR"],
        ["fu_days", "died"],
        ["OS_MONTHS", "OS_STATUS"],
    ] {
        let rows = table(names, ["0", "1"]);
        for label in names {
            let refusal = summarized(&rows, options(label, None, None)).unwrap_err().to_string();
            assert!(refusal.contains(&format!("--time {time} --event {event}")), "{refusal}");
        }
        summarized(&rows, options(event, Some("none"), None)).unwrap();
        // A flag for censoring may mean the opposite of an event.
        assert_eq!(summarized(&rows, options(event, Some(time), None)).is_ok(), event != "CNSR");
    }
    for (names, values) in [
        (["lead_time", "status"], ["0", "1"]),
        (["Time", "Status"], ["good", "bad"]),
        (["time_in_hospital", "readmitted"], ["no", "yes"]),
    ] {
        summarized(&table(names, values), options(names[1], None, None)).unwrap();
    }
    let rows = table(["time", "status"], ["1", "2"]);
    assert!(
        summarized(&rows, options("status", Some("time"), None))
            .unwrap_err()
            .to_string()
            .contains("--event status=VALUE")
    );
    assert!(
        summarized(&rows, options("status", Some("time"), Some("2"))).unwrap().schema.time_column().is_some()
    );
}
