//! The `[script]` table of a scenario: a PyTorch script that runs as every training peer.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Admission, Manifest};
use driftless_protocol::basics::time::Span;
use serde::Deserialize;

use super::given::{refuse_conflicts, with_session};
use super::manifest::Chosen;
use super::method::MethodChoice;
use super::{Duration, MAX_LIMIT, Scenario, ScenarioError, wrong};
use crate::engine::task::{Source, Task, Weights};
use crate::engine::{EngineKind, PeerTask};
use crate::own_code::{Creation, Launcher, Program, Script, with_placeholders};
use crate::setup::Setup;

/// Each has a process of its own.
const MAX_SCRIPTS: usize = 256;
const TIMEOUT: Span = Span::seconds(600);
/// The fields whose values a script decides.
const DECIDED: [&str; 15] = [
    "model",
    "data",
    "split",
    "tokenizer",
    "label",
    "from",
    "context",
    "lora",
    "cost-model",
    "batch",
    "learning-rate",
    "tokens",
    "validate-every",
    "validation-windows",
    "allow-short-periods",
];

#[derive(Debug, Clone, Deserialize)]
#[serde(
    rename_all = "kebab-case",
    deny_unknown_fields,
    expecting = "a table, such as { file = \"train.py\" }"
)]
pub(super) struct ScriptForm {
    file: PathBuf,
    #[serde(default)]
    arguments: Vec<toml::Value>,
    /// Its working directory, to which `file` is relative.
    #[serde(default)]
    directory: PathBuf,
    timeout: Option<Duration>,
    fork: Option<bool>,
}

impl ScriptForm {
    fn words(&self) -> Vec<String> {
        self.arguments
            .iter()
            .map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
            .collect()
    }
}

/// The Python files in the folder of `file`, which it may import.
pub(super) fn modules_beside(file: &Path) -> BTreeSet<PathBuf> {
    let folder = Path::new(".").join(file.parent().unwrap_or(file));
    let entries = folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
    entries.filter(|path| path.extension() == Some("py".as_ref()) && path.is_file()).collect()
}

impl Scenario {
    /// Rejects those of the `written` fields that would have no effect beside a script.
    pub(super) fn check_script_fields(&self, written: &toml::Table) -> Result<(), ScenarioError> {
        let in_session = ["model", "data", "training", "origin"].into_iter().filter(|key| self.sets(key));
        let top = DECIDED.into_iter().filter(|field| written.contains_key(*field)).map(str::to_owned);
        match top
            .chain(in_session.map(|key| format!("session.{key}")))
            .next()
            .filter(|_| self.script.is_some())
        {
            Some(field) => Err(wrong(
                &field,
                "cannot be set, because the script decides it; pass it in `script.arguments`",
            )),
            None => Ok(()),
        }
    }

    /// The script, the modules beside it, and the files that its arguments name.
    pub(super) fn script_files(&self) -> Vec<PathBuf> {
        let Some(form) = &self.script else { return Vec::new() };
        let (directory, words) = (self.path(&form.directory), form.words());
        let peers = self.peers.iter().map(|group| group.count.min(MAX_SCRIPTS)).sum();
        let mut files = modules_beside(&directory.join(&form.file));
        files.insert(directory.join(&form.file));
        for word in &words {
            let value =
                word.split_once('=').filter(|_| word.starts_with('-')).map_or(&**word, |(_, value)| value);
            files.extend(
                (0..peers).map(|peer| directory.join(with_placeholders(value, peer, peers, self.seed))),
            );
        }
        files.into_iter().filter(|path| path.is_file()).collect()
    }

    /// The `file` of the table `field`, which runs in this `directory`.
    pub(super) fn program(
        &self,
        field: &str,
        directory: &Path,
        file: &Path,
        timeout: Option<Duration>,
    ) -> Result<Program, ScenarioError> {
        let (file, timeout) =
            (self.path(directory).join(file), timeout.map_or(TIMEOUT, |Duration(span)| span));
        if !file.is_file() {
            return Err(wrong(field, format!("there is no Python file {}", file.display())));
        }
        if !(Span::seconds(1)..=MAX_LIMIT).contains(&timeout) {
            return Err(wrong(&format!("{field}.timeout"), "must be at least a second and at most a year"));
        }
        let launcher =
            self.launcher.get_or_init(Launcher::shared).clone().map_err(|error| wrong(field, error))?;
        let (directory, timeout) =
            (Path::new(".").join(self.path(directory)), std::time::Duration::from_micros(timeout.0));
        Ok(Program { launcher, file, directory, timeout, forks: true })
    }

    /// Gives every peer the same task.
    pub(super) fn assign_to_all(
        &self,
        setup: &mut Setup,
        source: Source,
        weights: Weights,
        script: Option<Script>,
    ) -> Result<(), String> {
        let scratch = Launcher::shared()?.scratch()?;
        let task = Arc::new(Task {
            source,
            weights,
            scratch,
            has_real_costs: self.real_costs,
            shared: Default::default(),
        });
        let part = PeerTask {
            task,
            shard: None,
            part: String::new(),
            script: script.map(Arc::new),
            compressor: None,
            outer_step: None,
        };
        setup.peers.iter_mut().for_each(|peer| peer.engine = EngineKind::CpuWith(part.clone()));
        Ok(())
    }

    /// Runs the script up to its call of `create`, and gives the setup that session.
    pub(super) fn configure_script(
        &self,
        form: &ScriptForm,
        setup: &mut Setup,
    ) -> Result<Chosen, ScenarioError> {
        let peers = setup.peers.iter().take_while(|peer| peer.options.contribute).count();
        if !setup.peers[0].seat || setup.peers[peers..].iter().any(|peer| peer.options.contribute) {
            return Err(wrong(
                "peers",
                "with a script, list the voters first, since peer 0 creates the session, and any followers last",
            ));
        }
        if peers > MAX_SCRIPTS {
            return Err(wrong(
                "peers",
                format!("at most {MAX_SCRIPTS} can run a script, since each is a process"),
            ));
        }
        let (given, name) = (self.options_of_new(setup)?, self.method_choice()?.and_then(MethodChoice::name));
        let program = self.program("script", &form.directory, &form.file, form.timeout)?;
        let program = Program { forks: form.fork.unwrap_or(true), ..program };
        let mut script =
            Script { program, arguments: form.words(), peers, seed: self.seed, table: Default::default() };
        let Creation { mut manifest, parameters, warnings } =
            script.create(&given).map_err(|error| wrong("script", error))?;

        let creator = setup.signers()[0].key();
        manifest.owner = manifest.owner.and(Some(creator));
        if let Admission::Invitation { issuer } = &mut manifest.admission {
            *issuer = creator;
        }
        setup.elected &= matches!(manifest.committee, Committee::Elected { .. });
        let (mut fields, named) = (self.session.clone(), name.map(|name| self.named(name)));
        fields.retain(|key, value| key != "method" || !value.is_str());
        setup.manifest = with_session(&manifest, fields, named)?;
        self.keep_steps(&mut setup.manifest);
        refuse_conflicts(&self.overrides(name)?, &setup.manifest)?;
        self.check_script_session(&setup.manifest, peers)?;

        let (source, weights) = (Source::Files(Vec::new()), Weights::Pretrained(parameters.into()));
        self.assign_to_all(setup, source, weights, Some(script)).map_err(|error| wrong("script", error))?;
        let mut chosen = Chosen { name: named, ..Chosen::default() };
        warnings.into_iter().for_each(|warning| chosen.warn(warning));
        Ok(chosen)
    }

    fn check_script_session(&self, manifest: &Manifest, peers: usize) -> Result<(), ScenarioError> {
        manifest.check().map_err(|error| wrong("session", error.to_string()))?;
        let needed = manifest.required_members();
        if usize::from(needed) > peers {
            return Err(wrong(
                "peers",
                format!("the script's session waits for {needed} peers, but only {peers} train"),
            ));
        }
        if manifest.stop_at.is_none() && self.duration.is_none() {
            return Err(wrong(
                "duration",
                "is needed, because the script creates its session without `epochs` or `stop_at`",
            ));
        }
        Ok(())
    }

    /// The options of `driftless new` that the scenario sets.
    fn options_of_new(&self, setup: &Setup) -> Result<Vec<(&'static str, String)>, ScenarioError> {
        fn text(value: Option<impl ToString>) -> Option<String> {
            value.map(|value| value.to_string())
        }
        let method = self.method_choice()?;
        if method == Some(MethodChoice::Recommended) {
            return Err(wrong(
                "method",
                "cannot be \"recommended\" with a script; use \"auto\", or name one",
            ));
        }
        let committee = match setup.sealed_manifest().committee {
            Committee::Elected { .. } => None,
            Committee::SoleVoter { .. } => Some("sole-voter".into()),
            Committee::Named { keys, .. } => {
                Some(format!("named:{}", keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")))
            }
        };
        let forecast =
            if self.forecast == Some(true) { self.expected_peers(setup) } else { Default::default() };
        if self.timed_by_tokens().any(|by_tokens| by_tokens) {
            return Err(wrong(
                "peers",
                "with a script, give each group's `step` instead of `tokens-per-second`",
            ));
        }
        let name = method.and_then(MethodChoice::name);
        let options = [
            ("seed", text(Some(self.seed))),
            ("committee", committee),
            ("method", text(name.map(|name| self.named(name)))),
            ("period", text(self.overrides(name)?.period)),
            ("codec", text(self.codec)),
            ("proximal", text(self.proximal)),
            ("aggregation", self.aggregation.clone()),
            ("peers", text(forecast.count)),
            ("peer-up", text(forecast.peer_up)),
            ("peer-down", text(forecast.peer_down)),
            ("voter-up", text(forecast.voter_up)),
            ("voter-down", text(forecast.voter_down)),
            ("steps-per-second", text(forecast.steps_per_second)),
        ];
        Ok(options.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
    }
}
