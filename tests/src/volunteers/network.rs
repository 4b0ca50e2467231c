//! A node's network settings outlast the command that got them.

use driftless_protocol::agreed::invitation::Invitation;

use super::{User, new};

/// A creator made itself reachable with flags of `run`, and the next `run` forgot them.
#[test]
fn the_addresses_given_to_run_apply_to_later_commands_until_they_are_undone() {
    const ADVERTISED: &str = "/ip4/127.0.0.1/tcp/9";
    let user = User::new();
    let advertises = |command: &str| {
        let mut node = user.starts(command);
        node.event("block");
        let text = user.objects("invite")[0]["invitation"].as_str().unwrap().to_owned();
        node.interrupt();
        Invitation::from_text(&text).unwrap().addresses.iter().any(|address| address == ADVERTISED)
    };
    assert!(!advertises(&new("first")));
    assert!(advertises(&format!("run --advertise {ADVERTISED}")));
    // An address that does not work is not stored.
    user.runs("run --listen /ip4/127.0.0.1/udp/9").refused(1, &["quic-v1"]);
    assert!(advertises("run"));
    assert!(advertises(&new("second")));
    assert!(!advertises("run first --advertise none"));
    assert!(!advertises("run second"));
}
