//! Sites that have only TCP, only a proxy or the wrong IP version, and creators with many addresses or only private ones.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use driftless_protocol::agreed::invitation::Invitation;
use driftless_tests::hosts::{Families, Internet, Namespace, Person, Ports};
use driftless_tests::peers::program::Running;
use serde_json::Value;

use super::sites::patients;
use super::two_machines::{counts, takes_part};

/// A site is counted within this time after its `join` starts.
const JOINS_WITHIN: Duration = Duration::from_secs(15);

/// Lets outgoing TCP connections through and nothing else.
const TCP_ONLY: &str = "table inet site {
    chain out { type filter hook output priority 0; oif lo accept; meta l4proto udp drop; }
    chain in { type filter hook input priority 0; policy drop; iif lo accept; ct state established,related accept; }
}";

fn with_table(machine: &Namespace, rows: std::ops::Range<u32>) -> Person {
    let person = Person::at(machine);
    person.keeps("patients.csv", &patients(["age", "dose", "risk"], rows, 40));
    person
}

/// Creates a closed session on private tables.
fn creates(creator: &Person, options: &str) -> (Running, String) {
    let argv =
        "new ward --private --data patients.csv --model linear --batch 16 --threads 1 --least-step 10000";
    let mut new = creator.starts(&format!("{argv} {options}"));
    let invitation = new.event("founded")["invitation"].as_str().unwrap().to_owned();
    (new, invitation)
}

/// Joins, and waits until the site has applied a block that counts both: blobs have then travelled both ways.
#[track_caller]
fn is_counted(site: &Person, invitation: &str, options: &str) -> Running {
    let mut join = site.starts(&format!("join {invitation} --data patients.csv --threads 1 {options}"));
    assert!(join.within(JOINS_WITHIN, counts(2)).is_some(), "not counted within {JOINS_WITHIN:?}");
    join
}

#[test]
fn sites_with_outgoing_tcp_only_are_counted_and_get_each_others_updates() {
    let Some(internet) = Internet::permitted() else { return };
    let links = [(); 3].map(|()| internet.link(Families::V4).unwrap());
    for link in &links[1..] {
        link.end.run("nft", &["-f", "-"], TCP_ONLY).unwrap();
    }
    let [creator, first_site, second] =
        [0, 1, 2].map(|at| with_table(&links[at as usize].end, at * 100..at * 100 + 100));
    let (_new, invitation) = creates(&creator, "");
    let mut first = is_counted(&first_site, &invitation, "");
    let _second = second.starts(&format!("join {invitation} --data patients.csv --threads 1"));
    first.until("a block that counts all three", counts(3));
    // They meet through the creator's relay, once the creator has introduced them.
    let began = Instant::now();
    while first_site.asks("status").object()["connected"] != 2 {
        assert!(began.elapsed() < 4 * JOINS_WITHIN, "the two sites did not meet");
        first.event("block");
    }
    // A relay carries no blobs, so each gets the other's updates through the creator.
    let from = first_site.height();
    let is_later = |line: &Value| counts(3)(line) && line["height"].as_u64().unwrap() > from;
    first.until("a later block that counts all three", is_later);
}

#[test]
fn a_dataset_is_fetched_over_tcp() {
    let Some(internet) = Internet::permitted() else { return };
    let links = [(); 2].map(|()| internet.link(Families::V4).unwrap());
    links[1].end.run("nft", &["-f", "-"], TCP_ONLY).unwrap();
    let [creator, joiner] = links.each_ref().map(|link| Person::at(&link.end));
    let (mut new, invitation) = creator.creates("");
    takes_part(&joiner, &invitation, &mut new);
}

#[test]
fn a_site_that_listens_on_ipv4_joins_a_creator_on_ipv6() {
    let Some(internet) = Internet::permitted() else { return };
    let links = [Families::V6, Families::Both].map(|families| internet.link(families).unwrap());
    let (creator, site) = (with_table(&links[0].end, 0..100), with_table(&links[1].end, 100..200));
    let (_new, invitation) = creates(&creator, "");
    is_counted(&site, &invitation, &format!("--listen {}:4001", links[1].ipv4().unwrap()));
}

/// Answers a request for an HTTP tunnel, and returns whether it is granted.
fn grants_http(mut client: &TcpStream) -> io::Result<bool> {
    // The client sends nothing more before it has the answer.
    let header: Vec<String> =
        BufReader::new(client).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let expected = ["CONNECT creator.test:4001 HTTP/1.1", "Proxy-Authorization: Basic YW5uOnNlY3JldA=="];
    let granted = expected.iter().all(|line| header.iter().any(|found| found == line));
    write!(client, "HTTP/1.1 {}\r\n\r\n", if granted { "200 OK" } else { "403 Forbidden" })?;
    Ok(granted)
}

/// The same for SOCKS5 (RFC 1928 and 1929): the greeting, the login and the request.
fn grants_socks5(mut client: &TcpStream) -> io::Result<bool> {
    let dialogue: [(&[u8], &[u8]); 3] = [
        (b"\x05\x02\x00\x02", b"\x05\x02"),
        (b"\x01\x03ann\x06secret", b"\x01\x00"),
        (b"\x05\x01\x00\x03\x0ccreator.test\x0f\xa1", b"\x05\x00\x00\x01\x00\x00\x00\x00\x00\x00"),
    ];
    for (expected, answer) in dialogue {
        // The client waits for each answer, so a read returns one message.
        let mut received = [0; 300];
        let length = client.read(&mut received)?;
        if received[..length] != *expected {
            return Ok(false);
        }
        client.write_all(answer)?;
    }
    Ok(true)
}

/// Starts an HTTP and SOCKS5 proxy on port 3128 that knows one user, `ann:secret`, and one destination, `creator.test:4001`.
fn start_proxy(machine: &Namespace, creator: SocketAddr) {
    let listener = machine.visit(|| TcpListener::bind("0.0.0.0:3128")).unwrap();
    let machine = machine.clone();
    let serve = move |client: TcpStream| -> io::Result<()> {
        let mut first = [0];
        client.peek(&mut first)?;
        let grants = if first == [5] { grants_socks5 } else { grants_http };
        if !grants(&client)? {
            return Ok(());
        }
        let server = machine.visit(|| TcpStream::connect(creator))?;
        for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
            to.set_nodelay(true)?;
            std::thread::spawn(move || {
                let _ = io::copy(&mut from, &mut to);
                let _ = to.shutdown(Shutdown::Both);
            });
        }
        Ok(())
    };
    std::thread::spawn(move || listener.incoming().flatten().for_each(|client| drop(serve(client))));
}

#[test]
fn a_site_behind_a_proxy_is_counted_sends_nothing_past_it_and_remembers_it() {
    let Some(internet) = Internet::permitted() else { return };
    let links = [(); 3].map(|()| internet.link(Families::V4).unwrap());
    let [creator_ip, _, proxy_ip] = links.each_ref().map(|link| link.ipv4().unwrap());
    start_proxy(&links[2].end, (creator_ip, 4001).into());
    let firewall = format!(
        "table ip site {{
            chain out {{ type filter hook output priority 0; ip daddr {proxy_ip} tcp dport 3128 accept; counter drop; }}
        }}"
    );
    links[1].end.run("nft", &["-f", "-"], &firewall).unwrap();
    let (creator, site) = (with_table(&links[0].end, 0..100), with_table(&links[1].end, 100..200));
    let (_new, invitation) = creates(&creator, "--listen 4001 --advertise /dns/creator.test/tcp/4001");

    let mut join = is_counted(&site, &invitation, &format!("-vv --proxy http://ann:secret@{proxy_ip}:3128"));
    let errors = join.interrupt();
    let printed = format!("{errors} {:?}", join.said);
    assert!(!printed.contains("secret") && !printed.contains("YW5uOnNlY3JldA"), "the password was printed");
    for command in ["run".to_owned(), format!("run --proxy socks5://ann:secret@{proxy_ip}:3128")] {
        let height = creator.height();
        let mut run = site.starts(&command);
        run.until("a later block that counts both", |line| {
            counts(2)(line) && line["height"].as_u64().unwrap() > height
        });
        run.interrupt();
    }
    let rules = String::from_utf8(links[1].end.run("nft", &["list", "ruleset"], "").unwrap()).unwrap();
    assert!(rules.contains("counter packets 0 "), "something bypassed the proxy: {rules}");
}

#[test]
fn a_creator_with_docker_bridges_is_joined_and_both_sides_learn_that_its_addresses_are_private() {
    let Some(internet) = Internet::permitted() else { return };
    let home = internet.home(Ports::Kept, Families::V4).unwrap();
    let hosts = [(); 2].map(|()| home.host().unwrap());
    for net in 17..21 {
        let bridge = format!(
            "link add br{net} type bridge\naddress add 172.{net}.0.1/16 dev br{net}\nlink set br{net} up"
        );
        hosts[0].inside.ip(&bridge).unwrap();
    }
    let (creator, site) = (with_table(&hosts[0].inside, 0..100), with_table(&hosts[1].inside, 100..200));
    let (mut new, invitation) = creates(&creator, "");
    let addresses = Invitation::from_text(&invitation).unwrap().addresses;
    assert!(addresses[0].starts_with(&format!("/ip4/{}/", hosts[0].ip)), "{addresses:?}");
    assert!(addresses.iter().any(|address| address.starts_with("/ip4/172.")), "{addresses:?}");
    let mut join = is_counted(&site, &invitation, "");
    for notes in [creator.asks("invite").stderr, join.interrupt(), new.interrupt()] {
        assert!(notes.contains("only private addresses") && notes.contains("--bootstrap"), "{notes}");
    }
}
