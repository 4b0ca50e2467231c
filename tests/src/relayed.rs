//! Peers that cannot connect to each other train through a bootstrap node.

use driftless_tests::hosts::{Families, Internet, Person, Ports};
use driftless_tests::peers::program::eventually;
use serde_json::json;

use super::two_machines::{counts, takes_part};

#[test]
fn two_homes_with_random_ports_train_through_a_relay_that_restarts() {
    let Some(internet) = Internet::permitted() else { return };
    let public = internet.link(Families::V4).unwrap();
    let homes = [(); 2].map(|()| internet.home(Ports::Changed, Families::V4).unwrap());
    let hosts = homes.each_ref().map(|home| home.host().unwrap());
    let [creator, joiner] = hosts.each_ref().map(|host| Person::at(&host.inside));
    let key = creator.asks("identity").object()["key"].as_str().unwrap().to_owned();
    let (operator, flags) = (Person::at(&public.end), format!("--relay 20Mbit --relay-for {key}"));
    let mut relay = operator.leads_others(&flags);
    let (mut new, invitation) = creator.creates(&format!("--forever --bootstrap {}", public.ipv4().unwrap()));
    let mut join = takes_part(&joiner, &format!("{invitation} --least-step 200000"), &mut new);
    let paths = json!({key: "relayed"});
    eventually("a relayed path", || (joiner.asks("status").object()["paths"] == paths).then_some(()));

    relay.signal(libc::SIGINT);
    assert_eq!(relay.wait(), Some(0));
    // Each of the four fragments may have an update from before the restart.
    let (cut, _relay) = (creator.height(), operator.leads_others(&flags));
    let block = join.until("a later block that counts both", |line| {
        counts(2)(line) && line["height"].as_u64() > Some(cut + 4)
    });
    let same = new.until("that block", |line| line["event"] == "block" && line["height"] == block["height"]);
    assert_eq!(same["digest"].as_str().unwrap(), block["digest"]);
}
