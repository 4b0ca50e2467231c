//! Short runs of `driftless-measure`.

use std::env;
use std::process::Command;

use driftless_tests::hosts::Internet;
use driftless_tests::peers::program::{self, LONG_TIMEOUT, Outcome};

fn measure(words: &str) -> Outcome {
    let mut command = Command::new(program::path().with_file_name("driftless-measure"));
    Outcome::within(LONG_TIMEOUT, command.args(words.split(' ')))
}

#[test]
fn seven_peers_with_an_encoded_mean_survive_a_killed_voter_and_replay() {
    let Some(_) = Internet::permitted() else { return };
    // Allow any traffic, since the machine is busy with other tests.
    let outcome = measure("crowd --peers 7 --slots 2 --model gpt:2-2-64-32 --allowed 100");
    assert!(outcome.done().contains("verify --replay passes"));
}

#[test]
fn a_download_continues_after_an_outage() {
    let Some(_) = Internet::permitted() else { return };
    if let Err(error) = std::fs::File::options().write(true).open("/dev/net/tun") {
        return driftless_tests::skip(format!("/dev/net/tun: {error}"));
    }
    assert!(measure("links outage").done().contains("it continued"));
}

/// One pair needs only `new` and `join`, one a STUN server and a reply, and one a relay.
#[test]
fn three_pairs_of_homes_follow_the_printed_steps_to_one_digest() {
    let Some(_) = Internet::permitted() else { return };
    for program in ["miniupnpd", "turnserver", "conntrack"] {
        if !env::split_paths(&env::var_os("PATH").unwrap()).any(|folder| folder.join(program).is_file()) {
            return driftless_tests::skip(format!("{program} is not installed"));
        }
    }
    let outcome = measure("homes --stun-first upnp,carrier plain,shifted carrier,ipv6");
    println!("{}", outcome.stdout);
    assert_eq!(outcome.code, Some(0), "{}", outcome.stderr);
}
