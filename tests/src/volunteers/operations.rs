//! `service` with a stand-in for systemctl, and `doctor` on test hosts.

use std::os::unix::fs::PermissionsExt;

use driftless_tests::hosts::{Families, Internet, Person, Ports};
use driftless_tests::peers::program::{Outcome, Running};
use serde_json::Value;

use super::User;

/// Records its arguments, and knows the unit as long as its file exists.
const SYSTEMCTL: &str = "#!/bin/sh\necho \"$*\" >>calls\ntest -e .config/systemd/user/driftless.service";

#[test]
fn the_service_is_installed_runs_its_command_and_is_removed() {
    let user = User::new();
    let home = user.home.path();
    let service = |action: &str| Outcome::of(user.command(&format!("service {action}")).env("PATH", home));
    let unit = home.join(".config/systemd/user/driftless.service");
    service("install").refused(1, &["systemctl --user daemon-reload", "driftless run --wait"]);
    assert!(!unit.exists());

    std::fs::write(home.join("systemctl"), SYSTEMCTL).unwrap();
    std::fs::set_permissions(home.join("systemctl"), PermissionsExt::from_mode(0o755)).unwrap();
    service("status").refused(1, &["not installed"]);
    service("install").done();
    service("status").refused(1, &["no node is running"]);
    let text = std::fs::read_to_string(&unit).unwrap();
    let words =
        shlex::split(text.lines().find_map(|line| line.strip_prefix("ExecStart=:")).unwrap()).unwrap();
    let mut node = Running::start(&words[1..]);
    node.event("started");
    service("status").done();
    service("remove").done();
    let calls = std::fs::read_to_string(home.join("calls")).unwrap();
    assert!(
        calls.contains("--user enable driftless")
            && calls.contains("--user disable --now driftless")
            && !unit.exists()
    );
}

#[test]
fn the_doctor_finds_nat_blocked_udp_and_a_missing_peer() {
    let Some(internet) = Internet::permitted() else { return };
    let [server, public] = [(); 2].map(|()| internet.link(Families::V4).unwrap());
    let home = internet.home(Ports::Kept, Families::V4).unwrap();
    let host = Person::at(&server.end);
    let bootstrap = host.leads_others("--port 4001");
    let verdicts = |person: &Person| {
        let outcome = person.asks(&format!("doctor --bootstrap {}:4001", server.ipv4().unwrap()));
        let checks: Vec<Value> =
            outcome.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let of = |name: &str| {
            checks.iter().find(|check| check["check"] == name).unwrap()["verdict"]
                .as_str()
                .unwrap()
                .to_owned()
        };
        (["clock", "ports", "tcp", "udp", "nat", "path"].map(of).join(" "), outcome.code.unwrap())
    };
    assert_eq!(verdicts(&Person::at(&public.end)), ("ok ok ok ok ok ok".into(), 0));
    assert_eq!(verdicts(&Person::at(&home.host().unwrap().inside)), ("ok ok ok ok warning ok".into(), 0));
    let rules =
        "table inet test {\nchain output { type filter hook output priority 0; meta l4proto udp drop; }\n}\n";
    public.end.run("nft", &["-f", "-"], rules).unwrap();
    assert_eq!(verdicts(&Person::at(&public.end)), ("ok ok ok warning ok unknown".into(), 0));
    drop(bootstrap);
    assert_eq!(verdicts(&Person::at(&public.end)), ("ok ok failed failed unknown unknown".into(), 1));
}

#[test]
fn the_doctor_measures_the_loss_to_a_peer() {
    let Some(internet) = Internet::permitted() else { return };
    let [server, public] = [(); 2].map(|()| internet.link(Families::V4).unwrap());
    let host = Person::at(&server.end);
    let _bootstrap = host.leads_others("--port 4001");
    // Losing every fourth probe looks like a loss of 1 - sqrt(3/4) = 13.4% in each direction.
    let chain =
        "type filter hook input priority 0; udp dport 4001 @th,64,40 0xc00a0a0a0a numgen inc mod 4 0 drop;";
    server
        .end
        .run("nft", &["-f", "-"], &format!("table inet test {{\nchain input {{ {chain} }}\n}}\n"))
        .unwrap();
    let said =
        Person::at(&public.end).asks(&format!("doctor --bootstrap {}:4001", server.ipv4().unwrap())).done();
    assert!(said.contains("13.4% loss") && said.contains("try a cable"), "{said}");
}
