//! `driftless change`: the owner's changes to a running session.

use std::path::Path;

use clap::{ArgGroup, Args};
use driftless_protocol::agreed::block::{Change, Rollback};
use driftless_protocol::agreed::manifest::Manifest;
use driftless_protocol::basics::quantity;
use serde_json::Value;

use super::guests::resolve;
use super::sessions::{SessionArgument, about, ask_running, show_warning};
use crate::daemon::local_socket::{Question, Verb};
use crate::error::CommandError;
use crate::states::earlier::{Earlier, rollback_target};
use crate::terminal::hints::with_dir;
use crate::terminal::output::Output;
use crate::terminal::prompt;
use driftless_runtime::offline::{self, Offline};
use driftless_runtime::store::Folder;
use driftless_runtime::store::notes::PENDING_CHANGES;

/// Change a running session for all members. Only its owner can, who is the creator at first.
///
/// The changes are signed, enter one block together, and hold from the next one on. `driftless revoke` removes a member or revokes an
/// invitation in the same way, and `driftless verify` lists all changes. A change replaces a pending one of the same setting.
#[derive(Debug, Clone, Args)]
#[command(
    group = ArgGroup::new("changes").required(true).multiple(true),
    override_usage = "driftless change [OPTIONS] [SESSION]",
    after_help = "Examples:\n  driftless change plays --learning-rate 50% --end 20M\n  driftless change --rollback best\n  driftless change --pause"
)]
pub(crate) struct Options {
    /// The session.
    #[command(flatten)]
    which: SessionArgument,
    /// End at this total of counted tokens, such as 20M. The learning rate schedule is fitted to it.
    #[arg(long, group = "changes", value_name = "TOKENS", value_parser = end)]
    end: Option<u64>,
    /// The peak learning rate: a percentage of the one that the session was created with, or a number as for `new`. Muon's rate
    /// changes in proportion.
    #[arg(long, group = "changes", value_name = "RATE", value_parser = rate)]
    learning_rate: Option<LearningRate>,
    /// The inner steps between two exchanges.
    #[arg(long, group = "changes", value_name = "STEPS")]
    period: Option<u32>,
    /// Return to an earlier model: `best`, or a height that `driftless status` lists. A later rise of the learning rate is undone too.
    #[arg(long, group = "changes", value_name = "STATE")]
    rollback: Option<Earlier>,
    /// Lower the number of sites that every round of a private session needs.
    #[arg(long, group = "changes", value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    min_sites: Option<u16>,
    /// Pause training for all members.
    #[arg(long, group = "changes", conflicts_with = "resume")]
    pause: bool,
    /// End such a pause.
    #[arg(long, group = "changes")]
    resume: bool,
    /// Lift the ban of this key or invitation. A prefix is enough.
    #[arg(long, group = "changes", value_name = "KEY")]
    unban: Option<String>,
    /// Make this member the owner. Only it can then change the session, or hand that right back.
    #[arg(long, group = "changes", value_name = "KEY")]
    owner: Option<String>,
    /// Make this member the sole voter, so that the session goes on while you are offline. `--voter me` takes the vote back.
    #[arg(long, group = "changes", value_name = "KEY", conflicts_with_all = [
        "end", "learning_rate", "period", "rollback", "min_sites", "pause", "resume", "unban", "owner"
    ])]
    voter: Option<String>,
    /// Confirm a change that looks mistyped, a --voter that some members cannot reach, or an --end that has been reached already,
    /// which ends the session now.
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Clone, Copy)]
enum LearningRate {
    Percent(f64),
    Peak(f64),
}

fn end(text: &str) -> Result<u64, String> {
    let tokens: u64 = quantity::count(text).map_err(|error| error.to_string())?;
    if tokens <= 1 << 60 { Ok(tokens) } else { Err("a session can count at most 2^60 tokens".into()) }
}

fn rate(text: &str) -> Result<LearningRate, &'static str> {
    let number =
        |text: &str| text.trim().parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0);
    let rate = match text.trim().strip_suffix('%') {
        Some(percent) => number(percent).map(LearningRate::Percent),
        None => number(text).map(LearningRate::Peak),
    };
    rate.ok_or("expected a percentage such as 50%, or a number such as 3e-4")
}

impl LearningRate {
    fn change(self, manifest: &Manifest, output: Output) -> Result<Change, CommandError> {
        let factor = match self {
            LearningRate::Percent(percent) => percent / 100.0,
            LearningRate::Peak(_) if manifest.model.is_external() => {
                let what = "this session's learning rate is set by its script; give a percentage of that, such as 50%";
                return Err(CommandError::Usage(what.into()));
            }
            LearningRate::Peak(peak) => {
                if let Some(most) = manifest.rate_scaling {
                    output.note(&format!(
                        "note: this session multiplies its learning rate by the number of peers, up to {most} times"
                    ));
                }
                f64::from(peak as f32 / manifest.training.learning_rate)
            }
        };
        Ok(Change::LearningRate((factor * f64::from(Change::WHOLE_RATE)).round() as u32))
    }
}

impl Options {
    /// The owner changes last, because it could change nothing after that.
    fn changes(&self, folder: &Folder, output: Output) -> Result<Vec<Change>, CommandError> {
        let key = |typed: &Option<String>| {
            typed.as_ref().map(|typed| resolve(folder, &typed.trim().to_lowercase(), &self.which)).transpose()
        };
        let rate = |rate: LearningRate| {
            rate.change(offline::pick(folder, self.which.session.as_deref())?.manifest()?.manifest(), output)
        };
        let (rollback, earlier_rate) =
            self.rollback.map(|to| self.prepare_rollback(folder, to, output)).transpose()?.unzip();
        let changes = [
            self.pause.then_some(Change::Pause),
            rollback,
            self.learning_rate.map(rate).transpose()?.or(earlier_rate.flatten()),
            self.period.map(Change::Period),
            key(&self.unban)?.map(Change::Unban),
            self.end.map(Change::End),
            self.min_sites.map(Change::MinSites),
            self.resume.then_some(Change::Resume),
            key(&self.owner)?.map(Change::Owner),
        ];
        Ok(changes.into_iter().flatten().collect())
    }

    /// Stores the parameters for the node. Also returns that state's learning rate, if the present or a pending one is higher.
    fn prepare_rollback(
        &self,
        folder: &Folder,
        to: Earlier,
        output: Output,
    ) -> Result<(Change, Option<Change>), CommandError> {
        let latest = Offline::load(offline::pick(folder, self.which.session.as_deref())?)?;
        let mut wanted = PENDING_CHANGES.read(&latest.folder).into_iter().flatten().rev();
        let wanted_rate =
            wanted.find_map(|change| if let Change::LearningRate(rate) = change { Some(rate) } else { None });
        let (head, present_rate) =
            (latest.state.control.height, wanted_rate.unwrap_or(latest.state.control.rate_in_millionths()));
        let earlier = rollback_target(latest, to, output)?;
        let block = earlier.certified()?.ok_or_else(|| {
            CommandError::Failed("that state has no certified block here; choose a later one".into())
        })?;
        let (rollback, blob) = Rollback::to(&block, &earlier.state, head.max(block.block.height));
        earlier.folder.put_blob(&blob)?;
        let rate = earlier.state.control.rate_in_millionths();
        Ok((Change::Rollback(rollback), (rate < present_rate).then_some(Change::LearningRate(rate))))
    }
}

pub(crate) async fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let folder = Folder::open(dir)?;
    if let Some(voter) = &options.voter {
        return hand_vote(&folder, &voter.trim().to_lowercase(), options, output).await;
    }
    let changes = options.changes(&folder, output)?;
    let question = Question { changes: changes.clone(), ..about(Verb::Change, &options.which) };
    let mut objects = ask_running(
        &folder,
        Question { yes: options.yes, interactive: prompt::is_possible(output), ..question.clone() },
    )
    .await?;
    if let Some(doubts) = objects.first().and_then(|object| object.get("doubts")?.as_str()) {
        if !prompt::confirm(&format!("{doubts}. Make this change?"), output).await {
            return Err(CommandError::Failed("nothing was changed".into()));
        }
        objects = ask_running(&folder, Question { yes: true, ..question }).await?;
    }
    for (change, object) in changes.iter().zip(&objects) {
        show_warning(object, output);
        output.result(object, || match object.get("height").and_then(Value::as_u64) {
            Some(height) => format!("after height {height}, {change}"),
            None => format!("not in effect yet: {change}. It needs a block. This peer keeps submitting it, also after a restart"),
        });
    }
    Ok(())
}

/// Changes the sole voter, which takes a reset and not a signed change.
async fn hand_vote(
    folder: &Folder,
    typed: &str,
    options: &Options,
    output: Output,
) -> Result<(), CommandError> {
    let me = folder.identity()?.map(|signer| signer.key());
    let voter = me.filter(|_| typed == "me").map_or_else(|| resolve(folder, typed, &options.which), Ok)?;
    let question = Question { yes: options.yes, voter: Some(voter), ..about(Verb::Reset, &options.which) };
    for object in ask_running(folder, question).await? {
        output.result(&object, || match me == Some(voter) {
            true => "this peer is the sole voter again".into(),
            false => with_dir(&format!(
                "{} is the sole voter, so this node may stop. `driftless change --voter me` takes the vote back. If the session ends \
                 meanwhile, a member's `driftless serve` lets you get the final model",
                voter.short()
            )),
        });
    }
    Ok(())
}
