//! Resolves the flags of `new` into a [`Request`], and refuses each flag that its source cannot use.

use std::path::Path;

use driftless_protocol::PeerKey;

use super::{Options, SessionFlags};
use crate::creation::request::{Request, Voters};
use crate::creation::source::model::Untrained;
use crate::creation::source::{Scope, Source};
use crate::error::CommandError;
use crate::terminal::output::Output;

impl Options {
    /// The session that these flags ask for. `dir` is the data folder, in which `--from` may name a session.
    pub(in crate::cli) fn request(&self, dir: &Path, output: Output) -> Result<Request, CommandError> {
        self.session.request_from(&self.name, self.session.source(dir)?, output)
    }

    /// The same for a table that is too wide for a schema. A model with all its sizes reads it without one.
    pub(super) fn request_without_schema(
        &self,
        model: &str,
        output: Output,
    ) -> Result<Request, CommandError> {
        let source = Source::Untrained(Untrained::named(model, self.session.text())?);
        self.session.request_from(&self.name, source, output)
    }
}

impl SessionFlags {
    /// Refuses each flag that this session cannot use, unless it is a hint for the planner or repeats the session's own value.
    pub(super) fn check_scopes(&self, request: &Request, output: Output) -> Result<(), CommandError> {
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
}

/// Parses `sole-voter`, `named:KEY,...` or `elected`.
pub(super) fn voters(text: &str) -> Result<Voters, CommandError> {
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
