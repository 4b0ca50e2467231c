//! Measures the same training steps in PyTorch, for comparison.

use std::error::Error;

use driftless_compute::{EngineOptions, GptShape, Optimizer, Shape};
use serde_json::{Value, json};
use tokio::process::Command;

/// What `pytorch_speed.py` prints, or the reason why it could not run.
pub(super) async fn measure(shape: &Shape, options: EngineOptions, seconds: f64) -> Value {
    run_script(shape, options, seconds)
        .await
        .unwrap_or_else(|error| json!({ "not_measured": error.to_string() }))
}

async fn run_script(
    shape: &Shape,
    options: EngineOptions,
    seconds: f64,
) -> Result<Value, Box<dyn Error + Send + Sync>> {
    let Shape::Gpt(GptShape { layers, heads, width, context, vocabulary }) = *shape else {
        return Err("only the built-in GPT models are compared".into());
    };
    // Python imports modules from its script's folder, so that holds nothing else.
    let folder = tempfile::tempdir()?;
    let script = folder.path().join("pytorch_speed.py");
    std::fs::write(&script, include_str!("pytorch_speed.py"))?;
    let python = if cfg!(windows) { "python" } else { "python3" };
    let mut command = Command::new(python);
    command
        .arg(script)
        .args([layers, heads, width, context, vocabulary, options.batch].map(|size| size.to_string()));
    command
        .arg(format!("--seconds={seconds}"))
        .args(matches!(options.optimizer, Optimizer::Muon { .. }).then_some("--muon"));
    let done = command.kill_on_drop(true).output().await.map_err(|error| format!("{python}: {error}"))?;
    if !done.status.success() {
        // The rest of a traceback would add this machine's paths to the report.
        return Err(String::from_utf8_lossy(&done.stderr)
            .lines()
            .last()
            .unwrap_or("Python was stopped")
            .into());
    }
    Ok(serde_json::from_slice(&done.stdout)?)
}
