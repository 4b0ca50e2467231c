//! A whole session of four voters and four contributors. Their steps sleep, so the CPU is not the limit.

use std::process::Command;
use std::time::{Duration, Instant};

use driftless_tests::hosts::{Conditions, Internet, Link, Person};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::program::{self, Outcome as Finished, Running};
use serde_json::Value;

use super::Outcome;

const PEERS: usize = 8;
const VOTERS: usize = 4;
const SESSION: &str = "--model gpt:tiny --method tern-loco --batch 1 --period 3";
const STEP_SECONDS: u64 = 2;
const STEP_TOKENS: u64 = 64;
const MEASURED: Duration = Duration::from_secs(120);
const OUTAGE: Duration = Duration::from_secs(60);
/// The loss of a path, and its mean latency in milliseconds.
const LOSS: f64 = 0.005;
const LATENCY: u64 = 112;

struct Session {
    links: Vec<Link>,
    nodes: Vec<Running>,
    _people: Vec<Person>,
}

impl Session {
    /// Returns once a block has counted all peers. `link` gives a peer's conditions.
    fn start(link: impl Fn(usize) -> Conditions) -> Result<Session, Failure> {
        let internet = Internet::build()?;
        let link = |peer| internet.wire(Conditions { megabits: [20.0, 100.0], ..link(peer) });
        let links = (0..PEERS).map(link).collect::<Result<Vec<_>, _>>()?;
        let people: Vec<Person> = links.iter().map(|link| Person::at(&link.end)).collect();
        let key =
            |person: &Person| person.asks("identity").object()["key"].as_str().unwrap_or_default().to_owned();
        let voters: Vec<String> = people[..VOTERS].iter().map(key).collect();
        let common = format!("--least-step {STEP_SECONDS}000000 --no-upnp");
        let (creator, invitation) =
            people[0].creates_at(SESSION, &format!("--committee named:{} {common}", voters.join(",")));
        let mut nodes = vec![creator];
        nodes.extend(people[1..].iter().map(|person| person.joins(&format!("{invitation} {common}"))));
        nodes[0].until("a block that counts all", |line| line["counted"] == PEERS);
        Ok(Session { links, nodes, _people: people })
    }

    /// The share of all possible steps that is counted, from one block to a later one.
    fn counted_share(&mut self) -> f64 {
        let creator = &mut self.nodes[0];
        let first = creator.event("block");
        creator.within(MEASURED, |_| false);
        let last = creator.event("block");
        let change = |field: &str| {
            last[field].as_f64().unwrap_or_default() - first[field].as_f64().unwrap_or_default()
        };
        change("tokens") / change("at") * STEP_SECONDS as f64 / (STEP_TOKENS * PEERS as u64) as f64
    }

    /// Cuts a voter and a contributor off. Returns the seconds until a block counts all again, and whether all have its digest.
    fn survive_outage(&mut self) -> Result<(u64, bool), Failure> {
        let cut = [&self.links[1], &self.links[PEERS - 1]];
        cut.into_iter().try_for_each(Link::pull)?;
        self.nodes[0].within(OUTAGE, |_| false);
        cut.into_iter().try_for_each(Link::plug)?;
        let back = Instant::now();
        let block = self.nodes[0].until("a block that counts all again", |line| line["counted"] == PEERS);
        let seconds = back.elapsed().as_secs();
        let is_it = |line: &Value| line["event"] == "block" && line["height"] == block["height"];
        let agree = self.nodes[1..]
            .iter_mut()
            .all(|node| node.until("that block", is_it)["digest"] == block["digest"]);
        Ok((seconds, agree))
    }
}

fn counted_share(output: &str) -> f64 {
    let lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.filter_map(|line| line["counted_share"].as_f64()).next_back().unwrap_or_default()
}

fn planned() -> f64 {
    let speed = 1.0 / STEP_SECONDS as f64;
    let peers = format!("--peers {PEERS} --voters {VOTERS} --steps-per-second {speed}");
    let command = format!("--json plan {SESSION} {peers} --latency {LATENCY} --loss {}%", 100.0 * LOSS);
    counted_share(&program::run(command.split_whitespace()).done())
}

fn simulated() -> Result<f64, Failure> {
    let group = |role| {
        format!(
            "[[peers]]\ncount = 4\nrole = '{role}'\nstep = '{STEP_SECONDS}s'\nup = '20Mbit'\ndown = '100Mbit'\n"
        )
    };
    let scenario = format!(
        "name = 'links'\nmethod = 'tern-loco'\nperiod = 3\nforecast = false\nduration = '15min'\n\
         [cost-model]\nparameters = 834304\nloss = [[0, 5.5]]\n\
         [network]\nlatency = '{LATENCY}ms'\nloss = {LOSS}\noverhead = true\n{}{}",
        group("voter"),
        group("contributor"),
    );
    let folder = tempfile::tempdir().map_err(Failure::system("a temporary folder"))?;
    std::fs::write(folder.path().join("links.toml"), scenario).map_err(Failure::system("a scenario"))?;
    let mut command = Command::new(program::path().with_file_name("driftless-sim"));
    command.current_dir(folder.path()).args(["run", "links.toml", "--json"]);
    Ok(counted_share(&Finished::of(&mut command).done()))
}

pub(super) fn run() -> Result<Vec<Outcome>, Failure> {
    let estimates = [("the planner", planned()), ("the simulator", simulated()?)];
    let clean = Session::start(|_| Conditions::clean(0.0, 2))?.counted_share();
    // Two links make a path of 150 to 300 ms.
    let rtt_ms = |peer: usize| [75, 150, 100, 125][peer % 4];
    let mut session =
        Session::start(|peer| Conditions { loss: LOSS / 2.0, ..Conditions::clean(0.0, rtt_ms(peer)) })?;
    let lossy = session.counted_share();
    let (seconds, agree) = session.survive_outage()?;
    let mut outcomes = vec![
        (
            format!(
                "{:.1}% of the steps are counted, and {:.1}% on clean links",
                100.0 * lossy,
                100.0 * clean
            ),
            lossy >= 0.9 * clean,
        ),
        (format!("{seconds} s after an outage of two peers all are counted again, with one digest"), agree),
    ];
    outcomes.extend(estimates.map(|(name, share)| {
        (format!("{name} predicts {:.1}%", 100.0 * share), (share / lossy - 1.0).abs() <= 0.15)
    }));
    Ok(outcomes)
}
