//! `driftless-measure pooled`: measures the test accuracy of three sites that train together on private tables.

use std::path::{Path, PathBuf};

use clap::Parser;
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::{self, Running, text};

/// Split each table into three sites and a test set, train on the sites, and print the test accuracy or R2.
#[derive(Parser)]
#[command(after_help = "Example:\n  driftless-measure pooled wine.csv --splits 20 --keep splits")]
pub struct Arguments {
    /// CSV files with a header and without quotes. The label column must be called target.
    #[arg(required = true)]
    tables: Vec<PathBuf>,
    /// Number of random splits per table.
    #[arg(long, default_value_t = 20)]
    splits: u64,
    /// The model to train.
    #[arg(long, default_value = "linear")]
    model: String,
    /// Number of training rows, counted over all epochs.
    #[arg(long, default_value_t = 122_880)]
    tokens: u64,
    /// Additional options for `driftless new`.
    #[arg(long, default_value = "", allow_hyphen_values = true)]
    options: String,
    /// Save each split in this folder, as TABLE-N-train.csv and TABLE-N-test.csv.
    #[arg(long)]
    keep: Option<PathBuf>,
}

/// Shares of the rows: the test set, and of the rest the second and third sites.
const TEST: f64 = 0.25;
const SECOND: f64 = 0.3;
const THIRD: f64 = 0.1;

/// Prints the mean score of each table. There is no bound.
pub fn run(arguments: &Arguments) -> Result<bool, Failure> {
    for table in &arguments.tables {
        let name = table.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let content = std::fs::read_to_string(table).map_err(Failure::system(table.display().to_string()))?;
        let mut scores = Vec::new();
        for split in 0..arguments.splits {
            scores.push(session(arguments, &name, &Split::new(&content, split), split));
            eprintln!("{name}, split {split}: {:.4}", scores[split as usize]);
        }
        let mean = scores.iter().sum::<f64>() / scores.len().max(1) as f64;
        println!("{name}: {mean:.4}, the mean of {} splits", scores.len());
    }
    Ok(true)
}

/// One table, split among the sites.
struct Split {
    sites: [String; 3],
    train: String,
    test: String,
}

impl Split {
    /// The second site has its columns reversed, and the third has the rows with the lowest values in the
    /// first column.
    fn new(content: &str, seed: u64) -> Split {
        let mut lines = content.lines();
        let header = lines.next().unwrap_or_default();
        let mut rows: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
        let mut state = seed;
        let mut random = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % below
        };
        (1..rows.len()).rev().for_each(|last| rows.swap(last, random(last + 1)));
        let share = |of: usize, share: f64| (of as f64 * share).round() as usize;
        let (test, train) = rows.split_at(share(rows.len(), TEST));
        let first = |row: &&str| row.split(',').next().and_then(|cell| cell.parse().ok()).unwrap_or(0.0_f64);
        let mut sorted = train.to_vec();
        sorted.sort_by(|a, b| first(a).total_cmp(&first(b)));
        let third = sorted[..share(train.len(), THIRD)].to_vec();
        let others: Vec<&str> = train.iter().filter(|row| !third.contains(row)).copied().collect();
        let (second, creator) = others.split_at(share(train.len(), SECOND));
        let table = |rows: &[&str]| [&[header], rows].concat().join("\n") + "\n";
        let reversed = |line: &str| line.split(',').rev().collect::<Vec<_>>().join(",") + "\n";
        let second = table(second).lines().map(reversed).collect();
        Split { sites: [table(creator), second, table(&third)], train: table(train), test: table(test) }
    }
}

/// Accuracy, or R2 where the label is a value.
fn session(arguments: &Arguments, name: &str, split: &Split, number: u64) -> f64 {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let put = |path: PathBuf, content: &str| {
        std::fs::write(&path, content).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        path
    };
    if let Some(keep) = &arguments.keep {
        std::fs::create_dir_all(keep).expect("a folder for the splits");
        put(keep.join(format!("{name}-{number}-train.csv")), &split.train);
        put(keep.join(format!("{name}-{number}-test.csv")), &split.test);
    }
    let test = put(folder.path().join("test.csv"), &split.test);
    let tables = split.sites.each_ref().map(|rows| rows.as_str());
    let paths = [0, 1, 2].map(|site| folder.path().join(site.to_string()));
    let files = [0, 1, 2].map(|site| put(folder.path().join(format!("{site}.csv")), tables[site]));
    let node = |site: usize| {
        let path: &Path = &paths[site];
        ["--data", text(&files[site]), "--dir", text(path), "--listen", "127.0.0.1:0", "--threads", "1"]
    };
    let tokens = arguments.tokens.to_string();
    let options = [
        "--private",
        "--start-with",
        "3",
        "--model",
        &arguments.model,
        "--tokens",
        &tokens,
        "--stop-at",
        &tokens,
    ];
    let new = ["new", "sites"]
        .into_iter()
        .chain(options)
        .chain(arguments.options.split_whitespace())
        .chain(node(0));
    let mut creator = Running::start(new);
    let invitation = creator.event("founded")["invitation"].as_str().expect("an invitation").to_owned();
    let join = |site| Running::start(["join", &invitation].into_iter().chain(node(site)));
    let mut others = [join(1), join(2)];
    creator.wait();
    for other in &mut others {
        other.wait();
    }
    let result =
        program::run(["--json", "eval", "sites", "--data", text(&test), "--dir", text(&paths[0])]).object();
    let quality = &result["quality"];
    quality["accuracy"].as_f64().or(quality["r2"].as_f64()).expect("the result has an accuracy or an R2")
}
