//! `driftless join`: joins a session with an invitation and runs it.

use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

use clap::builder::ArgPredicate;
use clap::{Arg, Args};
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::invitation::{Invitation, InvitationError};
use driftless_protocol::agreed::manifest::Manifest;

use super::{early, open_sessions, replying};
use crate::cli::costs::{Costs, DatasetCopy};
use crate::cli::flags::{ColumnFlag, NodeFlags, PrivacyFlags, TableFileFlags};
use crate::cli::terms::{self, TermsFlags};
use crate::creation::original;
use crate::daemon::download::Inspection;
use crate::daemon::host::Host;
use crate::daemon::model_sources::ModelSources;
use crate::daemon::settings::{Config, Settings};
use crate::daemon::{reach, saved};
use crate::error::CommandError;
use crate::pytorch::{self, Choice, Inputs};
use crate::terminal::output::Output;
use crate::terminal::prompt;
use driftless_runtime::engine::device::Device;
use driftless_runtime::engine::{advice, gpu_driver};
use driftless_runtime::session::node::{NodeError, Reply, private_addresses_note, resolve_early};
use driftless_runtime::store::size::folder_size;
use driftless_runtime::store::{Folder, SessionFolder};

/// Characters of an invalid argument that an error shows. It may be an invitation, which is secret.
const SHOWN: usize = 24;

/// Join a session with an invitation and start training.
///
/// It first shows what the session costs, and refuses one that does not fit. If a node is running in the data folder, that
/// node takes the session over.
#[derive(Debug, Clone, Default, Args)]
#[command(
    after_help = "Example: driftless join invitation.txt --up 5Mbit",
    after_long_help = "Examples:\n  driftless join invitation.txt --up 5Mbit --down 20Mbit\n  \
                       cat invitation.txt | driftless join -\n  driftless join driftless1-abc...\n  \
                       driftless join --list boot.example.org",
    mut_args = only_everyday_in_short_help
)]
pub(crate) struct Options {
    /// The invitation, a file that contains it, or - for standard input.
    #[arg(
        required = false,
        required_unless_present = "list",
        default_value_if("list", ArgPredicate::IsPresent, "")
    )]
    pub invitation: String,
    /// List the open sessions known to this bootstrap node, each with an invitation.
    #[arg(long, value_name = "HOST", conflicts_with = "invitation")]
    pub list: Option<String>,
    /// This site's own data, in a private session.
    ///
    /// In any other session, these are local copies of its dataset [default: download it from peers].
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// A folder that has the session's pretrained model.
    ///
    /// The model then need not be downloaded. The Hugging Face cache and the other sessions of the data folder are searched anyway.
    #[arg(long, value_name = "DIR")]
    pub base: Option<PathBuf>,
    /// Do not download the pretrained model from the Hugging Face Hub, but from the peers [default with private data].
    #[arg(long)]
    pub no_hub: bool,
    /// Download the pretrained model from the Hugging Face Hub, also in a session with private data.
    #[arg(long, conflicts_with = "no_hub")]
    pub hub: bool,
    /// Receive the model without training.
    ///
    /// This peer keeps the model up to date, but contributes nothing. It needs no --data.
    #[arg(long)]
    pub follow: bool,
    /// Differential privacy options.
    #[command(flatten)]
    pub privacy: PrivacyFlags,
    /// Network and compute options.
    #[command(flatten)]
    pub network: NodeFlags,
    /// If the inviting node does not answer and a reply is printed, wait up to a day for it to be accepted [default: an hour on a
    /// terminal without --yes, and otherwise fail after 30 seconds].
    #[arg(long)]
    pub wait: bool,
    /// Act as in a script: do not ask before a large commitment, or wait for a reply to be accepted.
    #[arg(long)]
    pub yes: bool,
    /// Join even if the estimate exceeds the free disk space, the free memory or a limit.
    #[arg(long)]
    pub force: bool,
    /// Let a training script do the training, instead of an engine that this command starts.
    #[arg(long, conflicts_with = "follow")]
    pub script: bool,
    /// Download and keep all shards of a large dataset, so that the others can train while the creator is offline [default:
    /// only those that this peer trains on].
    #[arg(long)]
    pub keep_dataset: bool,
    #[command(flatten)]
    pub columns: ColumnFlag,
    #[command(flatten)]
    pub table_files: TableFileFlags,
    #[command(flatten)]
    pub terms: TermsFlags,
}

/// Lists the everyday arguments together, and leaves the others to `--help`.
fn only_everyday_in_short_help(flag: Arg) -> Arg {
    let everyday = ["invitation", "data", "base", "follow", "up", "down", "stand", "device", "threads"];
    match everyday.contains(&flag.get_id().as_str()) {
        true => flag.help_heading(None),
        false => flag.hide_short_help(true),
    }
}

/// Joins and runs until the session ends or is stopped.
pub(crate) async fn run(options: &Options, dir: PathBuf, output: Output) -> Result<(), CommandError> {
    options.network.slow_down();
    let mut typed = options.network.settings()?;
    if let Some(host) = &options.list {
        return open_sessions::run(host, typed.resolve(dir)?.node.proxy, output).await;
    }
    let text = read_invitation(&options.invitation)?;
    if text.contains(Reply::PREFIX) {
        return Err(CommandError::Failed(
            "this is a reply, not an invitation; the inviter passes it to `driftless accept`".into(),
        ));
    }
    let received = early::known(&dir, Invitation::from_text(&text)?)?;
    typed.contribute = options.follow.then_some(false);
    let given = typed;
    let (mut typed, mut invitation) = saved::joined_before(&dir, given.clone(), received.clone())?;
    let mut config = typed.resolve(dir.clone())?;
    if let Some(path) = options.data.iter().chain(&options.base).find(|path| !path.exists()) {
        return Err(CommandError::Failed(format!("{}: no such file", path.display())));
    }
    let sources =
        ModelSources::new(options.base.as_deref(), (options.hub || options.no_hub).then_some(options.hub));
    let mut host = Host::start(&given, &config, output).await?;
    if let Host::Own(foreground) = &host {
        foreground.say_started();
    }
    let hub = typed.clone().hub(Some(dir.clone()), output);
    let (mut has_replied, mut has_agreed) = (false, options.yes);
    if received.is_early() {
        say_contacting(&received, output);
        let awaited =
            early::await_session(&mut host, &received, (options, &config), (&sources, &hub), output).await?;
        (has_replied, has_agreed) = (awaited.has_replied, has_agreed || awaited.has_agreed);
        (typed, invitation) = saved::joined_before(&dir, given.clone(), awaited.invitation)?;
        config = typed.resolve(dir)?;
    }
    let own = host.folder().session(invitation.session);
    if matches!(&host, Host::Other(node) if node.has(&own)) && !options.terms.show_terms {
        return Err(CommandError::Failed(
            "this session is running already; `driftless status` shows it".into(),
        ));
    }
    let is_known = own.exists();
    let (manifest, inspection) = match is_known {
        true => (own.manifest()?, None),
        false => {
            if !received.is_early() {
                say_contacting(&invitation, output);
            }
            let (found, replied) = replying::inspect(&mut host, &invitation, options, output).await?;
            has_replied |= replied;
            let inspection = found.session()?;
            (inspection.manifest(&invitation)?, Some(inspection))
        }
    };
    options.privacy.check_private(manifest.manifest())?;
    let parent = manifest.manifest().origin.parent().map(|parent| own.beside(parent.session));
    let budget = options.privacy.budget(
        [own.clone()].into_iter().chain(parent.clone()),
        (&options.data, &options.table_files.settings()),
    );
    if options.terms.show_terms {
        return terms::show(&own, &manifest, &options.terms, budget, output);
    }
    let recipe = manifest.manifest().recipe.as_ref().filter(|_| config.contribute && !options.script);
    if options.base.is_some() && !original::is_needed(manifest.manifest()) && recipe.is_none() {
        return Err(CommandError::Usage(
            "--base applies only to a session that begins with a pretrained model's weights".into(),
        ));
    }
    let pytorch = match options.script {
        true => None,
        false => host.wait_for(&invitation, engine_of(manifest.manifest(), &own, &config)).await??,
    };
    let needs_inputs = recipe.is_some()
        && (Inputs::read(&own).is_none() || options.base.is_some() || !options.data.is_empty());
    if needs_inputs {
        check_inputs(manifest.manifest(), options, &sources)?;
    }
    let mut shown = None;
    if let Some(inspection) = inspection {
        let copy = DatasetCopy {
            is_given: !options.data.is_empty() && recipe.is_none(),
            is_whole: options.keep_dataset,
        };
        let costs = costs_of(
            &inspection,
            &invitation,
            &config,
            copy,
            (options.script, pytorch),
            (&sources, host.folder()),
        )?;
        output.note(&costs.text());
        if config.contribute && !options.script && pytorch.is_none() {
            advise(manifest.manifest(), &typed, &config, output);
        }
        if !options.force {
            costs.check(host.folder(), folder_size(own.path()))?;
        }
        if costs.are_large() && !has_agreed && prompt::is_possible(output) {
            output.status(shown.insert(terms::text(&own, &manifest, &options.terms, budget)?));
            if !host.wait_for(&invitation, prompt::confirm("Join this session?", output)).await? {
                return Err(CommandError::Failed(
                    "not joined. `driftless set` limits hours, bandwidth and traffic".into(),
                ));
            }
        }
    }
    let has_own_table = manifest.manifest().data.is_private()
        && manifest.manifest().data.schema().is_some()
        && !options.data.is_empty();
    if !has_own_table && options.table_files.settings().needs_table() {
        return Err(CommandError::Usage(
            "--sheet, --missing, --rename, --map and --accept-values apply to a site's own table, given with --data".into(),
        ));
    }
    host.check_inheritance(parent.as_ref().filter(|_| !own.exists()))?;
    let trains = typed.contribute != Some(false);
    let accepted = terms::accept(&own, &manifest, &options.terms, budget, trains, output)?;
    if trains {
        options.privacy.check_stated(host.folder(), manifest.manifest(), &[])?;
    }
    if shown.as_ref() != Some(&accepted) {
        output.note(&accepted);
    }
    (has_own_table || options.table_files.encoding.is_some())
        .then(|| options.table_files.settings().write(&own))
        .transpose()?;
    let is_private = manifest.manifest().data.is_private() && !manifest.manifest().model.is_external();
    if is_private && options.follow && options.data.is_empty() && !own.exists() {
        driftless_platform::create_private_folder(own.path())
            .map_err(crate::terminal::files::failed(own.path()))?;
        own.keep_private_data(&[])?;
    }
    let mut inputs = None;
    if let Some(recipe) = recipe.as_ref().filter(|_| needs_inputs) {
        let model = host
            .wait_for(&invitation, sources.for_pytorch(&hub, manifest.manifest(), recipe.model_bytes))
            .await??;
        inputs = Some(Inputs {
            model,
            data: options.data.clone(),
            columns: options.columns.names.clone(),
            validation: None,
        });
    }
    // The trainer reads the dataset of a session with a recipe.
    let data =
        if recipe.is_some() { (&[][..], &[][..]) } else { (&options.data[..], &options.columns.names[..]) };
    host.download(&invitation, data, sources, &typed, output).await?;
    inputs.map(|inputs| inputs.write(&own)).transpose()?;
    if received.is_early() {
        resolve_early(&own, &received, &invitation.to_text()?)?;
    }
    // After a restart, the inviter needs the port that the reply has named.
    has_replied.then(|| reach::publish_if_open(&own, manifest.manifest())).transpose()?;
    options.keep_dataset.then(|| own.keep_all_shards()).transpose()?;
    given.remember_network(host.folder())?;
    saved::keep(&own, &typed.without_network(), Some(&invitation.to_text()?))?;
    options.network.keep_tensorboard(&own)?;
    saved::mark_left(host.folder(), invitation.session, false);
    match host {
        Host::Other(node) => node.open(&own, &Settings::default(), options.script, output).await,
        Host::Own(mut foreground) => {
            let session = foreground.add(&own, Settings::default(), options.script)?;
            foreground.resume(session).await?;
            if is_known {
                tokio::spawn(replying::reply_if_alone(
                    foreground.node().folder().clone(),
                    invitation,
                    output,
                ));
            }
            foreground.run(std::future::pending()).await
        }
    }
}

/// PyTorch, if this peer will train with it.
async fn engine_of(
    manifest: &Manifest,
    own: &SessionFolder,
    config: &Config,
) -> Result<Option<Choice>, CommandError> {
    if !config.contribute {
        return Ok(None);
    }
    pytorch::choose(manifest, own, config.engine, (&config.compute.device, config.stand)).await
}

/// Checks that this peer has what the trainer of a session with a recipe reads.
fn check_inputs(manifest: &Manifest, options: &Options, sources: &ModelSources) -> Result<(), CommandError> {
    match (manifest.data.is_private(), options.data.is_empty()) {
        (true, true) => Err(NodeError::PrivateData.into()),
        (false, false) => Err(CommandError::Usage(
            "this session sends its own dataset to every peer; leave out --data".into(),
        )),
        _ => sources.check_for_pytorch(manifest),
    }
}

/// Names the way to train that this command cannot take by itself. The Python package, which asks for JSON, knows it already.
fn advise(manifest: &Manifest, typed: &Settings, config: &Config, output: Output) {
    if manifest.model.is_external() && !output.is_json() {
        output.note(
            "note: a script trains this session, and this command would only wait for it. Ask the creator for that script",
        );
    }
    let is_open =
        pytorch::suits_both(manifest) && typed.engine.is_none() && config.compute.device != Device::Cpu;
    if is_open && let Some(advice) = advice::pytorch(gpu_driver::find(&Device::Auto).ok().flatten().as_ref())
    {
        output.note(&format!("note: {advice}"));
    }
}

fn say_contacting(invitation: &Invitation, output: Output) {
    output.note("contacting the peers listed in the invitation");
    if let Some(note) = private_addresses_note(invitation) {
        output.note(&format!("note: {note}"));
    }
}

/// An estimate of what an invitation's session would cost.
fn costs_of(
    inspection: &Inspection,
    invitation: &Invitation,
    config: &Config,
    copy: DatasetCopy,
    engine: (bool, Option<Choice>),
    (sources, home): (&ModelSources, &Folder),
) -> Result<Costs, CommandError> {
    let manifest = inspection.manifest(invitation)?;
    let charter = Charter::new(manifest.manifest().clone()).map_err(NodeError::from)?;
    let costs = Costs::of(&charter, invitation, inspection.activity, config, copy, engine);
    Ok(costs.with_model(sources.expected(home, &charter)))
}

/// `driftless plan INVITATION`: shows what `join` would, and fails if the session does not fit.
pub(crate) async fn preview(argument: &str, dir: PathBuf, output: Output) -> Result<(), CommandError> {
    let mut invitation = early::known(&dir, Invitation::from_text(&read_invitation(argument)?)?)?;
    let config = Settings::default().resolve(dir)?;
    let config = Config { upnp: false, ..config };
    let mut host = Host::start(&Settings::default(), &config, output).await?;
    say_contacting(&invitation, output);
    if invitation.is_early() {
        invitation = early::invitation_in(host.inspect(&invitation, output).await?)?;
    }
    let inspection = host.inspect(&invitation, output).await?.session()?;
    let (manifest, own) = (inspection.manifest(&invitation)?, host.folder().session(invitation.session));
    let pytorch = engine_of(manifest.manifest(), &own, &config).await;
    let model = (&ModelSources::new(None, None), host.folder());
    let engine = (false, pytorch.as_ref().ok().copied().flatten());
    let costs = costs_of(&inspection, &invitation, &config, DatasetCopy::default(), engine, model)?;
    output.result(&costs, || costs.text());
    terms::show(&own, &manifest, &Default::default(), None, output)?;
    pytorch?;
    costs.check(host.folder(), folder_size(own.path()))
}

/// Reads an invitation from the argument, a file or standard input. A leading `driftless join` is ignored.
pub(crate) fn read_invitation(argument: &str) -> Result<String, CommandError> {
    let text = read_text(argument)?;
    let bare = text.trim_start().strip_prefix("driftless join ").map(str::to_owned);
    if bare.as_ref().is_some_and(|words| words.contains(" --")) {
        let reason =
            "this is a whole command with options: run it yourself, or save only its invitation in the file";
        return Err(CommandError::Usage(reason.into()));
    }
    Ok(bare.unwrap_or(text))
}

fn read_text(argument: &str) -> Result<String, CommandError> {
    let limit = 4 * Invitation::MAX_TEXT as u64;
    let mut text = String::new();
    let read = |from: &mut dyn Read, text: &mut String| {
        let mut bytes = Vec::new();
        from.take(limit).read_to_end(&mut bytes)?;
        // This follows a byte order mark. PowerShell 5 writes UTF-16.
        *text = encoding_rs::UTF_8.decode(&bytes).0.into_owned();
        Ok::<(), std::io::Error>(())
    };
    if argument == "-" {
        let path = PathBuf::from("standard input");
        let result = read(&mut std::io::stdin(), &mut text);
        result.map_err(|source| CommandError::File { path, source })?;
        return Ok(text);
    }
    // Text with the invitation prefix is treated as an invitation, valid or not, unless it names a file.
    let path = Path::new(argument);
    let is_text = argument.trim_start().starts_with("driftless") && argument.contains('-') && !path.is_file();
    if is_text {
        return Ok(argument.to_owned());
    }
    match std::fs::File::open(path) {
        Ok(mut file) => {
            let result = read(&mut file, &mut text);
            result.map_err(|source| CommandError::File { path: path.to_owned(), source })?;
            Ok(text)
        }
        // An argument too long for a path is probably an invitation without its prefix.
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidFilename) => {
            Err(neither(argument))
        }
        Err(source) => Err(CommandError::File { path: path.to_owned(), source }),
    }
}

fn neither(argument: &str) -> CommandError {
    let mut shown: String = argument.chars().take(SHOWN).collect();
    if shown.len() < argument.len() {
        shown.push('…');
    }
    CommandError::Failed(format!(
        "{shown:?} is neither an invitation nor a file: {}",
        InvitationError::NotAnInvitation
    ))
}
