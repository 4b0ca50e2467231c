//! The flags of `driftless new`, the sessions that can use each, and where each goes in a [`Request`].
//!
//! Those without a heading are the everyday ones, which `-h` shows.

use std::path::{Path, PathBuf};

use clap::{Arg, Args, ValueEnum};
use driftless_compute::huggingface::Quantization;
use driftless_presets::NamedMethod;
use driftless_presets::settings::ExpectedPeers;
use driftless_protocol::agreed::manifest::Pacing;
use driftless_protocol::basics::quantity;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::method::{Combine, MethodName};
use driftless_protocol::model::Model;

use super::request::voters;
use super::table::TableFlags;
use crate::cli::commands::EarlierFlags;
use crate::cli::flags::{ColumnFlag, NodeFlags, PrivacyFlags, ValidationFlag, base_bits};
use crate::creation::config::{Overrides, TermsError};
use crate::creation::request::{Request, Sites};
use crate::creation::source::manifest_file::ManifestFile;
use crate::creation::source::model::Untrained;
use crate::creation::source::parent::{self, Parent};
use crate::creation::source::pretrained::Pretrained;
use crate::creation::source::script::Script;
use crate::creation::source::table::TableModel;
use crate::creation::source::texts::TextOptions;
use crate::creation::source::{Scope, Source};
use crate::creation::tables::{self, Wanted};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_network::bandwidth::Rate;

/// Create a session, print its invitation and start training.
#[derive(Debug, Clone, Default, Args)]
#[command(
    after_help = "Example: driftless new plays --data plays.txt",
    after_long_help = "Examples:\n  driftless new plays --model gpt:tiny --data plays.txt\n  \
                       driftless new home --data a.txt --listen 4001 --advertise 203.0.113.7:4001\n  \
                       driftless new plays-2 --from plays",
    mut_args = only_in_long_help
)]
pub(crate) struct Options {
    /// The session's name.
    pub name: String,
    #[command(flatten)]
    pub session: SessionFlags,
    /// Print the manifest as TOML and exit.
    #[arg(help_heading = "Manifest", long)]
    pub print_manifest: bool,
    /// Create the session even if it exceeds the estimated memory or bandwidth, or its outer optimizer may
    /// diverge.
    #[arg(help_heading = "Manifest", long)]
    pub force: bool,
    #[command(flatten)]
    pub network: NodeFlags,
}

// The flags that describe a session, which `plan` takes and `demo` fills in.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SessionFlags {
    /// The training dataset: text, conversations or tables.
    ///
    /// For language models: text, conversations or prompts with completions, as plain text, JSON,
    /// Parquet, Arrow, CSV or TSV, or a folder of these; `driftless preview` shows how they are read. For other
    /// models: tables (CSV, Excel, Parquet, LIBSVM, IDX). OWNER/NAME[@REVISION] names a dataset on the Hugging Face Hub.
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// The model, such as gpt:tiny, llama:135m or mlp.
    ///
    /// Language models: gpt:tiny, gpt:small, gpt:gpt2, llama:tiny, llama:135m or llama:360m. Tabular models: linear, mlp,
    /// or mlp:16 (hidden units); or with all layer sizes, such as mlp:64-32-10, cnn:8x1-8-10 or logistic:14 [default: gpt:tiny
    /// for text, mlp for tables, or the model of --from. A privacy budget for records gets linear].
    #[arg(long)]
    pub model: Option<String>,
    /// Fine-tune a pretrained model, or continue a session.
    ///
    /// Give a Hugging Face folder or OWNER/NAME on
    /// the Hub (GPT-2, Llama, Mistral, Phi-3, Qwen2, Qwen3 or SmolLM3), the path that `import` printed, or a
    /// session's name, id prefix or folder.
    ///
    /// A session is verified first, and the new one starts from its latest certified state. It inherits the
    /// model, method and dataset, and the hyperparameters unless you override them. Parameters and outer
    /// momentum are copied bit for bit, and the position in the dataset, the token count and the learning
    /// rate schedule continue. The new manifest records its parent. Members keep their credit, but
    /// must join again. --stop-at and --tokens count from the start of the parent session.
    #[arg(long, value_name = "SOURCE")]
    pub from: Option<PathBuf>,
    #[command(flatten)]
    pub earlier: EarlierFlags,
    /// Fine-tune with LoRA [default rank: 16].
    ///
    /// This freezes the model of --from and trains adapters, which needs far less memory and bandwidth.
    #[arg(long, value_name = "RANK", requires = "from", num_args = 0..=1, default_missing_value = "16",
        value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub lora: Option<u16>,
    /// Stop after this many epochs.
    ///
    /// The learning rate schedule is fitted to them [default: 3 when fine-tuning on conversations or completions; otherwise
    /// 1 when fine-tuning].
    #[arg(long, value_name = "N", conflicts_with_all = ["tokens", "stop_at"], value_parser = clap::value_parser!(u32).range(1..))]
    pub epochs: Option<u32>,
    /// Let any peer join without an invitation.
    #[arg(long)]
    pub open: bool,
    /// The distributed training method. Low-communication methods: tern-loco, tern-loco-thin,
    /// streaming-diloco, sparse-loco, muloco, co2 or ef21. Uncompressed baselines: diloco, or synchronous, which averages after every
    /// step. Zeroth-order methods, which send one byte per
    /// sample and suit small models and fine-tuning: spsa or fzoo. Federated methods, which need --private:
    /// fedavg, or fedcompass with this peer as the coordinator. Naming the default changes nothing [default: tern-loco. A private table gets FedAdam. With other tables, --private,
    /// a quantizing --codec or a robust --aggregation it is muloco, or streaming-diloco for fine-tuning; the parent's
    /// method when --from names a session].
    #[arg(help_heading = "Training", long, value_name = "METHOD")]
    pub method: Option<NamedMethod>,
    /// Local steps between two synchronizations of a model fragment (H in DiLoCo). With ef21, the number of
    /// batches per gradient; with fedcompass, the maximum number of local steps assigned to a site [default: with a
    /// shared dataset, rounds are set by time, and each peer takes the steps that it can].
    #[arg(help_heading = "Training", long, value_name = "H")]
    pub period: Option<u32>,
    /// Compression of the exchanged updates. f32 is uncompressed; e3m0, stat2 and int2 to int8 are quantized
    /// (not with ef21). tern-loco, sparse-loco and ef21 also accept codecs that rely on error feedback, such
    /// as ternary-336, sign, top-64/4096-stat2 and rand-1/64.
    #[arg(help_heading = "Training", long, value_name = "CODEC")]
    pub codec: Option<Codec>,
    /// How the updates of a round are aggregated: mean, encoded-mean or encoded-mean-CODEC (the voters compress the
    /// mean, and the other peers download only that), radial-directional, median, or trimmed-mean-0.1 (drops
    /// 10% at each end). The last two are Byzantine-robust and need named voters. fedavg and fedcompass also
    /// accept FedHyper's adaptive learning rates: fedhyper-g, -sl, -cl or -g-cl.
    #[arg(help_heading = "Training", long = "aggregation", alias = "combine", value_name = "RULE")]
    pub combine: Option<Combine>,
    /// Whether a round waits for all selected peers (uniform), or closes soon after half of them have
    /// contributed and counts the stragglers later (decoupled) [default: rounds by time or else uniform, or the setting of the
    /// session given with --from].
    #[arg(help_heading = "Training", long, value_enum)]
    pub pacing: Option<PacingName>,
    /// The length of the learning rate schedule, in tokens.
    #[arg(help_heading = "Training", long, value_parser = quantity::budget)]
    pub tokens: Option<u64>,
    /// Stop once this many tokens have been counted [default: training stops where the learning rate schedule ends, or on a
    /// table when its validation loss no longer improves, and this peer stays online].
    #[arg(help_heading = "Training", long, value_parser = quantity::count)]
    pub stop_at: Option<u64>,
    /// Train without an end. After the schedule, the learning rate stays at a quarter of its peak.
    #[arg(help_heading = "Training", long, conflicts_with_all = ["stop_at", "epochs"])]
    pub forever: bool,
    /// The peak learning rate of AdamW or FedAdam, or of SGD on private tables with another method. It changes no other setting. For fine-tuning, give the rate that
    /// suits one machine. From scratch, tern-loco and muloco apply it to embeddings, gains and biases, and Muon's rate is in the manifest.
    /// With spsa and fzoo, the learning rate of their steps.
    #[arg(help_heading = "Training", long)]
    pub learning_rate: Option<f32>,
    /// The learning rate of the outer Nesterov step of streaming-diloco, muloco, diloco and fedavg. Without --method, the session
    /// gets one of these.
    #[arg(help_heading = "Training", long, value_name = "ETA")]
    pub outer_learning_rate: Option<f32>,
    /// The momentum of that outer step.
    #[arg(help_heading = "Training", long, value_name = "MU")]
    pub outer_momentum: Option<f32>,
    /// Batch size per peer.
    #[arg(help_heading = "Training", long)]
    pub batch: Option<u32>,
    /// The step size of ef21 [default: for logistic regression, derived from the smoothness constant of the
    /// data].
    #[arg(help_heading = "Training", long)]
    pub gamma: Option<f32>,
    /// The coefficient of the FedProx proximal term, which pulls each site's local steps towards the global
    /// model (fedavg and fedcompass only).
    #[arg(help_heading = "Training", long, value_name = "MU")]
    pub proximal: Option<f32>,
    /// Fixes the initial weights, the sample order and the split into training and validation data [default: random]. With
    /// several peers the result still depends on when their updates arrive.
    #[arg(help_heading = "Training", long, value_name = "N")]
    pub seed: Option<u64>,
    /// Sequence length for fine-tuning the model of --from. Shorter sequences need less memory [default: the
    /// model's context length, at most 2048, or the value given to `import`; less if all conversations are shorter].
    #[arg(help_heading = "Fine-tuning", long, value_name = "TOKENS", requires = "from")]
    pub context: Option<usize>,
    /// Quantize the frozen model of --lora to 8 bits or to 4 bits (NF4, as in QLoRA). All peers then need less memory, disk
    /// space and download time, and the model loses some accuracy [default: the model's own precision].
    #[arg(help_heading = "Fine-tuning", long, value_name = "BITS", requires = "lora",
        value_parser = base_bits())]
    pub base_bits: Option<Quantization>,
    /// A Hugging Face tokenizer.json [default: byte-level tokens].
    #[arg(help_heading = "Text datasets", long, value_name = "FILE")]
    pub tokenizer: Option<PathBuf>,
    #[command(flatten)]
    pub columns: ColumnFlag,
    #[command(flatten)]
    pub validation: ValidationFlag,
    #[command(flatten)]
    pub table: TableFlags,
    /// Use secure aggregation: updates are masked so that only the sum of each round is revealed. A round has
    /// 3 to 32 sites. It implies --method fedavg, unless FedAdam is the default [default: on for a private table or script with a --min-sites of 3 to 32, unless the script's model is too large for the links].
    #[arg(help_heading = "Sites", long, requires = "private", conflicts_with_all = ["codec"])]
    pub secure_aggregation: bool,
    /// Do not mask the updates of a private session. Every member then sees each site's update.
    #[arg(help_heading = "Sites", long, requires = "private", conflicts_with = "secure_aggregation")]
    pub no_secure_aggregation: bool,
    #[command(flatten)]
    pub privacy: PrivacyFlags,
    /// The expected number of training peers. It is used to check that this machine and the slowest allowed link are
    /// sufficient. For a language model, the planner chooses the open settings for this number [default: settings that suit 1 to 64
    /// peers, or up to 16 for a small model, with estimates for 4].
    #[arg(help_heading = "Expected peers", long, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub peers: Option<u32>,
    /// The expected upload bandwidth of each peer. With a shared dataset, rounds are paced so that this link can follow [default: 20Mbit].
    #[arg(help_heading = "Expected peers", long, value_name = "RATE")]
    pub peer_up: Option<Rate>,
    /// The expected download bandwidth of each peer [default: 100Mbit].
    #[arg(help_heading = "Expected peers", long, value_name = "RATE")]
    pub peer_down: Option<Rate>,
    /// The expected upload bandwidth of each voter [default: the value of --peer-up].
    #[arg(help_heading = "Expected peers", long, value_name = "RATE")]
    pub voter_up: Option<Rate>,
    /// The expected download bandwidth of each voter [default: the value of --peer-down].
    #[arg(help_heading = "Expected peers", long, value_name = "RATE")]
    pub voter_down: Option<Rate>,
    /// The expected one-way latency between peers, in milliseconds [default: 25].
    #[arg(help_heading = "Expected peers", long, value_name = "MS", value_parser = latency)]
    pub latency: Option<Span>,
    /// The expected training steps per second of each peer, which `bench` measures [default: those of a GPU with 6
    /// TFLOP/s, at most 10].
    #[arg(help_heading = "Expected peers", long, value_name = "STEPS", value_parser = steps_per_second)]
    pub steps_per_second: Option<f64>,
    /// The same speed in tokens per second. The batch size is then chosen for it too.
    #[arg(help_heading = "Expected peers", long, value_name = "TOKENS", value_parser = tokens_per_second,
        conflicts_with = "steps_per_second")]
    pub tokens_per_second: Option<f64>,
    /// Expect a quarter of the peers to be this many times as fast as the others. The expected speed is then their mean.
    #[arg(help_heading = "Expected peers", long, value_name = "FACTOR", value_parser = spread)]
    pub spread: Option<f64>,
    /// Which peers vote on blocks: elected (this peer at first, then 4 to 16 contributors that run with
    /// --candidate), sole-voter (always this peer alone), or named:KEY,KEY,... [default: elected, or sole-voter if --from
    /// continues a session without elections].
    #[arg(help_heading = "Manifest", long)]
    pub committee: Option<String>,
    /// The most voters that are elected. Fewer than a third of them may be faulty, and each adds traffic [default: the planner's
    /// choice for more than 4 invited --peers, or else 16].
    #[arg(help_heading = "Manifest", long = "max-voters", value_name = "N", value_parser = clap::value_parser!(u8).range(4..=16))]
    pub seats: Option<u8>,
    /// Read the whole configuration except the name from a TOML file, in the format of --print-manifest. The
    /// fields rules, seed, data, committee and admission are optional.
    #[arg(help_heading = "Manifest", long, value_name = "FILE")]
    pub manifest: Option<PathBuf>,
    // Only the Python package passes the remaining flags.
    /// Create a session for a model that a script trains, from a safetensors file with its initial parameters.
    /// `driftless.create` in Python passes this. One sample counts as one token.
    #[arg(hide = true, long, value_name = "FILE", requires_all = ["dataset_size", "batch"])]
    pub tensors: Option<PathBuf>,
    /// The number of samples in the script's dataset.
    #[arg(hide = true, long, value_name = "N", requires = "tensors", value_parser = clap::value_parser!(u64).range(1..))]
    pub dataset_size: Option<u64>,
    /// The number of ranks that this peer's script may run with [default: 1].
    #[arg(hide = true, long, value_name = "RANKS", requires = "tensors", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub group_size: Option<u16>,
    /// Do not correct the drift of sites whose data differ. Their updates then include no gradient.
    #[arg(hide = true, long, requires_all = ["tensors", "private"])]
    pub no_drift_correction: bool,
    /// Do not raise the script's learning rate with the number of peers [default: it grows to at most twice the script's].
    #[arg(hide = true, long, requires = "tensors")]
    pub no_rate_scaling: bool,
    /// The best state has the highest value of this metric that the scripts report, instead of the lowest loss.
    #[arg(hide = true, long, value_name = "METRIC", requires = "tensors", conflicts_with = "minimize")]
    pub maximize: Option<String>,
    /// The best state has the lowest value of this metric.
    #[arg(hide = true, long, value_name = "METRIC", requires = "tensors")]
    pub minimize: Option<String>,
    /// End the session after this many validations without a better state.
    #[arg(hide = true, long, value_name = "N", requires = "tensors", value_parser = clap::value_parser!(u16).range(1..))]
    pub patience: Option<u16>,
}

impl SessionFlags {
    /// The session that these flags ask for, if it starts from `source`.
    pub(super) fn request_from(
        &self,
        name: &str,
        source: Source,
        output: Output,
    ) -> Result<Request, CommandError> {
        let SessionFlags {
            period,
            learning_rate,
            outer_learning_rate,
            outer_momentum,
            batch,
            gamma,
            proximal,
            combine,
            ..
        } = *self;
        let mut peers = ExpectedPeers::default();
        (peers.count, peers.peer_up, peers.peer_down) = (self.peers, self.peer_up, self.peer_down);
        (peers.voter_up, peers.voter_down, peers.spread) = (self.voter_up, self.voter_down, self.spread);
        (peers.steps_per_second, peers.tokens_per_second) = (self.steps_per_second, self.tokens_per_second);
        peers.latency = self.latency;
        let (method, codec) = self.method_and_codec(&source)?;
        let (budget_tokens, members) = (self.tokens.or(self.stop_at), Some(peers.count()));
        let mut request = Request {
            name: name.into(),
            source,
            data: driftless_compute::with_labels(&self.data),
            encoding: self.table.encoding,
            hub_datasets: Vec::new(),
            validation: self.validation.value.clone(),
            seed: self.seed,
            voters: self.committee.as_deref().map(voters).transpose()?,
            seats: self.seats,
            is_open: self.open,
            sites: Sites {
                are_private: self.table.private,
                have_equal_weights: self.table.equal,
                minimum: self.table.start_with,
                declines_masks: self.no_secure_aggregation,
            },
            named: method,
            overrides: Overrides {
                method: None,
                period,
                codec,
                outer_learning_rate,
                outer_momentum,
                learning_rate,
                batch,
                budget_tokens,
                gamma,
                members,
                proximal,
                combine,
            },
            pacing: self.pacing.map(|name| match name {
                PacingName::Uniform => Pacing::Uniform,
                PacingName::Decoupled => Pacing::DECOUPLED,
            }),
            stop_at: self.stop_at,
            epochs: self.epochs,
            is_forever: self.forever,
            privacy: None,
            peers,
        };
        let parent =
            if let Source::Parent(parent) = &request.source { Some(parent.folder.clone()) } else { None };
        request.privacy = self.privacy.budget(parent, (&request.data, &self.table.options()?.files));
        if let Some(method) = method {
            request.overrides = method.overrides(request.overrides)?;
        }
        request.forget_default_method();
        self.check_scopes(&request, output)?;
        match method.filter(|method| method.is_for_sites() && !self.table.private) {
            None => Ok(request),
            Some(method) => Err(CommandError::Usage(format!(
                "--method {method} is for federated sessions, in which each site has its own data; add --private"
            ))),
        }
    }

    /// Each flag that only some sessions can use, whether it was given, and which sessions those are. The pattern names every
    /// field, so that a new flag does not compile until it is either listed or declared to apply everywhere.
    #[rustfmt::skip]
    pub(super) fn scopes(&self) -> Vec<(&'static str, bool, Scope)> {
        let SessionFlags {
            manifest: _, peers: _, privacy: _, no_secure_aggregation: _,
            data, model, from, earlier, lora, epochs, open, method, period, codec, combine, pacing, tokens, stop_at, forever, learning_rate,
            batch, gamma, proximal, seed, context, base_bits, tokenizer, columns, validation, secure_aggregation, peer_up, peer_down,
            voter_up, voter_down, steps_per_second, tokens_per_second, spread, committee, seats, tensors, dataset_size,
            group_size, maximize, minimize, patience, outer_learning_rate, outer_momentum, no_drift_correction, no_rate_scaling,
            latency, table,
        } = self;
        let own = [
            ("--tensors", tensors.is_some(), Scope::Script),
            ("--from", from.is_some(), Scope::BuiltInModel),
            ("--best", earlier.best, Scope::Parent),
            ("--latest", earlier.latest, Scope::Parent),
            ("--height", earlier.height.is_some(), Scope::Parent),
            ("--model", model.is_some(), Scope::NamedModel),
            ("--data", !data.is_empty(), Scope::Dataset),
            ("--lora", lora.is_some(), Scope::Pretrained),
            ("--context", context.is_some(), Scope::Pretrained),
            ("--base-bits", base_bits.is_some(), Scope::Pretrained),
            ("--tokenizer", tokenizer.is_some(), Scope::Tokenizer),
            ("--column", !columns.names.is_empty(), Scope::TextColumns),
            ("--validation", validation.value.is_some(), Scope::Validation),
            ("--epochs", epochs.is_some(), Scope::Epochs),
            ("--seed", seed.is_some(), Scope::Seed),
            ("--secure-aggregation", *secure_aggregation, Scope::Method),
            ("--method", method.is_some(), Scope::Method),
            ("--period", period.is_some(), Scope::Settings),
            ("--codec", codec.is_some(), Scope::Settings),
            ("--aggregation", combine.is_some(), Scope::Settings),
            ("--pacing", pacing.is_some(), Scope::Settings),
            ("--tokens", tokens.is_some(), Scope::Settings),
            ("--stop-at", stop_at.is_some(), Scope::Settings),
            ("--forever", *forever, Scope::Forever),
            ("--learning-rate", learning_rate.is_some(), Scope::Settings),
            ("--outer-learning-rate", outer_learning_rate.is_some(), Scope::Settings),
            ("--outer-momentum", outer_momentum.is_some(), Scope::Settings),
            ("--batch", batch.is_some(), Scope::Settings),
            ("--gamma", gamma.is_some(), Scope::Settings),
            ("--proximal", proximal.is_some(), Scope::Settings),
            ("--committee", committee.is_some(), Scope::Settings),
            ("--max-voters", seats.is_some(), Scope::Seats),
            ("--open", *open, Scope::Settings),
            ("--peer-up", peer_up.is_some(), Scope::Planner),
            ("--peer-down", peer_down.is_some(), Scope::Planner),
            ("--voter-up", voter_up.is_some(), Scope::Planner),
            ("--voter-down", voter_down.is_some(), Scope::Planner),
            ("--steps-per-second", steps_per_second.is_some(), Scope::Planner),
            ("--tokens-per-second", tokens_per_second.is_some(), Scope::Planner),
            ("--latency", latency.is_some(), Scope::Planner),
            ("--spread", spread.is_some(), Scope::Planner),
            ("--dataset-size", dataset_size.is_some(), Scope::Script),
            ("--group-size", group_size.is_some(), Scope::Script),
            ("--maximize", maximize.is_some(), Scope::Script),
            ("--minimize", minimize.is_some(), Scope::Script),
            ("--patience", patience.is_some(), Scope::Script),
            ("--no-drift-correction", *no_drift_correction, Scope::Script),
            ("--no-rate-scaling", *no_rate_scaling, Scope::Script),
        ];
        [&own[..], &table.scopes()].concat()
    }

    pub(in crate::cli) fn source(&self, dir: &Path) -> Result<Source, CommandError> {
        let (model, text) = (self.model.as_deref(), self.text());
        if let Some(path) = &self.manifest {
            return Ok(Source::Manifest(ManifestFile::read(path, text.tokenizer, self.table.options()?)?));
        }
        if let Some(tensors) = self.tensors.clone() {
            let (samples, group_size) = (self.dataset_size.unwrap_or(1), self.group_size.unwrap_or(1));
            return Ok(Source::Script(Script {
                tensors,
                samples,
                group_size,
                corrects_drift: !self.no_drift_correction,
                scales_rates: !self.no_rate_scaling,
                best_metric: self.maximize.clone().or(self.minimize.clone()),
                maximize: self.maximize.is_some(),
                patience: self.patience,
                recipe: None,
            }));
        }
        if let Some(from) = self.from.clone() {
            let Some(folder) = parent::find(&from, dir)? else {
                let SessionFlags { context, lora, base_bits: quantization, .. } = *self;
                return Ok(Source::Pretrained(Pretrained {
                    folder: from,
                    context,
                    lora,
                    quantization,
                    text,
                    adapter: None,
                }));
            };
            let manifest = Box::new(folder.manifest()?.manifest().clone());
            let model = model.map(Model::named).transpose().map_err(TermsError::from)?;
            return Ok(Source::Parent(Parent {
                folder,
                manifest,
                earlier: self.earlier.choice(),
                model,
                text,
            }));
        }
        if text.columns.is_empty()
            && tables::are_described(&driftless_compute::with_labels(&self.data), model)
        {
            let wanted = Wanted::named(model.unwrap_or("mlp")).transpose().map_err(TermsError::from)?;
            let (wanted, options) = (wanted.unwrap_or(Wanted::Linear), self.table.options()?);
            return Ok(Source::Table(TableModel { wanted, is_default: model.is_none(), options }));
        }
        Ok(Source::Untrained(Untrained::named(model.unwrap_or(Model::NAMES[0]), text)?))
    }

    pub(super) fn text(&self) -> TextOptions {
        TextOptions { tokenizer: self.tokenizer.clone(), columns: self.columns.names.clone() }
    }

    /// `--secure-aggregation` implies both. A table has a default method for it.
    fn method_and_codec(
        &self,
        source: &Source,
    ) -> Result<(Option<NamedMethod>, Option<Codec>), CommandError> {
        match self.method {
            _ if !self.secure_aggregation => Ok((self.method, self.codec)),
            None if matches!(source, Source::Table(_)) => Ok((None, Some(Codec::Masked))),
            None | Some(NamedMethod::Preset(MethodName::FedAvg)) => {
                Ok((Some(MethodName::FedAvg.into()), Some(Codec::Masked)))
            }
            Some(method) => Err(CommandError::Usage(format!(
                "--secure-aggregation requires --method fedavg; {method} would reveal individual updates"
            ))),
        }
    }
}

/// Whether a round waits for stragglers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum PacingName {
    /// All peers take the same number of steps, and each round waits for all of them.
    Uniform,
    /// Slots close without waiting for stragglers.
    Decoupled,
}

/// Parses a latency, which is in milliseconds unless it has a unit.
fn latency(text: &str) -> Result<Span, String> {
    let latency =
        Some(quantity::span_in(Span::millis(1), text)?).filter(|latency| *latency <= Span::seconds(10));
    latency.ok_or_else(|| "the latency must be at most 10s, for example 25ms".into())
}

/// Parses a training speed.
fn steps_per_second(text: &str) -> Result<f64, String> {
    let steps = text.parse().ok().filter(|steps| (1e-6..=1e6).contains(steps));
    steps.ok_or_else(|| "the steps per second must be between 0.000001 and 1000000".into())
}

/// Parses a speed in tokens.
fn tokens_per_second(text: &str) -> Result<f64, String> {
    let tokens = text.parse().ok().filter(|tokens| (0.1..=1e9).contains(tokens));
    tokens.ok_or_else(|| "the tokens per second must be between 0.1 and 1000000000".into())
}

/// Parses the ratio of two speeds.
fn spread(text: &str) -> Result<f64, String> {
    let factor = text.parse().ok().filter(|factor| (1.0..=1e3).contains(factor));
    factor.ok_or_else(|| "the factor must be between 1 and 1000".into())
}

fn only_in_long_help(flag: Arg) -> Arg {
    let is_special =
        flag.get_help_heading().is_some() || ["best", "latest", "height"].contains(&flag.get_id().as_str());
    flag.hide_short_help(is_special)
}
