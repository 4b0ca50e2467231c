//! `driftless new`: creates a session and trains in it.

mod data;
mod disclosure;
pub(crate) mod expected;
pub(crate) mod external;
pub(super) mod founding;
pub(super) mod from;
mod manifest_file;
mod new_tokens;
pub(crate) mod schema;
pub mod table;

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Manifest, TABLE_RULES};
use driftless_protocol::basics::quantity;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, MethodName};

use super::{identity, plan};
use crate::cli::invocation::ExtraOptions;
use crate::creation::config::{self, NewSession};
use crate::creation::private_texts::adopt_texts;
use crate::daemon::foreground::Forecast;
use crate::daemon::host::Host;
use crate::daemon::local_socket::text_of;
use crate::daemon::local_socket::{Question, Verb, ask};
use crate::daemon::saved::{self, PrivacyArguments};
use crate::daemon::settings::{NetworkArguments, Settings, SettingsWithProxy};
use crate::engine::shape_of;
use crate::engine::table::TableSettings;
use crate::error::CommandError;
use crate::session::node::create_folder;
use crate::store::{Folder, SessionFolder};
use crate::terminal::output::{Output, Progress};
use crate::terminal::report::{Line, Report, short};
use founding::founding;
use table::TableArguments;

/// Whether a slot waits for stragglers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PacingName {
    /// All peers take the same number of steps, and each slot waits for all of them.
    Uniform,
    /// Slots close without waiting for stragglers.
    Decoupled,
}

/// Create a session: write its manifest, print an invitation and start training.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Examples:\n  driftless new shakespeare --model gpt:tiny --data shakespeare.txt\n  \
                        driftless new home --data a.txt b.txt --listen 4001 --advertise 203.0.113.7:4001\n  \
                        driftless new plays-2 --from plays")]
pub struct NewArguments {
    /// The session's name.
    pub name: String,
    /// The model to train. Language models: gpt:tiny, gpt:small, gpt:gpt2, llama:tiny, llama:135m or
    /// llama:360m. Tabular models: linear, mlp, or mlp:16 (hidden units); or with all layer sizes, such as
    /// mlp:64-32-10, cnn:8x1-8-10 or logistic:14 [default: gpt:tiny for text, mlp for tables, or the model of
    /// --from. A small private table gets linear unless mlp is clearly better on it, and so does --privacy-unit record].
    #[arg(long, conflicts_with = "manifest")]
    pub model: Option<String>,
    /// The training dataset. For language models: text, conversations or prompts with completions, as plain text, JSON,
    /// Parquet, Arrow, CSV or TSV, or a folder of these; `driftless preview` shows how they are read. For other
    /// models: tables (CSV, Excel, Parquet, LIBSVM, IDX).
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// A Hugging Face tokenizer.json [default: byte-level tokens].
    #[arg(long, value_name = "FILE")]
    pub tokenizer: Option<PathBuf>,
    /// Fine-tune a pretrained model, or continue from another session. Give a Hugging Face folder or OWNER/NAME on
    /// the Hub (GPT-2, Llama, Mistral, Phi-3, Qwen2, Qwen3 or SmolLM3), the path that `import` printed, or a
    /// session's name, id prefix or folder.
    ///
    /// A session is verified first, and the new one starts from its latest certified state. It inherits the
    /// model, method and dataset, and the hyperparameters unless you override them. Parameters and outer
    /// momentum are copied bit for bit, and the position in the dataset, the token count and the learning
    /// rate schedule continue. The new manifest records its parent. Members and voters are not inherited and
    /// must join again. --stop-at and --tokens count from the start of the parent session.
    #[arg(long, value_name = "DIR|SESSION", conflicts_with = "manifest")]
    pub from: Option<PathBuf>,
    /// Sequence length for fine-tuning the model of --from. Shorter sequences need less memory [default: the
    /// model's context length, at most 2048, or the value given to `import`; less if all conversations are shorter].
    #[arg(long, value_name = "TOKENS", requires = "from")]
    pub context: Option<usize>,
    /// Fine-tune with LoRA: freeze the model of --from and train adapters of this rank, which needs far less
    /// memory and bandwidth [default rank: 16].
    #[arg(long, value_name = "RANK", requires = "from", num_args = 0..=1, default_missing_value = "16",
        value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub lora: Option<u16>,
    /// Which peers vote on blocks: elected (this peer at first, then 4 to 16 contributors that run with
    /// --candidate), sole-voter (always this peer alone), or named:KEY,KEY,...
    #[arg(long, default_value = "elected", conflicts_with = "manifest")]
    pub committee: String,
    /// Let any peer join without an invitation.
    #[arg(long, conflicts_with = "manifest")]
    pub open: bool,
    /// The distributed training method. Low-communication methods: tern-loco, tern-loco-thin,
    /// streaming-diloco, sparse-loco, muloco, co2 or ef21. Zeroth-order methods, which send one byte per
    /// sample and suit small models and fine-tuning: spsa or fzoo. Federated methods, which need --private:
    /// fedavg, or fedcompass with this peer as the coordinator [default: tern-loco; muloco for tables, for
    /// models of 50 million parameters or more, and with --private, --codec, --aggregation or
    /// --privacy-budget; streaming-diloco for fine-tuning; the parent's method when --from names a session].
    #[arg(long, value_name = "METHOD", conflicts_with = "manifest")]
    pub method: Option<MethodName>,
    /// Local steps between two synchronizations of a model fragment (H in DiLoCo). With ef21, the number of
    /// batches per gradient; with fedcompass, the maximum number of local steps assigned to a site.
    #[arg(long, value_name = "H", conflicts_with = "manifest")]
    pub period: Option<u32>,
    /// Compression of the exchanged updates. f32 is uncompressed; e3m0, stat2 and int2 to int8 are quantized
    /// (not with ef21). tern-loco, sparse-loco and ef21 also accept codecs that rely on error feedback, such
    /// as ternary-336, sign, top-64/4096-stat2 and rand-1/64.
    #[arg(long, value_name = "CODEC", conflicts_with = "manifest")]
    pub codec: Option<Codec>,
    /// The step size of ef21 [default: for logistic regression, derived from the smoothness constant of the
    /// data].
    #[arg(long, conflicts_with = "manifest")]
    pub gamma: Option<f32>,
    /// The coefficient of the FedProx proximal term, which pulls each site's local steps towards the global
    /// model (fedavg and fedcompass only).
    #[arg(long, value_name = "MU", conflicts_with = "manifest")]
    pub proximal: Option<f32>,
    /// How the updates of a slot are aggregated: mean, encoded-mean or encoded-mean-CODEC (the voters compress the
    /// mean, and the other peers download only that), radial-directional, median, or trimmed-mean-0.1 (drops
    /// 10% at each end). The last two are Byzantine-robust and need named voters. fedavg and fedcompass also
    /// accept FedHyper's adaptive learning rates: fedhyper-g, -sl, -cl or -g-cl.
    #[arg(long = "aggregation", alias = "combine", value_name = "RULE", conflicts_with = "manifest")]
    pub combine: Option<Combine>,
    /// Whether a slot waits for all selected peers (uniform), or closes soon after half of them have
    /// contributed and counts the stragglers later (decoupled) [default: uniform, or the setting of the
    /// session given with --from].
    #[arg(long, value_enum, conflicts_with = "manifest")]
    pub pacing: Option<PacingName>,
    /// The length of the learning rate schedule, in tokens.
    #[arg(long, conflicts_with = "manifest", value_parser = quantity::count)]
    pub tokens: Option<u64>,
    /// Stop after this many epochs, and fit the learning rate schedule to them [default: 3 when fine-tuning on
    /// conversations or completions; otherwise no end, and when fine-tuning, the schedule lasts 1 epoch].
    #[arg(long, value_name = "N", conflicts_with_all = ["tokens", "stop_at", "manifest"], value_parser = clap::value_parser!(u32).range(1..))]
    pub epochs: Option<u32>,
    /// Stop once this many tokens have been counted [default: no end; training on a table stops when its validation loss no
    /// longer improves].
    #[arg(long, conflicts_with = "manifest", value_parser = quantity::count)]
    pub stop_at: Option<u64>,
    /// The peak learning rate of AdamW. With tern-loco and muloco it applies to embeddings, gains and biases;
    /// Muon's learning rate is set in the manifest, except in fine-tuning, where this value is used for both.
    /// With spsa and fzoo, the learning rate of their steps.
    #[arg(long, conflicts_with = "manifest")]
    pub learning_rate: Option<f32>,
    /// Batch size per peer.
    #[arg(long, conflicts_with = "manifest")]
    pub batch: Option<u32>,
    /// Read the whole configuration except the name from a TOML file, in the format of --print-manifest. The
    /// fields seed, data, committee and admission are optional.
    #[arg(long, value_name = "FILE")]
    pub manifest: Option<PathBuf>,
    /// Print the manifest as TOML and exit.
    #[arg(long)]
    pub print_manifest: bool,
    /// Options for tabular data.
    #[command(flatten)]
    pub table: TableArguments,
    /// Use secure aggregation: updates are masked so that only the sum of each round is revealed. A round has
    /// 3 to 10 sites. Implies --method fedavg.
    #[arg(long, requires = "private", conflicts_with_all = ["codec", "manifest", "from"])]
    pub secure_aggregation: bool,
    /// Differential privacy options.
    #[command(flatten)]
    pub privacy: PrivacyArguments,
    /// The expected number of training peers. It is used to check that this machine and the slowest allowed link are
    /// sufficient. For a language model, giving it or the expected links also lets the planner choose the method, period
    /// and aggregation that you leave open.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub peers: u32,
    /// Create the session even if it exceeds the estimated memory or bandwidth, or its outer optimizer may
    /// diverge.
    #[arg(long)]
    pub force: bool,
    /// Network and compute options.
    #[command(flatten)]
    pub network: NetworkArguments,
}

/// Creates a session and runs it until it ends or is stopped.
pub(crate) async fn run(
    options: &NewArguments,
    extra: &ExtraOptions,
    dir: PathBuf,
    output: Output,
) -> Result<(), CommandError> {
    if options.table.start_with.is_some() && !options.table.private && extra.external.tensors.is_none() {
        return Err(CommandError::Usage("--min-sites needs --private".into()));
    }
    let options = NewArguments { data: driftless_compute::with_labels(&options.data), ..masked(options)? };
    // Download before the node handles signals, so that Ctrl-C interrupts it.
    let options = &from::download(options, extra.base_bits, &dir, output).await?;
    let mut typed = extra.settings(&options.network)?;
    // The creator stays a candidate, so that it can be elected again.
    typed.settings.stand = Some(true);
    let (config, proxy) = typed.resolve(dir)?;
    if options.print_manifest {
        let folder = Folder::create(&config.node.dir)?;
        let signer = identity::own(&folder)?;
        let scratch = scratch_in(&folder)?;
        let (founding, _) = founding(options, extra, &folder, &signer, scratch.path(), output)?;
        check_stability(options, founding.manifest.manifest(), output)?;
        let text = founding.manifest.manifest().to_toml().map_err(config::TermsError::from)?;
        output.result(&serde_json::json!({ "manifest": text }), || text.clone());
        return Ok(());
    }
    let host = Host::start(&typed, &config, proxy, output).await?;
    let folder = host.folder().clone();
    let signer = identity::own(&folder)?;
    let scratch = scratch_in(&folder)?;
    let (founding, budget) = founding(options, extra, &folder, &signer, scratch.path(), output)?;
    check_stability(options, founding.manifest.manifest(), output)?;
    check_name(&folder, founding.manifest.manifest())?;
    plan::check(founding.manifest.manifest(), options, extra, &config, output)?;
    if !founding.manifest.manifest().model.is_external() {
        config.compute.check(&shape_of(&founding.manifest.manifest().model))?;
    }
    warn_of_bytes(founding.manifest.manifest(), output);
    let own = folder.session(founding.manifest.id());
    let parent = from::parent_folder(options, founding.manifest.manifest(), &folder)?;
    host.check_inheritance(parent.as_ref())?;
    saved::promise(&own, founding.manifest.manifest(), budget, parent.as_ref(), output)?;
    if founding.manifest.manifest().data.is_private() {
        let inherited =
            parent.as_ref().filter(|_| options.data.is_empty()).map(TableSettings::read).transpose()?;
        inherited.unwrap_or(TableSettings { sheet: extra.table.sheet.clone(), missing: None }).write(&own)?;
    }
    let session = create_folder(&folder, &founding.manifest, &founding.files)?;
    adopt_texts(&folder, &founding, scratch.path())?;
    // The files are in the session's folder now. Drop them, or they would stay in memory and on disk.
    let NewSession { manifest, files } = founding;
    drop((files, scratch));
    let manifest = manifest.manifest();
    saved::keep(&own, &typed, None)?;
    let created = |invitation| {
        let report = Report::Founded {
            name: manifest.name.clone(),
            invitation,
            founded_on: from::parent_of(manifest),
        };
        Line { session: Some(short(session)), ..Line::new(report) }
    };
    let mut foreground = match host {
        Host::Own(foreground) => foreground,
        Host::Other(node) => {
            node.open(&own, &Settings::default(), false, output).await?;
            for answer in ask(&folder, Question::new(Verb::Invite, Some(short(session)))).await? {
                output.line(&created(text_of(&answer, "invitation")), &Progress::hidden());
            }
            warn_of_seats(manifest, output);
            return Ok(());
        }
    };
    foreground.say_started();
    foreground.add(&own, SettingsWithProxy::default(), false)?;
    let status = foreground.open(session).await?;
    foreground.say(created(foreground.node().invitation(session, &status)?.to_text()?));
    foreground.warn_if_alone();
    warn_of_seats(manifest, output);
    let is_fine_tuning =
        options.from.is_some() && manifest.model.is_of_texts() && manifest.method.one_byte().is_none();
    foreground.forecast(Forecast::new(manifest, options.peers, is_fine_tuning));
    foreground.run(std::future::pending()).await
}

/// Applies the method and codec that `--secure-aggregation` implies.
fn masked(options: &NewArguments) -> Result<NewArguments, CommandError> {
    match options.method {
        _ if !options.secure_aggregation => Ok(options.clone()),
        None | Some(MethodName::FedAvg) => {
            let (method, codec) = (Some(MethodName::FedAvg), Some(Codec::Masked));
            Ok(NewArguments { method, codec, ..options.clone() })
        }
        Some(method) => Err(CommandError::Usage(format!(
            "--secure-aggregation requires --method fedavg; {method} would reveal individual updates"
        ))),
    }
}

/// Rejects hyperparameters that make training diverge, unless `--force` is given.
fn check_stability(options: &NewArguments, manifest: &Manifest, output: Output) -> Result<(), CommandError> {
    match manifest.method.check_stability() {
        Err(unstable) if !options.force => {
            Err(CommandError::Usage(format!("{unstable}. Use --force to create the session anyway")))
        }
        Err(unstable) => {
            output.note(&format!("note: {unstable}"));
            Ok(())
        }
        Ok(()) => Ok(()),
    }
}

/// Checks that the name is unique in the data folder, since commands select sessions by name.
fn check_name(folder: &Folder, manifest: &Manifest) -> Result<(), CommandError> {
    let taken = |session: &SessionFolder| {
        session.manifest().is_ok_and(|other| other.manifest().name == manifest.name)
    };
    let Some(other) = folder.sessions()?.into_iter().find(taken) else { return Ok(()) };
    let what = match saved::has_left(&other) {
        true => "this peer left it, but its folder still exists",
        false => "`driftless run` resumes it",
    };
    Err(CommandError::Failed(format!(
        "a session called {} already exists in {} ({what}); choose another name for the new one",
        manifest.name,
        folder.path().display()
    )))
}

/// Warns if a large vocabulary is used without a tokenizer, which leaves most of it unused.
fn warn_of_bytes(manifest: &Manifest, output: Output) {
    let Some(vocabulary) = manifest.model.vocabulary() else { return };
    if manifest.tokenizer.is_none() && vocabulary > 256 {
        output.note(&format!(
            "warning: without --tokenizer the text is tokenized as bytes, so only 256 of the model's \
             {vocabulary} tokens are used"
        ));
    }
}

/// A temporary folder for datasets converted to plain text.
fn scratch_in(folder: &Folder) -> Result<tempfile::TempDir, CommandError> {
    let made = tempfile::Builder::new().prefix("texts-").tempdir_in(folder.path());
    made.map_err(|source| CommandError::File { path: folder.path().to_owned(), source })
}

/// Warns if the session cannot tolerate an offline voter, which is the case with fewer than 4.
pub(crate) fn warn_of_seats(manifest: &Manifest, output: Output) {
    if let Committee::Elected { .. } = manifest.committee {
        // In a closed session, only peers with the vote role qualify.
        let invited = if manifest.is_for_members() && manifest.rules >= TABLE_RULES {
            "were invited with --role vote and "
        } else {
            ""
        };
        output.note(&format!(
            "note: this peer is the only voter until three others qualify, and the session pauses whenever it is \
             offline. Peers that {invited}joined with --candidate qualify after 64 slots"
        ));
    }
    let seats = manifest.committee.founding_seats().len();
    if seats > 1 && manifest.committee.needs_every_seat() {
        output.note(&format!(
            "note: all {seats} voters are needed for a quorum, so the session pauses whenever one is offline"
        ));
    }
}
