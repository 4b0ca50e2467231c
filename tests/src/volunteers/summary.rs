//! A run's summary outlasts its node.

use super::*;

/// The line of a summary that has this label.
#[track_caller]
fn line<'a>(text: &'a str, label: &str) -> &'a str {
    text.lines()
        .rfind(|line| line.starts_with(&format!("  {label} ")))
        .unwrap_or_else(|| panic!("no {label}: {text}"))
}

#[test]
fn a_volunteer_is_shown_its_share_and_commands_that_work_also_without_a_node() {
    let (creator, member) = (User::new(), User::new());
    let mut node = creator.starts(
        "new ../$plays --data text.txt --model gpt:1-2-16-16 --batch 4 --period 4 --tokens 4000 --min-members 2 --least-step 30000",
    );
    let invitation = node.event("founded")["invitation"].as_str().unwrap().to_owned();
    let here = |line: &str| member.runs(&format!("{line} --dir \"Ada's folder\""));
    let end = here(&format!("join {invitation} --listen 127.0.0.1:0 --threads 1 --least-step 30000")).done();

    let members = creator.objects("members --former");
    let all: u64 = members.iter().map(|one| number(one, "total_tokens")).sum();
    let own = number(members.iter().find(|one| one["member"] != key(&creator)).unwrap(), "total_tokens");
    assert_eq!(
        line(&end, "my share"),
        format!("  my share {:.1}%, {own} tokens", 100.0 * (own as f64 / all as f64))
    );
    assert_eq!(run_suggested(&end, member.home.path()), ["sample", "export"]);

    let shown = ["tokens", "model", "my share", "driftless"].map(|label| line(&end, label));
    let check_status = || {
        let status = here("status");
        assert!(!status.stderr.contains("error") && !status.stderr.contains("driftless run"), "{status:?}");
        status.refused(1, &[&shown[..], &["state    complete"]].concat());
    };
    check_status();
    let json = here("status --json");
    assert!(
        json.code == Some(1)
            && json.stdout.lines().count() == 1
            && json.stdout.contains("no node is running")
    );
    assert!(here("history").done().lines().last().unwrap().contains("validation loss"));
    assert!(here("dashboard").done().ends_with("%20folder/dashboard.html\n"));

    // The creator stays online, and has the same curves after a restart.
    let finished = || {
        let status = eventually("the end", || {
            creator.objects("status").pop().filter(|one| one["commands"].is_array())
        });
        assert!(status["tokens_per_second"] == 0.0 && status["depends_on"].is_null(), "{status}");
        format!("sessions/{}/summary.json", status["session"].as_str().unwrap())
    };
    let file = finished();
    let times = || {
        let summary: Value =
            serde_json::from_slice(&std::fs::read(creator.dir().join(&file)).unwrap()).unwrap();
        Vec::from_iter(
            summary["curves"]["samples"]
                .as_array()
                .unwrap()
                .iter()
                .map(|one| one["time"].as_f64().unwrap().round()),
        )
    };
    let before = times();
    node.signal(libc::SIGKILL);
    node.wait();
    let mut node = creator.starts("run");
    node.event("started");
    finished();
    node.interrupt();
    assert!(!before.is_empty() && times() == before);

    std::fs::write(member.home.path().join("Ada's folder").join(&file), "{").unwrap();
    check_status();
}
