//! `driftless new`: creates a session and trains in it. The module `creation` builds its manifest.

mod download;
mod estimate;
mod introduction;
mod options;
mod request;
mod table;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_datasets::TableError;
use driftless_protocol::agreed::manifest::Manifest;

use super::early::Announced;
use super::identity;
use crate::creation::config::TermsError;
use crate::creation::hub::{Fetched, Hub};
use crate::creation::original;
use crate::creation::request::{Created, Creator, Request};
use crate::creation::scratch::Scratch;
use crate::creation::source::Source;
use crate::creation::source::script::Script;
use crate::creation::{disclosure, forecast, outlook, successor};
use crate::daemon::foreground::Forecast;
use crate::daemon::host::Host;
use crate::daemon::local_socket::{Question, Verb, ask, text_of};
use crate::daemon::settings::{Config, Settings};
use crate::daemon::{reach, saved};
use crate::error::{CommandError, no_privacy};
use crate::pytorch;
use crate::terminal::output::{Output, Progress};
use crate::terminal::report::{Line, ParentState, Report, short};
use crate::terminal::{files, prompt};
use driftless_runtime::engine::shape_of;
use driftless_runtime::engine::table::TableSettings;
use driftless_runtime::privacy::{Budget, Ledger};
use driftless_runtime::session::node::adopt_texts;
use driftless_runtime::session::node::create_folder;
use driftless_runtime::store::{Folder, SessionFolder};

use download::ModelDownload;
pub(super) use estimate::remedy;
pub(crate) use options::{Options, SessionFlags};

/// A command whose dataset is here, and whose model has been checked.
struct Resolved {
    options: Options,
    request: Request,
    config: Config,
    hub: Hub,
    model: ModelDownload,
}

/// Downloads before the node handles signals, so that Ctrl-C interrupts it.
async fn resolve(
    options: &Options,
    typed: &Settings,
    dir: PathBuf,
    output: Output,
) -> Result<Resolved, CommandError> {
    let (hub, mut options) = (typed.clone().hub(Some(dir.clone()), output), options.clone());
    let Fetched { paths, pinned } = hub.dataset(&options.session.data).await?;
    options.session.data = paths;
    let request = Request { hub_datasets: pinned, ..options.request(&dir, output)? };
    let config = typed.resolve(dir)?;
    let model = ModelDownload::check(&options, &request, &config, &hub).await?;
    Ok(Resolved { options, request, config, hub, model })
}

/// Builds the session of `--print-manifest`, which is not stored.
pub(super) async fn dry_run(
    options: &Options,
    dir: PathBuf,
    output: Output,
) -> Result<(Request, Created), CommandError> {
    let Resolved { options, mut request, config, hub, model } =
        resolve(options, &options.network.settings()?, dir, output).await?;
    model.run(&mut request, &config, &hub, output).await?;
    let folder = Folder::create(&config.node.dir)?;
    let created = create(&options, &request, &folder, Scratch::create(folder.path())?.path(), output)?;
    Ok((request, created))
}

/// Creates a session and runs it until it ends or is stopped.
pub(crate) async fn run(options: &Options, dir: PathBuf, output: Output) -> Result<(), CommandError> {
    if options.print_manifest {
        let (_, created) = dry_run(options, dir, output).await?;
        created.outlook.details.iter().for_each(|line| output.note(line));
        let text = created.session.manifest.manifest().to_toml().map_err(TermsError::from)?;
        output.result(&serde_json::json!({ "manifest": text }), || text.clone());
        return Ok(());
    }
    options.network.slow_down();
    // The creator stays a candidate, so that it can be elected again.
    let typed = Settings { stand: Some(true), ..options.network.settings()? };
    let Resolved { options, mut request, config, hub, model } = resolve(options, &typed, dir, output).await?;
    let mut host = Host::start(&typed, &config, output).await?;
    let (folder, name) = (&host.folder().clone(), &request.name.clone());
    check_name(folder, name)?;
    let mut announced = None;
    if let Some(missing) = model.missing.clone() {
        announced = Some(Announced::print(&mut host, name, missing, output).await?);
    }
    host.while_creating(name, "getting the model", model.run(&mut request, &config, &hub, output)).await??;
    let (request, scratch) = (Arc::new(request), Scratch::create(folder.path())?);
    let given = (options.clone(), Arc::clone(&request), folder.clone(), scratch.path().to_owned());
    let creating = move || create(&given.0, &given.1, &given.2, &given.3, output);
    let Created { session: created, budget, has_default_end, dataset_memory, own_rows, mut outlook, .. } =
        host.prepare((name, scratch.path()), creating, output).await??;
    let manifest = created.manifest.manifest().clone();
    let names = lock_names(folder)?;
    check_name(folder, name)?;
    outlook.details.push(estimate::check(
        &manifest,
        &request,
        dataset_memory,
        options.force,
        &config,
        output,
    )?);
    if !manifest.model.is_external() {
        config.compute.check(&shape_of(&manifest.model))?;
    }
    warn_of_bytes(&manifest, output);
    let own = folder.session(created.manifest.id());
    let pytorch =
        pytorch::choose(&manifest, &own, config.engine, (&config.compute.device, config.stand)).await?;
    outlook.details.extend(estimate::gpu_memory(&manifest, &config, pytorch, output));
    let parent = if let Source::Parent(parent) = &request.source { Some(&parent.folder) } else { None };
    host.check_inheritance(parent)?;
    let budget = saved::promise(&own, &manifest, budget, parent, output)?;
    crate::cli::terms::for_creator(&own, &manifest, budget, output)?;
    options.session.privacy.check_stated(folder, &manifest, &request.data)?;
    if manifest.data.is_private() {
        let inherited = parent.filter(|_| request.data.is_empty()).map(TableSettings::read).transpose()?;
        inherited.unwrap_or(options.session.table.options()?.files).write(&own)?;
    }
    create_folder(folder, &created.manifest, &created.files)?;
    adopt_texts(folder, &created, scratch.path())?;
    let model =
        if let Source::Pretrained(model) = &request.source { Some(model.folder.clone()) } else { None };
    let model = model.or_else(|| original::remembered(parent?)).filter(|_| manifest.origin.base().is_some());
    model.map(|model| original::remember(&own, &model)).transpose()?;
    if let Source::Script(Script { recipe: Some(recipe), .. }) = &request.source {
        recipe.inputs.write(&own)?;
    }
    parent.map(|parent| successor::inherit_credit(parent, &own)).transpose()?;
    // The files are in the session's folder now. Drop them, or they would stay in memory and on disk.
    drop((created, scratch, names));
    saved::keep(&own, &typed.remember_network(folder)?, None)?;
    options.network.keep_tensorboard(&own)?;
    reach::publish_if_open(&own, &manifest)?;
    // A script waits for its node to end.
    if manifest.stop_at.map_or(!manifest.model.is_external(), |_| has_default_end) {
        own.stay_online()?;
    }
    introduction::print(folder, &manifest, outlook, output);
    if let (Host::Own(foreground), Some(rows)) = (&host, own_rows) {
        foreground.node().keep_rows(manifest.id(), rows);
    }
    start(host, &own, &manifest, &request, announced, output).await
}

/// Builds the manifest, checks it, and tells the user what it means.
pub(in crate::cli) fn create(
    options: &Options,
    request: &Request,
    folder: &Folder,
    scratch: &Path,
    output: Output,
) -> Result<Created, CommandError> {
    let creator =
        Creator { signer: &identity::own(folder)?, scratch, output, will_run: !options.print_manifest };
    let mut created = match (request.create(creator), &request.source, &options.session.model) {
        (Err(CommandError::Table(TableError::TooWide { .. })), Source::Table(_), Some(model)) => {
            options.request_without_schema(model, output)?.create(creator)?
        }
        (Err(CommandError::Table(error @ TableError::TooWide { .. })), Source::Table(_), None) => {
            return Err(CommandError::Usage(format!(
                "{error}. To train on it without a schema, give a model with all its sizes, such as \
                 --model mlp:INPUTS-HIDDEN-CLASSES"
            )));
        }
        (created, ..) => created?,
    };
    let manifest = created.session.manifest.manifest();
    options.session.privacy.check_private(manifest)?;
    disclosure::check(request, manifest, output)?;
    let around = created.settings.as_ref().map(|settings| settings.around);
    created.outlook.details.extend(forecast::check_share(manifest, request, around, output));
    check_stability(options, manifest, output)?;
    if request.overrides.method.is_some()
        && let Some(note) =
            driftless_presets::named::unsuited(manifest, matches!(request.source, Source::Untrained(_)))
    {
        output.note(&note);
    }
    Ok(created)
}

/// Starts the session in the folder `own`, and prints its invitation.
async fn start(
    host: Host,
    own: &SessionFolder,
    manifest: &Manifest,
    request: &Request,
    announced: Option<Announced>,
    output: Output,
) -> Result<(), CommandError> {
    let (session, is_announced) = (manifest.id(), announced.is_some());
    let flags = join_flags(manifest, Ledger::open(own).map_err(no_privacy)?.map(|ledger| ledger.budget()));
    let created = |invitation: String| {
        let early = announced.map(|announced| announced.fulfil(own, &invitation)).transpose()?;
        // People paste the printed command, and have no use for a second one. Programs read the invitation alone.
        let invitation = if output.is_json() { invitation } else { early.unwrap_or(invitation) + &flags };
        let report = Report::Created { name: manifest.name.clone(), invitation, parent: parent_of(manifest) };
        Ok::<_, CommandError>(Line { session: Some(short(session)), ..Line::new(report) })
    };
    let mut foreground = match host {
        Host::Own(foreground) => foreground,
        Host::Other(node) => {
            node.open(own, &Settings::default(), false, output).await?;
            let verdict = reach::ask(&node.folder, Some(short(session)), Default::default()).await?;
            let answer = ask(&node.folder, Question::new(Verb::Invite, Some(short(session)))).await?.pop();
            output.line(&created(text_of(&answer.unwrap_or_default(), "invitation"))?, &Progress::hidden());
            if !is_announced {
                verdict.say(output);
            }
            return Ok(());
        }
    };
    if outlook::shows_details(output) {
        foreground.say_started();
    }
    if prompt::is_possible(output) {
        foreground.node().await_contributors();
    }
    foreground.add(own, Settings::default(), false)?;
    let status = foreground.open(session).await?;
    let verdict = foreground.first_verdict().await;
    foreground.say(created(foreground.node().invitation(session, &status)?.to_text()?)?);
    if !is_announced {
        verdict.say(output);
    }
    foreground.forecast(Forecast::new(manifest, request.likely_peers()));
    foreground.run(std::future::pending()).await
}

/// What another site adds to `join`, so that it has its own data and the creator's protection.
fn join_flags(manifest: &Manifest, budget: Option<Budget>) -> String {
    let recipe = manifest.recipe.as_ref();
    let data = manifest.data.is_private() && (!manifest.model.is_external() || recipe.is_some());
    let data = data.then(|| "--data FILE".into());
    let base = recipe.filter(|_| manifest.hub_model.is_none()).map(|_| "--base FOLDER".into());
    let masks = manifest.features().round_keys.then(|| "--require-secure-aggregation".into());
    [data, base, budget.map(|budget| budget.flags()), masks]
        .into_iter()
        .flatten()
        .map(|flags| format!(" {flags}"))
        .collect()
}

/// The parent state that a manifest records.
fn parent_of(manifest: &Manifest) -> Option<ParentState> {
    let parent = manifest.origin.parent()?;
    Some(ParentState {
        session: parent.session,
        height: parent.height,
        digest: parent.digest,
        tokens: parent.tokens,
    })
}

/// Rejects hyperparameters that make training diverge, unless `--force` is given.
fn check_stability(options: &Options, manifest: &Manifest, output: Output) -> Result<(), CommandError> {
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

/// Keeps other commands from creating a session in the data folder until the result is dropped.
fn lock_names(folder: &Folder) -> Result<File, CommandError> {
    let path = folder.path().join("new.lock");
    File::create(&path).and_then(|file| file.lock().map(|()| file)).map_err(files::failed(&path))
}

/// Checks that the name is unique in the data folder, since commands select sessions by name.
fn check_name(folder: &Folder, name: &str) -> Result<(), CommandError> {
    let taken = |session: &SessionFolder| session.manifest().is_ok_and(|other| other.manifest().name == name);
    let Some(other) = folder.sessions()?.into_iter().find(taken) else { return Ok(()) };
    let what = match saved::has_left(&other) {
        true => "this peer left it, but its folder still exists",
        false => "`driftless run` resumes it",
    };
    Err(CommandError::Failed(format!(
        "a session called {name} already exists in {} ({what}); choose another name for the new one",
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
