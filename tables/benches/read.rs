//! Measures the time and memory that reading a large table takes: `cargo bench -p driftless-tables`.

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Instant;

use driftless_tables::{SchemaOptions, describe, read};

const COLUMNS: usize = 50;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    for rows in [200_000, 1_000_000] {
        let path = folder.path().join(format!("{rows}.csv"));
        write(&path, rows)?;
        let megabytes = std::fs::metadata(&path)?.len() as f64 / 1e6;
        let files: [PathBuf; 1] = [path];
        let begin = Instant::now();
        let schema = describe(&files, &SchemaOptions::default())?.schema;
        let described = begin.elapsed().as_secs_f64();
        let begin = Instant::now();
        let table = read(&files, &schema)?;
        let seconds = begin.elapsed().as_secs_f64();
        let values = table.features.len() as f64 * 4e-6;
        println!(
            "{rows} rows of {COLUMNS} columns, {megabytes:.0} MB: read in {seconds:.2} s ({:.0} MB/s), described in {described:.2} s; \
             {values:.0} MB of values, {} at most in memory",
            megabytes / seconds,
            most_memory().unwrap_or_else(|| "an unknown number".into()),
        );
    }
    Ok(())
}

/// Numbers with three decimals, and a label that follows from the first two.
fn write(path: &Path, rows: usize) -> std::io::Result<()> {
    let mut file = BufWriter::new(std::fs::File::create(path)?);
    let names: Vec<String> = (0..COLUMNS).map(|column| format!("c{column}")).collect();
    writeln!(file, "{},label", names.join(","))?;
    let mut state = 1_u64;
    let mut draw = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % 100_000
    };
    for _ in 0..rows {
        let mut sum = 0;
        for column in 0..COLUMNS {
            let value = draw();
            sum += if column < 2 { value } else { 0 };
            write!(file, "{}.{:03},", value / 1000, value % 1000)?;
        }
        writeln!(file, "{}", u8::from(sum > 100_000))?;
    }
    file.flush()
}

/// The peak memory of this process, if the system reports it as Linux does.
fn most_memory() -> Option<String> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kilobytes: f64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(format!("{:.0} MB", kilobytes * 1.024e-3))
}
