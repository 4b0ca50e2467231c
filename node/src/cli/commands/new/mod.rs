//! `driftless new`: founds a session and trains in it.

pub(super) mod founding;
mod from;
mod manifest_file;
pub mod table;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Manifest, TABLE_RULES};
use driftless_protocol::basics::quantity;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, MethodName};

use super::{identity, plan};
use crate::cli::error::CommandError;
use crate::cli::foreground::Foreground;
use crate::cli::kept::{self, PrivacyArguments};
use crate::cli::output::Output;
use crate::cli::report::{Line, Report, short};
use crate::cli::settings::{self, NetworkArguments, Settings, session_options};
use crate::engine::shape_of;
use crate::founding::terms::{self, Founding};
use crate::store::{Folder, SessionFolder};
use founding::founding;
use table::TableArguments;

/// How many steps a slot has, and for whom it waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PacingName {
    /// All peers the same steps, and a slot waits for them.
    Uniform,
    /// A slot does not wait for the slow.
    Decoupled,
}

/// Found a session: write its manifest, print the invitation, start training.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless new shakespeare --model gpt:tiny --data shakespeare.txt\n  \
                        driftless new home --data a.txt b.txt --listen 4001 --advertise 203.0.113.7:4001\n  \
                        driftless new plays-2 --from plays")]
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
    /// (--private), of which this one coordinates with fedcompass [default: tern-loco; muloco for tables, from 50 million parameters on,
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
    #[arg(long, conflicts_with = "manifest", value_parser = quantity::count)]
    pub tokens: Option<u64>,
    /// End after so many passes through the texts, and plan the learning rate for them [default: it goes on; of a model after --from the
    /// rate is planned for 1].
    #[arg(long, value_name = "N", conflicts_with_all = ["tokens", "stop_at", "manifest"], value_parser = clap::value_parser!(u32).range(1..))]
    pub epochs: Option<u32>,
    /// Counted tokens at which the session ends [default: it goes on].
    #[arg(long, conflicts_with = "manifest", value_parser = quantity::count)]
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

/// Founds a session and runs it until it ends or is stopped.
pub(crate) async fn run(options: &NewArguments, dir: PathBuf, output: Output) -> Result<(), CommandError> {
    let options = &NewArguments { data: driftless_compute::with_labels(&options.data), ..masked(options)? };
    // A founder that loses its seat wants it back.
    let founder = Settings { stand: Some(true), ..Settings::default() };
    let typed = settings::typed(&options.network)?.or(founder);
    let config = settings::resolve(dir, typed.clone())?;
    if options.print_manifest {
        let folder = Folder::create(&config.node.dir)?;
        let signer = identity::own(&folder)?;
        let scratch = scratch_in(&folder)?;
        let founding = founding(options, &folder, &signer, scratch.path(), output)?;
        check_stability(options, founding.manifest.manifest(), output)?;
        let text = founding.manifest.manifest().to_toml().map_err(terms::TermsError::from)?;
        output.result(&serde_json::json!({ "manifest": text }), || text.clone());
        return Ok(());
    }
    let mut foreground = Foreground::start(&config, output).await?;
    let signer = foreground.node().signer().clone();
    let scratch = scratch_in(foreground.node().folder())?;
    let founding = founding(options, foreground.node().folder(), &signer, scratch.path(), output)?;
    check_stability(options, founding.manifest.manifest(), output)?;
    check_name(foreground.node().folder(), founding.manifest.manifest())?;
    plan::check(founding.manifest.manifest(), options, &config, output)?;
    config.compute.check(&shape_of(&founding.manifest.manifest().model))?;
    if let Some(terms) = options.privacy.terms() {
        terms.check_for(founding.manifest.manifest()).map_err(kept::no_privacy)?;
    }
    warn_of_bytes(founding.manifest.manifest(), output);
    let session = foreground.node().found(&founding.manifest, &founding.files)?;
    foreground.node().adopt_texts(&founding, scratch.path())?;
    // The files are in the session's folder now; a model's pages would stay in memory as long as it runs.
    let Founding { manifest, files } = founding;
    drop(files);
    let manifest = manifest.manifest();
    let own = foreground.node().folder().session(session);
    kept::promise(&own, options.privacy.terms(), output)?;
    kept::keep(&own, &typed, None)?;
    foreground.say_started();
    let name = manifest.name.clone();
    let status = foreground.open(session, session_options(&config)).await?;
    let invitation = foreground.node().invitation(session, &status)?.to_text()?;
    let founded_on = from::parent_of(manifest);
    let report = Report::Founded { name, invitation, founded_on };
    foreground.say(Line { session: Some(short(session)), ..Line::new(report) });
    foreground.warn_if_alone(&config);
    warn_of_seats(manifest, output);
    foreground.run(std::future::pending()).await
}

/// What secure aggregation means for the other options.
fn masked(options: &NewArguments) -> Result<NewArguments, CommandError> {
    match options.method {
        _ if !options.secure_aggregation => Ok(options.clone()),
        None | Some(MethodName::FedAvg) => {
            let (method, codec) = (Some(MethodName::FedAvg), Some(Codec::Masked));
            Ok(NewArguments { method, codec, ..options.clone() })
        }
        Some(method) => Err(CommandError::Usage(format!(
            "--secure-aggregation goes with --method fedavg: with {method} an update would be known alone"
        ))),
    }
}

/// Numbers that make training diverge are refused, unless the founder insists.
fn check_stability(options: &NewArguments, manifest: &Manifest, output: Output) -> Result<(), CommandError> {
    match manifest.method.check_stability() {
        Err(unstable) if !options.force => {
            Err(CommandError::Usage(format!("{unstable}. --force founds the session all the same")))
        }
        Err(unstable) => {
            output.note(&format!("note: {unstable}"));
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

/// A name says which session is meant, so a folder has each once.
fn check_name(folder: &Folder, manifest: &Manifest) -> Result<(), CommandError> {
    let taken = |session: &SessionFolder| {
        session.manifest().is_ok_and(|other| other.manifest().name == manifest.name)
    };
    let Some(other) = folder.sessions()?.into_iter().find(taken) else { return Ok(()) };
    let what = match kept::has_left(&other) {
        true => "this peer left it, and its folder is still there",
        false => "`driftless run` resumes it",
    };
    Err(CommandError::Failed(format!(
        "there is a session called {} in {}: {what}; another one needs another name",
        manifest.name,
        folder.path().display()
    )))
}

/// A vocabulary beyond the bytes is a tokenizer's; without one most of it is dead weight.
fn warn_of_bytes(manifest: &Manifest, output: Output) {
    let Some(vocabulary) = manifest.model.vocabulary() else { return };
    if manifest.tokenizer.is_none() && vocabulary > 256 {
        output.note(&format!(
            "warning: without --tokenizer bytes are tokens: 256 of the model's {vocabulary} are ever used"
        ));
    }
}

/// A place for texts that were made plain.
fn scratch_in(folder: &Folder) -> Result<tempfile::TempDir, CommandError> {
    let made = tempfile::Builder::new().prefix("texts-").tempdir_in(folder.path());
    made.map_err(|source| CommandError::File { path: folder.path().to_owned(), source })
}

/// With fewer than 4 seats nobody may be missing.
pub(crate) fn warn_of_seats(manifest: &Manifest, output: Output) {
    if let Committee::Elected { .. } = manifest.committee {
        // In a closed session the founder says who may.
        let guests = if manifest.data.is_private() && manifest.rules >= TABLE_RULES {
            "whom it invited with --role vote and who "
        } else {
            "who "
        };
        output.note(&format!(
            "note: this peer decides alone until three others qualify for a seat: those {guests}joined with \
             --stand, after 64 slots; until then nothing is decided while it is away"
        ));
    }
    let seats = manifest.committee.founding_seats().len();
    if seats > 1 && manifest.committee.needs_every_seat() {
        output.note(&format!("note: all {seats} voters are needed: while one is away, nothing is decided"));
    }
}
