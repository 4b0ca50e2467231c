//! Which sessions can use an option.

use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::Data;
use driftless_protocol::method::MethodName;

use super::Source;
use crate::creation::request::{Request, Voters};

/// What an option sets, which only some sources leave open.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope {
    /// A setting that a manifest file would contain.
    Settings,
    BuiltInModel,
    NamedModel,
    Pretrained,
    Parent,
    Script,
    Dataset,
    Tokenizer,
    TextColumns,
    Validation,
    Schema,
    NewTable,
    Workbook,
    Encoding,
    Sites,
    Members,
    Epochs,
    Forever,
    Method,
    Planner,
    Seats,
    Seed,
}

impl Scope {
    /// Says why this session cannot use such an option, if it cannot.
    pub(crate) fn check(self, request: &Request) -> Result<(), String> {
        let (applies, sessions) = self.of(request);
        match applies {
            true => Ok(()),
            false => Err(format!("it applies only {sessions}, and {}", describe(&request.source))),
        }
    }

    /// Whether the option applies to this session, and to which ones it does.
    fn of(self, request: &Request) -> (bool, &'static str) {
        use Source::{Manifest, Parent, Pretrained, Script, Table, Untrained};
        let source = &request.source;
        let has_flags = !matches!(source, Manifest(_));
        let is_new = has_flags && !matches!(source, Parent(_));
        let is_text = match source {
            Untrained(model) => model.preset.model.is_of_texts(),
            Parent(parent) => parent.manifest.model.is_of_texts(),
            _ => matches!(source, Pretrained(_)),
        };
        let makes_schema = match source {
            Manifest(file) => file.infers_schema(&request.data),
            _ => matches!(source, Table(_)),
        };
        let file_has = |field| matches!(source, Manifest(file) if file.has(field));
        match self {
            Scope::Settings => (has_flags, "without --manifest"),
            Scope::BuiltInModel => {
                (has_flags && !matches!(source, Script(_)), "without --manifest and --tensors")
            }
            Scope::NamedModel => {
                (matches!(source, Untrained(_) | Table(_) | Parent(_)), "to a built-in model")
            }
            Scope::Pretrained => (matches!(source, Pretrained(_)), "to a pretrained model"),
            Scope::Parent => (matches!(source, Parent(_)), "if --from names a session"),
            Scope::Script => (matches!(source, Script(_)), "to the model of a training script"),
            Scope::Dataset => (!matches!(source, Script(_)), "to the built-in engine"),
            Scope::Tokenizer => (
                is_text || file_has("tokenizer"),
                "to a language model, or to a manifest that names a tokenizer",
            ),
            Scope::TextColumns => (is_text, "to a language model without --manifest"),
            Scope::Validation => (
                is_new && (is_text || matches!(source, Script(_))),
                "to a new session of a language model, without --manifest",
            ),
            Scope::Schema => (
                makes_schema,
                "to a table whose columns are still to be described (for one that was not recognized, add --model mlp)",
            ),
            Scope::NewTable => {
                (matches!(source, Table(_)), "to a new session on a table, without --manifest")
            }
            Scope::Workbook => {
                (makes_schema || reads_own_table(request), "to a table that --data adds to the session")
            }
            Scope::Encoding => (
                is_text && !request.data.is_empty() || Scope::Workbook.of(request).0,
                "to the tables and texts of --data",
            ),
            Scope::Sites => (
                matches!(source, Script(_))
                    || makes_schema && (request.sites.are_private || file_has("data")),
                "to a new table with --private, or with --tensors",
            ),
            Scope::Members => (
                Scope::Sites.of(request).0 || is_new,
                "to a new session without --manifest, or to a new table with --private",
            ),
            Scope::Epochs => (
                has_flags && (is_text || !matches!(source, Untrained(_))),
                "without --manifest, to a session on text or on a table with a schema (--stop-at sets the length of others)",
            ),
            Scope::Forever => (
                matches!(source, Untrained(_) | Pretrained(_) | Parent(_)),
                "to a built-in model without a table's schema, since others have no end by default",
            ),
            Scope::Method => (is_new, "to a new session without --manifest"),
            Scope::Planner => {
                let is_asynchronous = match source {
                    Parent(parent) => parent.manifest.method.is_asynchronous(),
                    _ => request.overrides.method == Some(MethodName::FedCompass),
                };
                (has_flags && !is_asynchronous, "without --manifest and fedcompass")
            }
            Scope::Seats => {
                let is_elected = match (&request.voters, source) {
                    (Some(voters), _) => *voters == Voters::Elected,
                    (None, Parent(parent)) => matches!(parent.manifest.committee, Committee::Elected { .. }),
                    (None, _) => true,
                };
                let applies = is_elected && Scope::Planner.of(request).0;
                (applies, "to elected voters, without --manifest and fedcompass")
            }
            Scope::Seed => {
                (!matches!(source, Parent(_)) && !file_has("seed"), "to a session that has no seed yet")
            }
        }
    }
}

/// Whether the creator brings its own table to a private session whose schema is settled.
fn reads_own_table(request: &Request) -> bool {
    let is_private_table = |data: &Data| data.is_private() && data.schema().is_some();
    !request.data.is_empty()
        && match &request.source {
            Source::Parent(parent) => is_private_table(&parent.manifest.data),
            Source::Manifest(file) => file.data().as_ref().is_some_and(is_private_table),
            _ => false,
        }
}

fn describe(source: &Source) -> String {
    match source {
        Source::Untrained(model) if model.preset.model.is_of_texts() => {
            "this session trains a new language model".into()
        }
        Source::Untrained(_) => "this session reads its rows without a schema".into(),
        Source::Pretrained(_) => "this session fine-tunes the pretrained model of --from".into(),
        Source::Table(_) => "this session trains on a table".into(),
        Source::Script(_) => "a script trains this session's model".into(),
        Source::Parent(parent) => format!("this session inherits from {}", parent.manifest.name),
        Source::Manifest(file) => format!("this session's settings are in {}", file.path.display()),
    }
}
