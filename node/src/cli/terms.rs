//! A joiner's view of a session's terms, and the flags with which it insists on them.

use clap::Args;
use driftless_protocol::PeerKey;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::committee::Committee;
use driftless_protocol::agreed::manifest::{Manifest, SignedManifest, Weight};
use serde::Serialize;

use crate::daemon::saved;
use crate::error::CommandError;
use crate::error::no_privacy;
use crate::terminal::output::Output;
use driftless_runtime::privacy::log::Logbook;
use driftless_runtime::privacy::{
    Budget, Disclosed, Disclosure, Ledger, Requirements, SiteRules, Terms, Unit, rows_per_update,
};
use driftless_runtime::session::node::NodeError;
use driftless_runtime::store::SessionFolder;

/// An update from fewer rows than this gets a warning.
const FEW_ROWS: u64 = 32;

// What a joiner requires of a session. The requirements are stored, and also hold for `run`.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Session terms")]
pub(crate) struct TermsFlags {
    /// Print the session's terms, check them against the flags below, and exit without joining.
    #[arg(long, conflicts_with = "list")]
    pub show_terms: bool,
    /// Train on this site's own data in a session whose updates anyone can fetch.
    #[arg(long, conflicts_with = "require_closed")]
    pub accept_open: bool,
    /// Refuse a session whose updates can be fetched without an invitation.
    #[arg(long)]
    pub require_closed: bool,
    /// Refuse a session without secure aggregation, or with rules that do not hold against a dishonest coordinator.
    #[arg(long)]
    pub require_secure_aggregation: bool,
    /// Refuse a session that plans updates from fewer than N rows (batch size times local steps), and send no update or
    /// metric from fewer.
    #[arg(long, value_name = "N")]
    pub require_rows: Option<u64>,
    /// Keep these at this site: gradients, statistics or metrics.
    #[arg(long, value_name = "WHAT,...", value_delimiter = ',')]
    pub withhold: Vec<Disclosure>,
    /// Refuse a session that was not created by this key, as `driftless identity` prints it.
    #[arg(long, value_name = "KEY", value_parser = key)]
    pub expect_creator: Option<PeerKey>,
    /// Send updates only while all other members and voters are among these keys and --expect-creator.
    #[arg(long, value_name = "KEY,...", value_delimiter = ',', value_parser = key)]
    pub expect_sites: Vec<PeerKey>,
}

fn key(text: &str) -> Result<PeerKey, &'static str> {
    PeerKey::from_hex(text.trim()).ok_or("a key has 64 hex digits; `driftless identity` prints it")
}

impl TermsFlags {
    fn requirements(&self) -> Requirements {
        Requirements {
            closed: self.require_closed,
            secure_aggregation: self.require_secure_aggregation,
            rows_per_update: self.require_rows,
            creator: self.expect_creator,
            sites: self.expect_sites.clone(),
            privacy_budget: false,
            withhold: self.withhold.iter().copied().collect(),
        }
    }

    /// With those that the session's folder has stored, and with the site's own rules.
    fn all_requirements(&self, folder: &SessionFolder) -> Result<Requirements, CommandError> {
        let all = || Ok(SiteRules::of(folder)?.tighten(self.requirements().or(Requirements::read(folder)?)));
        all().map_err(no_privacy)
    }
}

/// Prints the terms that joining would mean, and fails if they do not meet the requirements. Nothing is stored.
pub(super) fn show(
    folder: &SessionFolder,
    manifest: &SignedManifest,
    arguments: &TermsFlags,
    budget: Option<Budget>,
    output: Output,
) -> Result<(), CommandError> {
    let charter = Charter::new(manifest.manifest().clone()).map_err(NodeError::from)?;
    let stored = Ledger::open(folder).map_err(no_privacy)?.map(|ledger| ledger.budget());
    let stated = stored.or(budget.map(|budget| budget.for_session(&charter.manifest)));
    let terms = SessionTerms::of(&charter, manifest.creator(), stated, &arguments.all_requirements(folder)?);
    output.result(&terms, || terms.text());
    budget.map_or(Ok(()), |budget| budget.check_for(&charter.manifest)).map_err(no_privacy)?;
    arguments.requirements().check(&charter, manifest.creator()).map_err(no_privacy)?;
    check_site_rules(folder, &charter, stated)
}

fn check_site_rules(
    folder: &SessionFolder,
    charter: &Charter,
    budget: Option<Budget>,
) -> Result<(), CommandError> {
    SiteRules::of(folder)
        .and_then(|rules| rules.check(charter, budget.map(|budget| budget.terms)))
        .map_err(no_privacy)
}

/// Checks a new session against the site's own rules, and says what leaves its creator.
pub(super) fn for_creator(
    folder: &SessionFolder,
    manifest: &Manifest,
    budget: Option<Budget>,
    output: Output,
) -> Result<(), CommandError> {
    let charter = Charter::new(manifest.clone()).map_err(NodeError::from)?;
    check_site_rules(folder, &charter, budget)?;
    let requirements = TermsFlags::default().all_requirements(folder)?;
    if manifest.data.is_private() {
        let lines = Disclosed::all(&charter, &requirements, budget.is_some(), true)
            .iter()
            .map(Disclosed::text)
            .collect::<Vec<_>>();
        output.note(&format!("What leaves this site:\n  {}", lines.join("\n  ")));
    }
    Ok(())
}

/// The terms for a person.
pub(super) fn text(
    folder: &SessionFolder,
    manifest: &SignedManifest,
    arguments: &TermsFlags,
    budget: Option<Budget>,
) -> Result<String, CommandError> {
    let charter = Charter::new(manifest.manifest().clone()).map_err(NodeError::from)?;
    Ok(SessionTerms::of(&charter, manifest.creator(), budget, &arguments.all_requirements(folder)?).text())
}

/// Checks the requirements, stores them with the privacy budget, and returns the terms for a person. It runs before the session's folder gets
/// its manifest, so that a refusal leaves nothing that `run` would train.
pub(super) fn accept(
    folder: &SessionFolder,
    manifest: &SignedManifest,
    arguments: &TermsFlags,
    budget: Option<Budget>,
    trains: bool,
    output: Output,
) -> Result<String, CommandError> {
    let charter = Charter::new(manifest.manifest().clone()).map_err(NodeError::from)?;
    let requirements = || Requirements::read(folder).map(|stored| arguments.requirements().or(stored));
    requirements().and_then(|all| all.check(&charter, manifest.creator())).map_err(no_privacy)?;
    // A follower that has sent nothing has not accepted it yet.
    let has_accepted = arguments.accept_open || Logbook::read(folder)?.is_some_and(|log| log.has_sent());
    if trains && charter.manifest.data.is_private() && !charter.is_closed() && !has_accepted {
        return Err(CommandError::Failed("this session is open, so anyone could fetch the updates that are computed from your data. Ask its creator for one without --open, or give --accept-open".into()));
    }
    let parent = charter.manifest.origin.parent().map(|parent| folder.beside(parent.session));
    // A budget that was refused must not be stored, but without one the folder may have or inherit another.
    if trains && budget.is_some() {
        check_site_rules(folder, &charter, budget)?;
    }
    let budget = saved::promise(folder, &charter.manifest, budget, parent.as_ref(), output)?;
    if trains {
        check_site_rules(folder, &charter, budget)?;
    }
    requirements().and_then(|all| all.write(folder)).map_err(no_privacy)?;
    text(folder, manifest, arguments, budget)
}

/// The terms that decide what becomes of a site's updates.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename = "terms")]
struct SessionTerms {
    name: String,
    creator: PeerKey,
    rules: u32,
    /// Whether each site keeps its own data.
    private: bool,
    closed: bool,
    /// Whether peers without an invitation can read the session.
    public: bool,
    /// The first key that may change the running session.
    owner: Option<PeerKey>,
    committee: &'static str,
    /// The voters that the session began with.
    voters: Vec<PeerKey>,
    /// The most voters, and how many of so many may be faulty.
    seats: usize,
    tolerated_faults: usize,
    #[serde(skip)]
    has_fast_voters: bool,
    secure_aggregation: bool,
    #[serde(skip)]
    has_round_keys: bool,
    #[serde(skip)]
    weighs_rows: bool,
    /// The sums of an exact fit cover all rows.
    rows_per_update: Option<u64>,
    /// Whether the updates of sites without a privacy budget include their mean gradient.
    drift_correction: bool,
    /// This site's own differential privacy.
    privacy: Option<Budget>,
    /// Everything that may leave this site, if it has data of its own.
    disclosures: Vec<Disclosed>,
}

impl SessionTerms {
    fn of(
        charter: &Charter,
        creator: PeerKey,
        privacy: Option<Budget>,
        requirements: &Requirements,
    ) -> SessionTerms {
        let manifest = &charter.manifest;
        let is_elected = matches!(manifest.committee, Committee::Elected { .. });
        let seats = if is_elected { charter.manifest.max_seats() } else { charter.initial_seats().len() };
        SessionTerms {
            seats,
            tolerated_faults: seats - charter.quorum(seats),
            has_fast_voters: charter.manifest.fast_voters,
            name: manifest.name.clone(),
            creator,
            rules: manifest.rules,
            private: manifest.data.is_private(),
            closed: charter.is_closed(),
            public: charter.features.is_public(),
            owner: charter.manifest.owner,
            committee: match manifest.committee {
                Committee::SoleVoter { .. } => "steward",
                Committee::Named { .. } => "named",
                Committee::Elected { .. } => "elected",
            },
            voters: charter.initial_seats(),
            secure_aggregation: charter.is_masked(),
            has_round_keys: charter.features.round_keys,
            weighs_rows: charter.features.site_weight.is_some_and(|weight| weight != Weight::Equal),
            rows_per_update: (!manifest.method.is_exact()).then(|| rows_per_update(manifest)),
            drift_correction: manifest.gradients().is_some(),
            privacy,
            disclosures: match manifest.data.is_private() {
                true => Disclosed::all(charter, requirements, privacy.is_some(), false),
                false => Vec::new(),
            },
        }
    }

    /// The terms for a person, followed by warnings.
    fn text(&self) -> String {
        let access = match self.closed {
            true => "closed: only members and invited peers see the model and the updates",
            false if self.public => "public: any peer that can connect sees the model and the updates",
            false => {
                "invited: only peers that were given an invitation, by any member or follower, see the model and the updates"
            }
        };
        let voters = self.voters.iter().map(|key| key.short()).collect::<Vec<_>>().join(", ");
        let decided_by = match self.committee {
            "elected" => format!(
                "{voters} at first, then voters elected from the members{}: up to {}, of which {} may be faulty",
                if self.has_fast_voters { " by the bandwidth that they measure and publish" } else { "" },
                self.seats,
                self.tolerated_faults
            ),
            "steward" => format!("{voters} alone"),
            _ => format!("a quorum of {voters}"),
        };
        let data = if self.private { "each site keeps its own" } else { "one dataset that all peers share" };
        let mut rows = vec![
            ("creator", self.creator.to_string()),
            ("access", access.into()),
            ("decided by", decided_by),
        ];
        rows.push(("data", data.into()));
        if self.owner.is_some() && self.rows_per_update.is_some() {
            let period = if self.private { "lengthen the period" } else { "change the period" };
            let what = format!(
                "the creator can move the end, change the learning rate, {period}, pause, roll back, remove members, and hand these \
                 rights on; your own limits and privacy settings always hold"
            );
            rows.push(("later changes", what));
        }
        if self.private {
            rows.push(("secure aggregation", self.aggregation()));
            rows.push(("differential privacy", self.noise()));
            let planned = self
                .rows_per_update
                .map_or("all that are complete".into(), |rows| format!("{rows} or more are planned"));
            rows.push(("rows per update", planned));
        }
        let titles = std::iter::once("leaves this site").chain(std::iter::repeat(""));
        rows.extend(titles.zip(self.disclosures.iter().map(Disclosed::text)));
        let lines = rows.into_iter().map(|(name, value)| format!("  {name:20}  {value}"));
        let title = format!("The terms of session {}:", self.name);
        std::iter::once(title).chain(lines).chain(self.warnings()).collect::<Vec<_>>().join("\n")
    }

    fn aggregation(&self) -> String {
        match (self.secure_aggregation, self.rules) {
            (false, _) => "off: other peers see each site's update. Masks need three sites, because two could each subtract their own".into(),
            (true, rules) if self.has_round_keys => {
                format!(
                    "on, under rules {rules}; the creator can add keys of its own unless you use --expect-sites"
                )
            }
            (true, rules) => {
                format!("on, under rules {rules}, which do not hold against a dishonest coordinator")
            }
        }
    }

    fn noise(&self) -> String {
        let Some(Budget { terms, unit, .. }) = self.privacy else {
            return "off: this site adds no noise (see --privacy-budget)".into();
        };
        let Terms { noise, budget, delta, .. } = terms;
        match unit {
            Unit::Record => format!("epsilon {budget} per record at delta {delta:e}, with DP-SGD"),
            Unit::Site => format!(
                "epsilon {budget} at delta {delta:e}, noise multiplier {noise}, {} updates in all",
                terms.updates()
            ),
        }
    }

    /// Risky terms warn and do not refuse, because only the user knows how sensitive the data is.
    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.secure_aggregation && self.weighs_rows {
            warnings.push(
                "note: updates are weighted by their sites' rows. If yours has most of them, a sum is nearly your update, and \
                 secure aggregation hides little; `driftless schema` says if that is so".into(),
            );
        }
        if let Some(rows @ ..FEW_ROWS) =
            self.rows_per_update.filter(|_| self.private && self.privacy.is_none())
        {
            warnings.push(format!(
                "warning: an update from {rows} rows can reveal those rows; --require-rows N refuses such a session"
            ));
        }
        warnings
    }
}
