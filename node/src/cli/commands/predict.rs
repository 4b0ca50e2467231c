//! `driftless predict`: writes a table's rows together with the model's predictions.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use driftless_datasets::{Cell, Encoder, Sheet};
use driftless_output::{Inputs, OutputFile, Stream, printable, without_formula};
use driftless_protocol::agreed::manifest::Target;
use serde_json::{Map, Value, json};

use super::EarlierFlags;
use super::eval::load_built_in;
use crate::cli::flags::TableFileFlags;
use crate::daemon::settings::threads;
use crate::error::CommandError;
use crate::inference::table::{ROWS, TrainedTable};
use crate::states::earlier::result_at;
use crate::terminal::files;
use crate::terminal::output::Output;
use driftless_runtime::engine::predictor::Predictor;

/// Run a session's latest model on a table, and write each row with its prediction.
#[derive(Debug, Clone, Default, Args)]
#[command(after_help = "Example: driftless predict ward new.csv --out predictions.csv")]
pub(crate) struct Options {
    /// The session's name or a prefix of its id, or the path of a data folder, a session folder or a table's export.
    pub session: String,
    /// A table with the session's columns. The label column is optional.
    pub file: PathBuf,
    /// The output file [default: standard output].
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Number of CPU threads.
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
    #[command(flatten)]
    pub earlier: EarlierFlags,
    #[command(flatten)]
    pub table_files: TableFileFlags,
}

/// Writes each row followed by the predicted class and its probabilities, or the predicted value.
pub(crate) fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    match predict(options, dir, output) {
        // The reader closed the pipe, as `head` does.
        Err(CommandError::File { source, .. }) if source.kind() == ErrorKind::BrokenPipe => Ok(()),
        done => done,
    }
}

fn predict(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let model = match (TrainedTable::exported(Some(&options.session))?, options.earlier.choice()) {
        (Some(_), Some(_)) => return Err(CommandError::Usage("an export has only one state".into())),
        (Some(model), None) => model,
        (None, choice) => TrainedTable::of(&result_at(
            load_built_in(dir, Some(&options.session), output)?,
            choice,
            output,
        )?)?,
    };
    let predictor = model.predictor(options.threads, output)?;
    let reader =
        model.reader(std::slice::from_ref(&options.file), &options.table_files.settings(), false, output)?;
    let (schema, sheet) = (&reader.schema, Sheet::open(&options.file, &reader.reading)?);
    let encoder = Encoder::new(&sheet, schema)?;
    let name = &schema.label.name;
    let mut names = sheet.names().to_vec();
    names.push(format!("predicted {name}"));
    if let Target::Classes(classes) = &schema.label.holds {
        names.extend(classes.iter().map(|class| format!("probability of {class}")));
    }
    let inputs = model.inputs().and([&options.file]);
    let writer = Writer::new(options.out.as_deref(), &inputs, output, names)?;
    let mut group = Group { predictor, writer, rows: Vec::new(), features: Vec::new() };
    sheet.rows(&mut |line, cells| {
        let before = group.features.len();
        let whole = encoder.features(line, cells, &mut group.features)?;
        if !whole {
            group.features.truncate(before);
        }
        group.rows.push((cells.iter().map(Cell::to_text).collect(), whole));
        if group.rows.len() < ROWS { Ok(()) } else { group.flush() }
    })?;
    group.flush()?;
    group.writer.finish()
}

/// A batch of rows for inference.
struct Group {
    predictor: Predictor,
    writer: Writer,
    /// Each row's cells, and whether it is predicted (rows dropped for missing values are not).
    rows: Vec<(Vec<String>, bool)>,
    /// The features of the predicted rows.
    features: Vec<f32>,
}

impl Group {
    fn flush(&mut self) -> Result<(), CommandError> {
        let predictions = self.predictor.predict(&self.features)?;
        let holds = &self.predictor.schema().label.holds;
        let mut predictions = predictions.chunks(self.predictor.schema().outputs());
        for (mut row, whole) in self.rows.drain(..) {
            let given = if whole { predictions.next().unwrap_or_default() } else { &[] };
            match holds {
                Target::Classes(names) if whole => row.push(names[self.predictor.class(given)].clone()),
                _ => {}
            }
            row.extend(given.iter().map(f32::to_string));
            row.resize(self.writer.names.len(), String::new());
            self.writer.row(row)?;
        }
        self.features.clear();
        Ok(())
    }
}

/// Writes rows as CSV, or as one JSON object each.
struct Writer {
    names: Vec<String>,
    csv: Option<csv::Writer<Sink>>,
    output: Output,
    path: PathBuf,
    is_terminal: bool,
}

impl Writer {
    fn new(
        out: Option<&Path>,
        inputs: &Inputs,
        output: Output,
        names: Vec<String>,
    ) -> Result<Writer, CommandError> {
        let path = out.unwrap_or(Path::new("standard output")).to_owned();
        let sink = match out {
            Some(out) => OutputFile::new(out, inputs).and_then(OutputFile::stream).map(Sink::File).map(Some),
            // With `>> FILE` the rows would be appended to the file that is being read.
            None => {
                inputs.check(Path::new("/dev/stdout")).map(|()| (!output.is_json()).then_some(Sink::Stdout))
            }
        };
        let csv = sink.map_err(files::failed(&path))?.map(csv::Writer::from_writer);
        let mut writer =
            Writer { names, csv, output, path, is_terminal: out.is_none() && io::stdout().is_terminal() };
        if writer.csv.is_some() {
            writer.row(writer.names.clone())?;
        }
        Ok(writer)
    }

    fn row(&mut self, row: Vec<String>) -> Result<(), CommandError> {
        let is_terminal = self.is_terminal;
        let harmless = |cell: &String| match is_terminal {
            true => without_formula(&printable(cell)).into_owned(),
            false => without_formula(cell).into_owned(),
        };
        match &mut self.csv {
            Some(csv) => {
                csv.write_record(row.iter().map(harmless)).map_err(|error| match error.into_kind() {
                    csv::ErrorKind::Io(source) => CommandError::File { path: self.path.clone(), source },
                    other => CommandError::Failed(format!("{other:?}")),
                })
            }
            None => {
                let object: Map<String, Value> =
                    self.names.iter().cloned().zip(row.into_iter().map(Value::from)).collect();
                self.output.object(&json!({ "event": "predicted", "row": object }));
                Ok(())
            }
        }
    }

    fn finish(self) -> Result<(), CommandError> {
        let Some(csv) = self.csv else { return Ok(()) };
        let finished = match csv.into_inner() {
            Ok(Sink::File(file)) => file.commit(),
            Ok(Sink::Stdout) => Ok(()),
            Err(error) => Err(error.into_error()),
        };
        finished.map_err(files::failed(&self.path))
    }
}

/// Where the CSV goes.
enum Sink {
    File(Stream),
    Stdout,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Sink::File(file) => file.write(bytes),
            Sink::Stdout => io::stdout().write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Sink::File(file) => file.flush(),
            Sink::Stdout => io::stdout().flush(),
        }
    }
}
