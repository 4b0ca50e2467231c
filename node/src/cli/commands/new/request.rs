//! Resolves the flags of `new` into a [`Request`], and refuses each flag that its source cannot use.

use std::path::Path;

use driftless_presets::NamedMethod;
use driftless_presets::settings::ExpectedPeers;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::manifest::Pacing;
use driftless_protocol::method::MethodName;
use driftless_protocol::method::codec::Codec;
use driftless_protocol::model::Model;
use driftless_tables::SchemaOptions;

use super::{Options, PacingName, TableFlags};
use crate::creation::config::{Overrides, TermsError};
use crate::creation::request::{Request, Sites, Voters};
use crate::creation::source::manifest_file::ManifestFile;
use crate::creation::source::model::Untrained;
use crate::creation::source::parent::{self, Parent};
use crate::creation::source::pretrained::Pretrained;
use crate::creation::source::schema::TableOptions;
use crate::creation::source::script::Script;
use crate::creation::source::table::TableModel;
use crate::creation::source::texts::TextOptions;
use crate::creation::source::{Scope, Source};
use crate::creation::tables::{self, Wanted};
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::engine::table::TableSettings;

impl Options {
    /// The session that these flags ask for. `dir` is the data folder, in which `--from` may name a session.
    pub(super) fn request(&self, dir: &Path, output: Output) -> Result<Request, CommandError> {
        self.request_from(self.source(dir)?, output)
    }

    /// The same for a table that is too wide for a schema. A model with all its sizes reads it without one.
    pub(super) fn request_without_schema(
        &self,
        model: &str,
        output: Output,
    ) -> Result<Request, CommandError> {
        self.request_from(Source::Untrained(Untrained::named(model, self.text())?), output)
    }

    fn request_from(&self, source: Source, output: Output) -> Result<Request, CommandError> {
        let Options { period, learning_rate, batch, gamma, proximal, combine, .. } = *self;
        let mut peers = ExpectedPeers::default();
        (peers.count, peers.peer_up, peers.peer_down) = (self.peers, self.peer_up, self.peer_down);
        (peers.voter_up, peers.voter_down, peers.spread) = (self.voter_up, self.voter_down, self.spread);
        (peers.steps_per_second, peers.tokens_per_second) = (self.steps_per_second, self.tokens_per_second);
        let (method, codec) = self.method_and_codec()?;
        let (budget_tokens, members) = (self.tokens.or(self.stop_at), Some(peers.count()));
        let mut request = Request {
            name: self.name.clone(),
            source,
            data: driftless_compute::with_labels(&self.data),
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
            },
            named: method,
            overrides: Overrides {
                method: None,
                period,
                codec,
                strict: false,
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
            privacy: self.privacy.budget(),
            peers,
        };
        if let Some(method) = method {
            request.overrides = method.overrides(request.overrides)?;
        }
        self.check_scopes(&request, output)?;
        match method.filter(|method| method.is_for_silos() && !self.table.private) {
            None => Ok(request),
            Some(method) => Err(CommandError::Usage(format!(
                "--method {method} is for federated sessions, in which each site has its own data; add --private"
            ))),
        }
    }

    /// Refuses each flag that this session cannot use, unless it is a hint for the planner or repeats the session's own value.
    fn check_scopes(&self, request: &Request, output: Output) -> Result<(), CommandError> {
        for (flag, _, scope) in self.scopes().into_iter().filter(|(_, is_given, _)| *is_given) {
            let Err(reason) = scope.check(request) else { continue };
            let refuse = |reason| Err(CommandError::Usage(format!("{flag} cannot be used here: {reason}")));
            match (scope, self.table.agrees_with(flag, &request.source)) {
                (Scope::Planner, _) => output.note(&format!("warning: {flag} changes no setting: {reason}")),
                (_, Some(true)) => {
                    output.note(&format!("note: {flag} changes nothing, since the manifest agrees with it"))
                }
                (_, Some(false)) => {
                    return refuse("the manifest has another value; leave the flag out, or create the session without --manifest and --from".into());
                }
                (_, None) => return refuse(reason),
            }
        }
        Ok(())
    }

    /// Each flag that only some sessions can use, whether it was given, and which sessions those are. The pattern names every
    /// field, so that a new flag does not compile until it is either listed or declared to apply everywhere.
    #[rustfmt::skip]
    fn scopes(&self) -> Vec<(&'static str, bool, Scope)> {
        let Options {
            name: _, manifest: _, print_manifest: _, force: _, peers: _, privacy: _, network: _,
            data, model, from, earlier, lora, epochs, open, method, period, codec, combine, pacing, tokens, stop_at, forever, learning_rate,
            batch, gamma, proximal, seed, context, base_bits, tokenizer, columns, validation, secure_aggregation, peer_up, peer_down,
            voter_up, voter_down, steps_per_second, tokens_per_second, spread, committee, seats, tensors, dataset_size,
            group_size, maximize, minimize, patience, outer_learning_rate, outer_momentum, no_drift_correction, no_rate_scaling,
            table: TableFlags {
                private: _,
                label, classes, schema, gaps, balance, ignore, categorical, numeric, group, one_vs_rest, sheet, rename, map,
                equal, start_with,
            },
        } = self;
        vec![
            ("--tensors", tensors.is_some(), Scope::Script),
            ("--from", from.is_some(), Scope::BuiltInModel),
            ("--best", earlier.best, Scope::Parent),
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
            ("--secure-aggregation", *secure_aggregation, Scope::SecureAggregation),
            ("--method", method.is_some(), Scope::Method),
            ("--period", period.is_some(), Scope::Settings),
            ("--codec", codec.is_some(), Scope::Settings),
            ("--aggregation", combine.is_some(), Scope::Settings),
            ("--pacing", pacing.is_some(), Scope::Settings),
            ("--tokens", tokens.is_some(), Scope::Settings),
            ("--stop-at", stop_at.is_some(), Scope::Settings),
            ("--forever", *forever, Scope::Forever),
            ("--learning-rate", learning_rate.is_some(), Scope::Settings),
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
            ("--spread", spread.is_some(), Scope::Planner),
            ("--label", label.is_some(), Scope::Schema),
            ("--classes", !classes.is_empty(), Scope::Schema),
            ("--schema", schema.is_some(), Scope::Schema),
            ("--missing", gaps.is_some(), Scope::Schema),
            ("--balance", *balance, Scope::Schema),
            ("--ignore", !ignore.is_empty(), Scope::Schema),
            ("--categorical", !categorical.is_empty(), Scope::Schema),
            ("--numeric", !numeric.is_empty(), Scope::Schema),
            ("--group", group.is_some(), Scope::Schema),
            ("--one-vs-rest", one_vs_rest.is_some(), Scope::Schema),
            ("--sheet", sheet.is_some(), Scope::Workbook),
            ("--rename", !rename.is_empty(), Scope::Workbook),
            ("--map", !map.is_empty(), Scope::Workbook),
            ("--equal-weights", *equal, Scope::Sites),
            ("--min-sites", start_with.is_some(), Scope::Members),
            ("--dataset-size", dataset_size.is_some(), Scope::Script),
            ("--group-size", group_size.is_some(), Scope::Script),
            ("--outer-learning-rate", outer_learning_rate.is_some(), Scope::Script),
            ("--maximize", maximize.is_some(), Scope::Script),
            ("--minimize", minimize.is_some(), Scope::Script),
            ("--patience", patience.is_some(), Scope::Script),
            ("--no-drift-correction", *no_drift_correction, Scope::Script),
            ("--no-rate-scaling", *no_rate_scaling, Scope::Script),
            ("--outer-momentum", outer_momentum.is_some(), Scope::Script),
        ]
    }

    fn source(&self, dir: &Path) -> Result<Source, CommandError> {
        let (model, text) = (self.model.as_deref(), self.text());
        if let Some(path) = &self.manifest {
            return Ok(Source::Manifest(ManifestFile::read(path, text.tokenizer, self.table.options())?));
        }
        if let Some(tensors) = self.tensors.clone() {
            let Options { outer_learning_rate, outer_momentum, .. } = *self;
            let (samples, group_size) = (self.dataset_size.unwrap_or(1), self.group_size.unwrap_or(1));
            return Ok(Source::Script(Script {
                tensors,
                samples,
                group_size,
                outer_learning_rate,
                outer_momentum,
                corrects_drift: !self.no_drift_correction && self.method.is_none(),
                scales_rates: !self.no_rate_scaling,
                best_metric: self.maximize.clone().or(self.minimize.clone()),
                maximize: self.maximize.is_some(),
                patience: self.patience,
                recipe: None,
            }));
        }
        if let Some(from) = self.from.clone() {
            let Some(folder) = parent::find(&from, dir)? else {
                let Options { context, lora, base_bits: quantization, .. } = *self;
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
            let (wanted, options) = (wanted.unwrap_or(Wanted::Linear), self.table.options());
            return Ok(Source::Table(TableModel { wanted, is_default: model.is_none(), options }));
        }
        Ok(Source::Untrained(Untrained::named(model.unwrap_or(Model::NAMES[0]), text)?))
    }

    fn text(&self) -> TextOptions {
        TextOptions { tokenizer: self.tokenizer.clone(), columns: self.columns.names.clone() }
    }

    /// `--secure-aggregation` implies both.
    fn method_and_codec(&self) -> Result<(Option<NamedMethod>, Option<Codec>), CommandError> {
        match self.method {
            _ if !self.secure_aggregation => Ok((self.method, self.codec)),
            None | Some(NamedMethod::Preset(MethodName::FedAvg)) => {
                Ok((Some(MethodName::FedAvg.into()), Some(Codec::Masked)))
            }
            Some(method) => Err(CommandError::Usage(format!(
                "--secure-aggregation requires --method fedavg; {method} would reveal individual updates"
            ))),
        }
    }
}

impl TableFlags {
    pub(super) fn options(&self) -> TableOptions {
        let TableFlags {
            label,
            classes,
            schema,
            gaps,
            balance,
            ignore,
            categorical,
            numeric,
            group,
            one_vs_rest,
            sheet,
            rename,
            map,
            ..
        } = self.clone();
        let choices = SchemaOptions {
            ignored: ignore,
            categorical,
            numeric,
            group,
            one_vs_rest,
            ..SchemaOptions::default()
        };
        TableOptions {
            schema,
            label,
            classes,
            missing: gaps.map(Into::into),
            balance,
            choices,
            files: TableSettings { sheet, missing: None, renamed: rename.into_iter().collect(), mapped: map },
        }
    }
}

/// Parses `sole-voter`, `named:KEY,...` or `elected`.
fn voters(text: &str) -> Result<Voters, CommandError> {
    let key = |text: &str| {
        PeerKey::from_hex(text.trim()).ok_or_else(|| {
            CommandError::Usage(format!(
                "--committee: {text:?} is not a key; expected the 64 hex digits that `driftless identity` prints"
            ))
        })
    };
    match text.split_once(':') {
        None if text == "sole-voter" => Ok(Voters::Sole),
        None if text == "elected" => Ok(Voters::Elected),
        Some(("named", list)) => {
            let mut keys = list.split(',').map(key).collect::<Result<Vec<_>, _>>()?;
            keys.sort_unstable();
            keys.dedup();
            Ok(Voters::Named(keys))
        }
        _ => Err(CommandError::Usage(format!(
            "--committee must be elected, sole-voter or named:KEY,KEY,..., not {text:?}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committees_are_parsed_or_rejected_with_a_message() {
        assert_eq!(voters("sole-voter").unwrap(), Voters::Sole);
        assert_eq!(voters("elected").unwrap(), Voters::Elected);
        let mut keys =
            [1, 2].map(|seed| driftless_protocol::basics::identity::Signer::from_seed([seed; 32]).key());
        keys.sort_unstable();
        let [low, high] = keys;
        assert_eq!(voters(&format!("named:{high},{low},{high}")).unwrap(), Voters::Named(keys.into()));
        assert!(voters("named:abc").unwrap_err().to_string().contains("64 hex digits"));
        assert!(voters("chaos").is_err());
    }
}
