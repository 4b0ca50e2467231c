//! Detects bandwidth limits that are below a session's minimum.

use std::fmt;

use driftless_protocol::agreed::manifest::Manifest;

use driftless_network::bandwidth::{Caps, Rate};

/// A bandwidth limit below the manifest's `slowest_link`, with which this peer would delay all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlowLine {
    /// `--up` or `--down`.
    option: &'static str,
    cap: Rate,
    slowest: Rate,
}

impl SlowLine {
    /// The lower of the two limits, if it is too low.
    pub fn of(manifest: &Manifest, caps: Caps) -> Option<SlowLine> {
        let slowest = Rate::bytes_per_second(manifest.slowest_link);
        let capped = [("--up", caps.up), ("--down", caps.down)].into_iter();
        let slow = capped.filter(|(_, cap)| cap.limit().is_some_and(|cap| cap < manifest.slowest_link));
        let (option, cap) = slow.min_by_key(|(_, cap)| *cap)?;
        Some(SlowLine { option, cap, slowest })
    }

    /// What to do about it.
    pub(crate) fn remedy(&self) -> String {
        format!("to train as well, restart this program with {} {} or more", self.option, self.slowest)
    }
}

impl fmt::Display for SlowLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SlowLine { option, cap, slowest } = self;
        write!(
            f,
            "this peer only follows: with {option} {cap} it would slow down all other peers, and the \
             session requires at least {slowest}"
        )
    }
}

#[cfg(test)]
mod tests {
    use driftless_protocol::PeerKey;
    use driftless_protocol::agreed::committee::Committee;
    use driftless_protocol::agreed::manifest::Data;

    use super::*;

    #[test]
    fn only_a_cap_below_the_slowest_link_is_too_slow_and_both_numbers_are_shown() {
        let data = Data::Private { max_tokens_per_slot: 1 };
        let sole_voter = Committee::SoleVoter { key: PeerKey::default() };
        let manifest = Manifest::preset("gpt:tiny").unwrap().manifest(sole_voter, data);
        let slow = |up: &str, down: &str| {
            let caps = Caps { up: up.parse().unwrap(), down: down.parse().unwrap() };
            SlowLine::of(&manifest, caps).map(|slow| format!("{slow}; {}", slow.remedy()))
        };
        assert_eq!(slow("1Mbit", "unlimited"), None);
        let text = slow("50kbit", "900kbit").unwrap();
        assert!(text.contains("--up 50kbit") && text.contains("at least 1Mbit"), "{text}");
        assert!(text.ends_with("restart this program with --up 1Mbit or more"), "{text}");
    }
}
