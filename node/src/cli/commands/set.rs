//! `driftless set`: changes or shows the machine's limits.

use std::path::Path;
use std::time::Instant;

use clap::Args;
use serde_json::{Value, json};

use crate::daemon::limits::{Guard, Limits, Sensors};
use crate::daemon::local_socket::{AskError, Question, Verb, ask};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_protocol::basics::quantity::bytes;
use driftless_runtime::engine::gpu_driver;
use driftless_runtime::store::Folder;

/// Set this machine's limits and your display name, or show them.
///
/// They are stored, and a running node follows them at once. Limits that you do not name stay as they are.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Examples:\n  driftless set --up 2Mbit --hours 22-7\n  driftless set --monthly 100GB --not-on-battery\n  \
                        driftless set --hours always\n  driftless set"
)]
pub(crate) struct Options {
    #[command(flatten)]
    changes: Limits,
    /// Try the GPU again at the next start, after a crash of its driver.
    #[arg(long)]
    retry_gpu: bool,
}

pub(crate) async fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let (folder, changes) = (Folder::create(dir)?, &options.changes);
    if options.retry_gpu {
        let had_crashed = gpu_driver::forget_crash(&folder)
            .map_err(|source| CommandError::File { path: dir.into(), source })?;
        output.note(match had_crashed {
            true => "the node will try the GPU again at its next start",
            false => "no crash is recorded in this data folder, so the node tries the GPU anyway",
        });
    }
    let now = || chrono::Local::now().naive_local();
    let answer = match ask(
        &folder,
        Question { limits: Some(changes.clone()), ..Question::new(Verb::Set, None) },
    )
    .await
    {
        Err(AskError::NotRunning { .. }) => {
            // A node that is starting would miss the change.
            let _lock = folder.lock()?;
            changes.store(&folder)?;
            Value::Null
        }
        answer => answer?.pop().unwrap_or_default().into(),
    };
    // A running node reads the battery only a moment after it is asked to.
    let mut guard = Guard::open(&folder, now())?;
    guard.observe(Instant::now(), Sensors::new(dir).read(guard.limits()));
    let own = guard.overview();
    let mut usage = answer.get("usage").unwrap_or(&own["usage"]).clone();
    if answer.is_null() {
        (usage["memory"]["used"], usage["cpu"]["used"]) = (Value::Null, Value::Null);
    }
    let object =
        json!({ "event": "limits", "limits": own["limits"], "usage": usage, "warnings": own["warnings"] });
    output.result(&object, || text(&object));
    for warning in own["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        output.note(&format!("warning: {warning}"));
    }
    let has_script =
        answer["sessions"].as_array().into_iter().flatten().any(|session| session["has_script"] == true);
    if has_script && *changes != Limits::default() {
        output.note(
            "note: --cpu, --memory and --only-when-idle do not cover a training script, and its session gets new bandwidth \
             limits at its next start",
        );
    }
    Ok(())
}

fn text(object: &Value) -> String {
    let line = |(flag, value): (&String, &Value)| {
        let value = value
            .as_str()
            .map_or_else(|| if value.is_null() { "not set".into() } else { value.to_string() }, Into::into);
        let used = match &object["usage"][flag]["used"] {
            used if flag == "cpu" => used.as_f64().map(|share| format!("{:.0}%", 100.0 * share)),
            used => used.as_u64().map(bytes),
        };
        format!("--{flag:22}{value}{}", used.map(|used| format!(" ({used} used)")).unwrap_or_default())
    };
    object["limits"].as_object().into_iter().flatten().map(line).collect::<Vec<_>>().join("\n")
}
