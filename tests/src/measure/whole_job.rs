//! `driftless-measure whole-job`: a scale model of four friends who fine-tune Llama-3.1-8B with LoRA, beside one of them alone.
//!
//! The model, the adapters and the links are smaller by one factor, and all times by another, so that a download, an exchange and a
//! step take the same shares of the job as they would at 3,000 tokens a second on 20 and 100 Mbit/s.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use clap::Parser;
use driftless_tests::hosts::{Direction, Internet, Link, Person};
use driftless_tests::peers::failure::Failure;
use driftless_tests::peers::hub::{self, MODEL};
use driftless_tests::peers::program::{LONG_TIMEOUT, Outcome, Running};
use serde_json::Value;

/// The real job: its model's bytes, its links in bytes per second up and down, its speed, and the tokens of its steps.
const REAL_BYTES: f64 = 16.06e9;
const REAL_LINK: [f64; 2] = [2.5e6, 12.5e6];
const REAL_SPEED: f64 = 3000.0;
const REAL_STEP: f64 = 8.0 * 2048.0;
/// How many times as fast the scale model runs.
const FACTOR: f64 = 30.0;
/// Its adapters have the same share of the model's size as the real ones, which is 0.5%.
const TUNING: &str = "--lora 24 --context 32 --batch 8";
const STEP: f64 = 8.0 * 32.0;
const QUEUE: Duration = Duration::from_millis(50);

/// Time four friends from `new` until all have the result, and one of them alone. All get the model from a stand-in for the Hub.
/// Needs root.
#[derive(Debug, Parser)]
pub struct Arguments {
    /// The real job's tokens, in millions.
    #[arg(long, default_value_t = 30.0)]
    millions: f64,
    /// The least speedup that passes.
    #[arg(long, default_value_t = 2.5)]
    least: f64,
}

/// Fails unless the speedup is reached, and the planned time is within 25%.
pub fn run(args: &Arguments) -> Result<bool, Failure> {
    let folder = tempfile::tempdir().map_err(Failure::system("a temporary folder"))?;
    hub::write_model(folder.path(), 256, 65_536, 1);
    let bytes =
        folder.path().join("model.safetensors").metadata().map_err(Failure::system("the model"))?.len();
    let [up, down] = REAL_LINK.map(|rate| (rate * FACTOR * bytes as f64 / REAL_BYTES) as u64);
    let links = Internet::build()?.links(7)?;
    let (server, homes) = (&links[0], &links[1..6]);
    for link in homes {
        link.limit(Direction::Up, up, QUEUE)?;
        link.limit(Direction::Down, down, QUEUE)?;
    }
    let listener = server
        .end
        .visit(|| TcpListener::bind((server.addresses()[0], 0)))
        .map_err(Failure::system("a port"))?;
    let endpoint = format!("http://{}/working", hub::serve(listener, folder.path()));
    let (step, tokens) = (REAL_STEP / REAL_SPEED / FACTOR, (args.millions * 1e6 / REAL_STEP * STEP) as u64);
    let job = format!("--from {MODEL} {TUNING} --tokens {tokens} --tokens-per-second {}", STEP / step);
    let node = format!("--threads 1 --device cpu --least-step {}", (step * 1e6) as u64);
    let new = |peers| {
        format!(
            "new job {job} --data text.txt --stop-at {tokens} --peers {peers} --peer-up {up}B --peer-down {down}B {node}"
        )
    };
    let person = |link: &Link| Person::at(&link.end);
    let command = |person: &Person, words: &str| {
        let mut command = person.command(words);
        command.env_clear().env("HOME", person.dir().with_file_name("home")).env("HF_ENDPOINT", &endpoint);
        command
    };
    let plan = Outcome::of(&mut command(
        &person(&links[6]),
        &format!("plan {job} --peers 4 --up {up}B --down {down}B"),
    ))
    .done();
    let plan: Value =
        serde_json::from_str(plan.lines().last().unwrap_or_default()).map_err(Failure::setup)?;
    let planned = plan["job_seconds"].as_f64().unwrap_or_default();

    let people: Vec<Person> = homes.iter().map(person).collect();
    people.iter().for_each(|person| {
        person.keeps("text.txt", &String::from_utf8_lossy(&driftless_compute::TINY_SHAKESPEARE[..260_000]))
    });
    let begun = Instant::now();
    let (mut single, mut creator) =
        (Running::of(&mut command(&people[4], &new(1))), Running::of(&mut command(&people[0], &new(4))));
    let (alone, together, digests) = std::thread::scope(|scope| {
        let alone = scope.spawn(move || last_digest(&mut single).map(|_| begun.elapsed()));
        let invitation =
            creator.event("early_invitation")["invitation"].as_str().unwrap_or_default().to_owned();
        println!("the invitation came after {:.0} s", begun.elapsed().as_secs_f64());
        let join = |friend| Running::of(&mut command(friend, &format!("join {invitation} {node}")));
        let mut peers: Vec<Running> = people[1..4].iter().map(join).chain([creator]).collect();
        let digests: Vec<_> = peers.iter_mut().map(last_digest).collect();
        let together = begun.elapsed();
        (alone.join().ok().flatten(), together, digests)
    });
    let is_one = digests[0].is_some() && digests.iter().all(|digest| *digest == digests[0]);
    let alone =
        alone.filter(|_| is_one).ok_or_else(|| Failure::setup("a session did not end with one digest"))?;
    let [alone, together, planned] =
        [alone.as_secs_f64(), together.as_secs_f64(), planned].map(|seconds| seconds * FACTOR / 60.0);
    println!(
        "{}M tokens: alone {alone:.0} min, together {together:.0} min, planned {planned:.0} min, speedup {:.2}",
        args.millions,
        alone / together,
    );
    Ok(alone / together >= args.least && (0.75..=1.25).contains(&(planned / together)))
}

fn last_digest(peer: &mut Running) -> Option<Value> {
    peer.within(LONG_TIMEOUT, |line| line["event"] == "block" && line["last"] == true)
        .map(|block| block["digest"].clone())
}
