//! `driftless-measure homes`: friends behind home routers train together by following only what the program prints.
//!
//! | file | purpose |
//! |---|---|
//! | `friends` | the homes, the servers and the commands that run on them |
//! | `joining` | reads the printed steps, and follows them |
//! | `training` | training, restarts and the end |

mod friends;
mod joining;
mod training;

use std::sync::Mutex;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use driftless_tests::hosts::{Conditions, HomeKind};
use driftless_tests::peers::failure::Failure;

use friends::Friends;
use joining::Step;

/// Let friends in different homes follow the printed steps, restart twice, and end with one digest. Needs root, miniupnpd,
/// coturn and conntrack.
#[derive(Debug, Parser)]
#[command(after_help = "Example:\n  driftless-measure homes plain,plain upnp,carrier,ipv6")]
pub struct Arguments {
    /// The homes of a session, beginning with its creator's: upnp, plain, carrier, ipv6 or shifted [default: all pairs, and four
    /// homes that reach only the creator].
    #[arg(value_name = "HOMES")]
    sessions: Vec<String>,
    /// The creator asks a STUN server as soon as `new` offers that, instead of waiting for a joiner's request.
    #[arg(long)]
    stun_first: bool,
    /// The round trip between two homes, in milliseconds.
    #[arg(long)]
    rtt: Option<u64>,
    /// The number of sessions that run side by side.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u8).range(1..))]
    jobs: u8,
    /// Print the commands and their output also for sessions that succeed.
    #[arg(long)]
    transcripts: bool,
}

pub fn run(arguments: &Arguments) -> Result<bool, Failure> {
    let sessions = Mutex::new(sessions(&arguments.sessions)?.into_iter());
    let work = || {
        let mut remaining = std::iter::from_fn(|| sessions.lock().unwrap().next());
        remaining.try_fold(true, |passed, kinds| Ok::<_, Failure>(passed & report(&kinds, arguments)?))
    };
    std::thread::scope(|scope| {
        let jobs: Vec<_> = (0..arguments.jobs).map(|_| scope.spawn(work)).collect();
        jobs.into_iter().try_fold(true, |passed, job| Ok(passed & job.join().unwrap()?))
    })
}

fn sessions(named: &[String]) -> Result<Vec<Vec<HomeKind>>, Failure> {
    if named.is_empty() {
        let kinds = HomeKind::value_variants();
        let pairs = kinds.iter().flat_map(|creator| kinds.iter().map(|joiner| vec![*creator, *joiner]));
        return Ok(pairs.chain([[vec![HomeKind::Upnp], vec![HomeKind::Carrier; 4]].concat()]).collect());
    }
    let parse = |text: &String| {
        let kinds: Option<Vec<_>> = text.split(',').map(|name| HomeKind::from_str(name, true).ok()).collect();
        kinds.filter(|kinds| (2..=16).contains(&kinds.len())).ok_or_else(|| {
            Failure::setup(format!(
                "{text}: name 2 to 16 of upnp, plain, carrier, ipv6 and shifted, separated by commas"
            ))
        })
    };
    named.iter().map(parse).collect()
}

/// Runs one session, prints its result, and returns whether it passed.
fn report(kinds: &[HomeKind], arguments: &Arguments) -> Result<bool, Failure> {
    let mut friends = Friends::new(kinds, arguments.rtt.map(|rtt| Conditions::clean(20.0, rtt / 2)))?;
    let result = measure(&mut friends, kinds, arguments);
    let names: Vec<String> = kinds.iter().map(|kind| format!("{kind:?}").to_lowercase()).collect();
    let passed = result.is_ok();
    let transcripts = if arguments.transcripts || !passed { friends.transcripts() } else { String::new() };
    let verdict = result.unwrap_or_else(|failure| format!("FAILED: {failure}"));
    println!("{}: {verdict}{transcripts}", names.join(","));
    Ok(passed)
}

fn measure(friends: &mut Friends, kinds: &[HomeKind], arguments: &Arguments) -> Result<String, Failure> {
    let began = Instant::now();
    let steps = joining::gather(friends, arguments)?;
    training::await_updates(friends)?;
    let joined = began.elapsed().as_secs();
    // If two homes that should need a relay do without one, the routers let in too much.
    let needs_relay = kinds[1..].iter().any(|joiner| !can_connect(kinds[0], *joiner));
    if steps.contains(&Step::Bootstrap) != needs_relay || kinds[0] == HomeKind::Upnp && !steps.is_empty() {
        return Failure::broken(format!("these homes should not take the steps {steps:?}"));
    }
    let soon = training::restart(friends, |_| Ok(()))?.as_secs();
    let later = training::restart(friends, |home| home.forget_flows())?.as_secs();
    let digest = training::finish(friends)?;
    friends.check_contacts()?;
    Ok(format!(
        "trains after {joined} s with the steps {steps:?}, {soon} s after a restart, and {later} s after the routers \
         forgot their flows; all end with {digest:.8}"
    ))
}

/// Whether two homes can connect without a bootstrap node.
fn can_connect(creator: HomeKind, joiner: HomeKind) -> bool {
    use HomeKind::{Ipv6, Plain, Shifted, Upnp};
    matches!((creator, joiner), (Upnp, _) | (_, Upnp) | (Plain | Shifted, Plain | Shifted) | (Ipv6, Ipv6))
}
