//! The configuration of the session that faults are injected into: the demo's, without a token limit.

use std::path::Path;

use driftless::founding::terms::Overrides;
use driftless_protocol::agreed::manifest::DeadlineBounds;
use driftless_protocol::basics::time::Span;
use driftless_tests::peers::failure::Failure;

use super::args::Arguments;
use crate::cluster::creation::{self, Settings};

/// Bytes of the demo's text to use; enough for some epochs and a quick evaluation.
const TEXT: usize = 40_000;

/// The session of `args`, with its text in `dir`.
pub fn settings(args: &Arguments, dir: &Path) -> Result<Settings, Failure> {
    let overrides = Overrides {
        method: args.method,
        period: Some(args.period),
        batch: args.batch,
        strict: args.goodput.is_none(),
        budget_tokens: args.budget.or((args.tokens > 0).then_some(args.tokens)),
        ..Overrides::default()
    };
    let (preset, text) =
        (creation::preset("gpt:tiny", &overrides)?, &driftless_compute::TINY_SHAKESPEARE[..TEXT]);
    let settings = Settings::new("torture", args.peers.into(), preset, dir.join("text.txt"), text)?;
    Ok(Settings {
        seed: args.seed,
        text: args.data.clone().unwrap_or(settings.text),
        deadline: DeadlineBounds { minimum: Span::seconds(1), maximum: Span::seconds(15) },
        tcp: args.tcp,
        ..settings
    })
}

#[cfg(test)]
pub mod tests {
    use driftless_protocol::agreed::charter::Charter;
    use driftless_protocol::basics::identity::Signer;

    use super::*;

    /// The charter of a small session.
    pub fn charter() -> Charter {
        let folder = tempfile::tempdir().unwrap();
        let args: Arguments = clap::Parser::parse_from(["t", "--seed", "3"]);
        let settings = settings(&args, folder.path()).unwrap();
        let signers: Vec<Signer> = (0..4).map(|seed| Signer::from_seed([seed; 32])).collect();
        let created = creation::manifest(&settings, &signers).unwrap();
        Charter::new(created.manifest.manifest().clone()).unwrap()
    }

    #[test]
    fn a_seed_is_a_session() {
        let (one, again) = (charter(), charter());
        assert_eq!(one.session, again.session);
        assert_eq!(one.genesis_state().digest(), one.manifest.genesis);
        assert_eq!((one.founding_seats().len(), one.quorum(4)), (4, 3));
    }
}
