//! Options of `new`: a session's terms, its table, and what leaves this house.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, MethodName};

use super::NetworkArguments;
use crate::privacy;

/// How many steps a slot has, and for whom it waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PacingName {
    /// All peers the same steps, and a slot waits for them.
    Uniform,
    /// A slot does not wait for the slow.
    Decoupled,
}

/// Options of `new`.
#[derive(Debug, Clone, Args)]
pub struct NewArguments {
    /// The session's name.
    pub name: String,
    /// What is trained: gpt:tiny, gpt:small, gpt:gpt2, llama:tiny, llama:135m or llama:360m; of tables mlp, mlp:16 (hidden
    /// units) or linear, or with all sizes mlp:64-32-10, cnn:8x1-8-10 or logistic:14 [default: gpt:tiny; of tables mlp; or what
    /// --from trains].
    #[arg(long, conflicts_with = "manifest")]
    pub model: Option<String>,
    /// Texts (plain, gzip or zstd, JSON or Parquet with a column "text", or a folder of them), or tables (CSV, LIBSVM, IDX), to
    /// train on.
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// A Hugging Face tokenizer.json [default: bytes are tokens].
    #[arg(long, value_name = "FILE")]
    pub tokenizer: Option<PathBuf>,
    /// Start from a model (a Hugging Face folder of a GPT-2, Llama, Mistral, Qwen2, Qwen3 or SmolLM3, or what `import` printed), or go on from the
    /// newest certified state of a session: its name, the beginning of its id, or its folder.
    ///
    /// A session's folder is verified first. The new session has the other one's model, method and data, and its numbers
    /// unless told otherwise, takes its parameters and their momentum bit for bit, and goes on
    /// with its samples, its count of tokens and so its learning rate. Its manifest names where it comes
    /// from; nobody of the other session is a member or votes until they join. --stop-at and --tokens count from the
    /// other session's beginning.
    #[arg(long, value_name = "DIR|SESSION", conflicts_with = "manifest")]
    pub from: Option<PathBuf>,
    /// Train on so many tokens of a model after --from at once, each of which takes memory [default: its positions, 2048 at most, or what
    /// `import` was told].
    #[arg(long, value_name = "TOKENS", requires = "from")]
    pub context: Option<usize>,
    /// Leave a model after --from as it is, and train adapters of RANK beside its matrices (LoRA): they take a small part of the
    /// memory and of the bytes [default rank: 16].
    #[arg(long, value_name = "RANK", requires = "from", num_args = 0..=1, default_missing_value = "16",
        value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub lora: Option<u16>,
    /// Who votes: elected (this key at first, then 4 to 16 of those who contribute and --stand), steward
    /// (this key alone, for good), or named:KEY,KEY,...
    #[arg(long, default_value = "elected", conflicts_with = "manifest")]
    pub committee: String,
    /// Let anyone join who reaches a peer; otherwise an invitation is needed.
    #[arg(long, conflicts_with = "manifest")]
    pub open: bool,
    /// How the peers train together: tern-loco, tern-loco-thin, streaming-diloco, sparse-loco, muloco, co2 or ef21; spsa or fzoo, a byte
    /// a sample, for small models and for fine-tuning; fedcompass or fedavg for houses with data of their own
    /// (--private), of which this one coordinates with fedcompass [default: tern-loco; muloco for tables, from 3 million parameters on,
    /// and with --private, --codec, --combine or noise; for a model after --from streaming-diloco; a session after --from has its own].
    #[arg(long, value_name = "METHOD", conflicts_with = "manifest")]
    pub method: Option<MethodName>,
    /// Inner steps between two exchanges of a fragment (H); with ef21 batches of one gradient, with fedcompass the most that
    /// a house is given.
    #[arg(long, value_name = "H", conflicts_with = "manifest")]
    pub period: Option<u32>,
    /// Encoding of the exchanged updates: e3m0, f32, stat2, int2 to int8 (not with ef21); with tern-loco, sparse-loco and ef21 also
    /// ternary-336, sign, top-64/4096-stat2 and the like, rand-1/64, which leave out what is sent later.
    #[arg(long, value_name = "CODEC", conflicts_with = "manifest")]
    pub codec: Option<Codec>,
    /// The step size of ef21 [default: for a logistic regression what its rows' smoothness allows].
    #[arg(long, conflicts_with = "manifest")]
    pub gamma: Option<f32>,
    /// Draw each house's steps back towards the parameters that they began with (FedProx's term), by MU for each unit of learning
    /// rate, with fedavg and fedcompass.
    #[arg(long, value_name = "MU", conflicts_with = "manifest")]
    pub proximal: Option<f32>,
    /// What becomes of the updates of a slot: mean, radial-directional, median, or trimmed-mean-0.1 (without a tenth at either end), which
    /// a few members cannot move; these two where the members are named. With fedavg and fedcompass also fedhyper-g, -sl, -cl or -g-cl:
    /// rates grow while rounds agree.
    #[arg(long, value_name = "HOW", conflicts_with = "manifest")]
    pub combine: Option<Combine>,
    /// Whether a slot waits for all of those drawn to it (uniform), or closes soon after half of them contributed and
    /// counts the others later (decoupled) [default: uniform, or that of the session after --from].
    #[arg(long, value_enum, conflicts_with = "manifest")]
    pub pacing: Option<PacingName>,
    /// The token budget that the learning rate is planned for.
    #[arg(long, conflicts_with = "manifest")]
    pub tokens: Option<u64>,
    /// End after so many passes through the texts, and plan the learning rate for them [default: it goes on; of a model after --from the
    /// rate is planned for 1].
    #[arg(long, value_name = "N", conflicts_with_all = ["tokens", "stop_at", "manifest"], value_parser = clap::value_parser!(u32).range(1..))]
    pub epochs: Option<u32>,
    /// Counted tokens at which the session ends [default: it goes on].
    #[arg(long, conflicts_with = "manifest")]
    pub stop_at: Option<u64>,
    /// AdamW's peak learning rate (under tern-loco and muloco that of embeddings, gains and biases; Muon's is in the manifest, but the same for a
    /// model after --from); with spsa and fzoo the rate of their steps.
    #[arg(long, conflicts_with = "manifest")]
    pub learning_rate: Option<f32>,
    /// Samples of an inner step.
    #[arg(long, conflicts_with = "manifest")]
    pub batch: Option<u32>,
    /// Take everything but the name from a TOML file, such as --print-manifest prints; seed, data, committee and
    /// admission may be left out of it.
    #[arg(long, value_name = "FILE")]
    pub manifest: Option<PathBuf>,
    /// Print the manifest as TOML and do nothing else.
    #[arg(long)]
    pub print_manifest: bool,
    /// What is said of a table.
    #[command(flatten)]
    pub table: TableArguments,
    /// Mask every house's updates, so that only the sum of a round's ever becomes known, of 3 houses at least and 10 at most
    /// (--method fedavg, which this implies).
    #[arg(long, requires = "private", conflicts_with_all = ["codec", "manifest", "from"])]
    pub secure_aggregation: bool,
    /// What leaves this house.
    #[command(flatten)]
    pub privacy: PrivacyArguments,
    /// Contributors to plan for: whether this machine and the slowest line admitted are enough for so many.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub peers: u32,
    /// Found it even if it does not fit by plan, or its outer step may diverge.
    #[arg(long)]
    pub force: bool,
    /// How this node runs.
    #[command(flatten)]
    pub network: NetworkArguments,
}

/// What leaves a house, where noise shall hide each of its updates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Args)]
#[command(next_help_heading = "Privacy")]
pub struct PrivacyArguments {
    /// Clip each update of this house and add noise to it, and stop before all of them together tell more than this
    /// epsilon (at delta 1e-5).
    #[arg(long, value_name = "EPSILON")]
    pub privacy_budget: Option<f64>,
    /// The noise's deviation, in clips: more of it allows for more updates.
    #[arg(long, value_name = "CLIPS", requires = "privacy_budget", default_value_t = 4.0)]
    pub privacy_noise: f64,
    /// The longest that an update may be.
    #[arg(long, value_name = "LENGTH", requires = "privacy_budget", default_value_t = 1.0)]
    pub privacy_clip: f64,
}

impl PrivacyArguments {
    /// What was asked for.
    pub fn terms(&self) -> Option<privacy::Terms> {
        let PrivacyArguments { privacy_noise: noise, privacy_clip: clip, .. } = *self;
        self.privacy_budget.map(|budget| privacy::Terms { noise, clip, budget, delta: 1e-5 })
    }
}

/// Options of `new` for tables.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Tables")]
pub struct TableArguments {
    /// The column that is learned [default: one called label, target, class, y, diagnosis or outcome, or the last].
    #[arg(long, value_name = "NAME")]
    pub label: Option<String>,
    /// Classes of the label that other houses have and this table lacks.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with = "schema")]
    pub classes: Vec<String>,
    /// What each column means, as TOML such as --print-manifest shows under data.table.schema [default: drawn from the rows].
    #[arg(long, value_name = "FILE", conflicts_with = "label")]
    pub schema: Option<PathBuf>,
    /// Rows with gaps: refuse them, fill in the column's middle, or drop them.
    #[arg(long, value_enum, value_name = "WHAT")]
    pub gaps: Option<GapsName>,
    /// Let all classes count the same, however frequent they are.
    #[arg(long)]
    pub balance: bool,
    /// Keep the rows, or the texts, here: whoever joins brings its own.
    #[arg(long)]
    pub private: bool,
    /// Let every house weigh the same, however many rows it has.
    #[arg(long, requires = "private")]
    pub equal: bool,
    /// Begin when so many contribute.
    #[arg(long, value_name = "N", requires = "private", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub start_with: Option<u16>,
}

/// What becomes of rows with gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum GapsName {
    /// They are refused, by line.
    Refuse,
    /// A missing number is the column's middle, a missing word none of the list.
    Fill,
    /// They are left out.
    Drop,
}
