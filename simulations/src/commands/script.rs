//! `driftless-sim script`: writes the scenario for a script and some equal peers, and runs it.

use std::path::{Path, PathBuf};

use driftless_protocol::basics::quantity;
use driftless_protocol::basics::rate::Rate;
use driftless_protocol::basics::time::Span;
use serde_json::{Value, json};

use super::{CommandError, run};
use crate::topology::MAX_FULL_MESH;

/// Arguments of `script`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Number of peers
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=MAX_FULL_MESH as i64))]
    peers: u16,
    /// Virtual time of one training step
    #[arg(long, value_name = "TIME", default_value = "100ms", value_parser = time)]
    step: String,
    /// Upload bandwidth per peer
    #[arg(long, value_name = "RATE", default_value = "20Mbit")]
    up: Rate,
    /// Download bandwidth per peer
    #[arg(long, value_name = "RATE", default_value = "100Mbit")]
    down: Rate,
    /// Mean virtual time between two power cuts of each peer but the first, which last a tenth of that [default: none]
    #[arg(long, value_name = "TIME", value_parser = span)]
    fails_every: Option<Span>,
    /// End the run normally after this virtual time [default: the script's session must end within 4h]
    #[arg(long, value_name = "TIME", value_parser = time)]
    duration: Option<String>,
    /// Real time after which a script that does not answer counts as hung [default: 10min]
    #[arg(long, value_name = "TIME", value_parser = time)]
    timeout: Option<String>,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    seed: u32,
    /// Output folder [default: the script's name and the seed]
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
    /// The Python file. All that follows it are its arguments, in which {peer}, {peers} and {seed} are replaced
    #[arg(value_name = "SCRIPT", required = true, trailing_var_arg = true)]
    words: Vec<String>,
}

fn span(text: &str) -> Result<Span, String> {
    quantity::span_in(Span::seconds(1), text)
}

/// A time as a scenario has it, with a unit.
fn time(text: &str) -> Result<String, String> {
    let seconds = span(text)?.0 as f64 / 1e6;
    Ok(if text.ends_with(char::is_alphabetic) { text.into() } else { format!("{seconds}s") })
}

/// Runs the script as every peer, and prints the result.
///
/// # Errors
/// The script fails, or its session does not finish.
pub fn run(arguments: &Arguments) -> Result<(), CommandError> {
    let failed = |error: &dyn std::error::Error| CommandError::Failed(error.to_string());
    let directory = std::env::current_dir().map_err(|error| failed(&error))?;
    let text = toml::to_string(&arguments.scenario(&directory)).map_err(|error| failed(&error))?;
    run::run_text(text, arguments.words[0].as_ref(), arguments.out.clone(), arguments.json)
}

impl Arguments {
    /// As on real machines, the creator votes and the others contribute.
    fn scenario(&self, directory: &Path) -> Value {
        let group = |role: &str, count: u16| json!({ "role": role, "count": count, "step": self.step, "up": self.up.to_string(), "down": self.down.to_string() });
        let name = Path::new(&self.words[0]).file_name().unwrap_or_default();
        let mut scenario = json!({
            "name": format!("{} as {} peers", name.display(), self.peers), "seed": self.seed, "committee": "elected",
            "script": { "file": self.words[0], "arguments": self.words[1..], "directory": directory.to_string_lossy() },
            "network": { "latency": "25ms" },
            "peers": [group("voter", 1), group("contributor", self.peers - 1)],
        });
        if let Some(Span(mean)) = self.fails_every {
            scenario["peers"][1]["fails-every"] = format!("{}ms", mean / 1000).into();
            scenario["peers"][1]["repair"] = format!("{}ms", mean / 10_000).into();
        }
        self.duration.iter().for_each(|duration| scenario["duration"] = json!(duration));
        self.timeout.iter().for_each(|timeout| scenario["script"]["timeout"] = json!(timeout));
        scenario
    }
}
