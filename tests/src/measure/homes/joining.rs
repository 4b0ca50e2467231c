//! Users who type `new` and `join`, and then only the commands that the program prints. They know nothing about their routers.

use driftless_tests::peers::failure::Failure;

use super::Arguments;
use super::friends::{CREATOR, Friends, PACE};

const SESSION: &str = "plays --data text.txt --model gpt:1-2-16-16 --period 2 --batch 2 --tokens 100k";
const ENGINE: &str = "--device cpu --threads 1";
/// A joiner gives up instead of following more commands than this.
const MAX_STEPS: usize = 4;

/// A printed command that somebody ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The creator made another invitation.
    Invite,
    /// The joiner ran `join` with other flags.
    Join,
    /// The creator accepted a reply.
    Accept,
    /// A bootstrap node was started.
    Bootstrap,
}

/// Creates a session and lets all friends join it. Returns the steps besides `new` and `join`.
pub fn gather(friends: &mut Friends, arguments: &Arguments) -> Result<Vec<Step>, Failure> {
    let members = friends.all.len();
    let line = format!("driftless new {SESSION} {ENGINE} {PACE} --min-members {members}");
    let new = friends.start_node(CREATOR, &line)?;
    let mut invitation = invitation_in(&new.until("driftless join")?)?;
    let reach = new.until("reach: ")?;
    let mut steps = Vec::new();
    if arguments.stun_first
        && let Some(command) = reach.split('`').skip(1).step_by(2).find(|code| code.contains("--stun"))
    {
        invitation = invitation_in(&friends.creator_runs(command)?)?;
        steps.push(Step::Invite);
    }
    for joiner in 1..members {
        steps.extend(join(friends, joiner, &mut invitation)?);
    }
    Ok(steps)
}

/// Follows the commands that `join` prints until the friend is a member. They may replace the invitation.
fn join(friends: &mut Friends, who: usize, invitation: &mut String) -> Result<Vec<Step>, Failure> {
    let is_command = |line: &str| line.starts_with("  driftless");
    let mut steps = Vec::new();
    start_join(friends, who, invitation)?;
    while steps.len() <= MAX_STEPS {
        let node = friends.all[who].node();
        let Some(line) = node.find(|line| is_command(line) || line.contains("became a member"))? else {
            return Failure::broken(format!("`join` ended without a next step after {steps:?}"));
        };
        let command = line.trim();
        steps.push(match command.split(' ').collect::<Vec<_>>()[..] {
            _ if !is_command(&line) => return Ok(steps),
            ["driftless-bootstrap", ..] => friends.start_bootstrap(command).map(|()| Step::Bootstrap)?,
            [_, "accept", ..] => friends.creator_runs(command).map(|_| Step::Accept)?,
            [_, "join", ..] => {
                node.find(|_| false)?;
                friends.start_node(who, command).map(|_| Step::Join)?
            }
            [_, "invite", ..] => {
                node.find(|_| false)?;
                *invitation = invitation_in(&friends.creator_runs(command)?)?;
                start_join(friends, who, invitation).map(|()| Step::Invite)?
            }
            _ => return Failure::broken(format!("it is unknown who should run `{command}`")),
        });
    }
    Failure::broken(format!("friend {who} gave up after {steps:?}"))
}

fn start_join(friends: &mut Friends, who: usize, invitation: &str) -> Result<(), Failure> {
    friends.start_node(who, &format!("driftless join {invitation} {ENGINE} {PACE}")).map(drop)
}

fn invitation_in(text: &str) -> Result<String, Failure> {
    let invitation = text.split_whitespace().find(|word| word.starts_with("driftless1-"));
    invitation.map_or_else(|| Failure::broken(format!("no invitation in {text:?}")), |word| Ok(word.into()))
}
