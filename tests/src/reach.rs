//! When the router is asked, and what the commands say about it.

use driftless_protocol::agreed::invitation::Invitation;
use driftless_tests::hosts::{Asked, Families, Internet, Person, Ports};
use driftless_tests::peers::program::eventually;
use serde_json::Value;

#[test]
fn a_session_that_anyone_can_read_gets_a_port_only_on_request() {
    let Some(internet) = Internet::permitted() else { return };
    let home = internet.home(Ports::Kept, Families::V4).unwrap();
    let _router = match home.forward_on_request(Asked::Upnp) {
        Ok(router) => router,
        Err(failure) => return driftless_tests::skip(failure),
    };
    let host = home.host().unwrap();
    let (creator, public) = (Person::at(&host.inside), home.link.ipv4().unwrap());
    let await_ports =
        |count| eventually("the mappings", || (home.requested_ports().unwrap() == count).then_some(()));
    let (mut new, _) = creator.creates("");
    // The control plane has TCP and UDP, and each session a data port.
    await_ports(3);

    let printed = creator.asks("new old --data text.txt --model gpt:1-2-16-16 --print-manifest").object();
    let settings = printed["manifest"].as_str().unwrap().split("[extensions").next().unwrap();
    creator.keeps("public.toml", &format!("{settings}[extensions.invited_readers]\nvalue = false"));
    creator.asks("new old --data text.txt --manifest public.toml --least-step 200000 --threads 1").done();
    assert_eq!(home.requested_ports().unwrap(), 0);
    let advice = creator.asks("invite old").stderr;
    assert!(advice.contains("anyone could then read old"), "{advice}");
    let printed = advice.split('`').find(|piece| piece.ends_with("--publish")).unwrap();
    creator.asks(printed.strip_prefix("driftless ").unwrap()).done();
    await_ports(4);
    new.interrupt();

    let mut run = creator.starts("run plays");
    run.event("block");
    let answer = eventually("an open port", || {
        Some(creator.asks("invite").object())
            .filter(|answer| answer["reach"].to_string().contains("has opened"))
    });
    let addresses = Invitation::from_text(answer["invitation"].as_str().unwrap()).unwrap().addresses;
    assert!(addresses[0].starts_with(&format!("/ip4/{public}/")), "{addresses:?}");
    let verdict = answer["reach"].as_str().unwrap();
    assert!(verdict.contains("Reading old needs no invitation"), "{verdict}");
    let check: Value = serde_json::from_str(creator.asks("doctor").done().lines().last().unwrap()).unwrap();
    assert_eq!(check["text"], verdict);
}
