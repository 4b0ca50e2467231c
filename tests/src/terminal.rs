//! Terminal behaviour: units, lost output, SIGHUP, and suggested commands that can be pasted.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use driftless_tests::peers::program::{LONG_RUN, Outcome, Running, path, run, text};

const DEMO: [&str; 6] = ["--json", "demo", "--peers", "1", "--model", "mlp:64-32-10"];

/// Runs the commands at the end of a summary in `folder`, and returns their names.
#[track_caller]
pub(crate) fn run_suggested(summary: &str, folder: &Path) -> Vec<String> {
    let (_, commands) = summary.rsplit_once("Use the model with:").unwrap_or_else(|| panic!("{summary}"));
    let run_one = |command: &str| {
        let mut words = shlex::split(command).unwrap();
        Outcome::of(Command::new(path()).args(&words).current_dir(folder)).done();
        words.remove(0)
    };
    commands.lines().filter_map(|line| line.strip_prefix("  driftless ")).map(run_one).collect()
}

#[test]
fn other_spellings_of_the_same_numbers_give_the_same_plan() {
    let plan = |flags: &str| run(["plan", "--json"].into_iter().chain(flags.split(' '))).done();
    assert_eq!(
        plan("--memory 16G --disk 0.5TB --up 5mbit --down 20Mbit/s --tokens 1.5m --latency .04s"),
        plan("--memory 16000000000 --disk 500GB --up 625kB --down 20Mbit --tokens 1500000 --latency 40")
    );
    run(["plan", "--up", "5M"]).refused(2, &["10Mbit", "2MB"]);
}

#[test]
fn output_lost_to_a_full_disk_is_a_failure_but_a_closed_pipe_is_not() {
    let folder = tempfile::tempdir().unwrap();
    run([&DEMO[..], &["--tokens", "2k", "--dir", text(folder.path())]].concat()).done();
    for arguments in [&["history", "--csv"][..], &["eval", "--json"], &["plan"]] {
        let into = |to: Stdio| {
            Outcome::of(
                Command::new(path())
                    .args(arguments)
                    .arg("--dir")
                    .arg(folder.path().join("peer-0"))
                    .stdout(to),
            )
        };
        #[cfg(target_os = "linux")]
        into(std::fs::File::create("/dev/full").unwrap().into())
            .refused(1, &["standard output", "No space left"]);
        let (_, unread) = std::io::pipe().unwrap();
        into(unread.into()).done();
    }
}

#[test]
fn a_demo_whose_terminal_is_closed_leaves_no_folder() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = Command::new(path());
    command.args(DEMO).args(["--tokens", "1G"]);
    // The tests themselves may run under `nohup`.
    // SAFETY: between fork and exec only async-signal-safe calls are allowed; signal is.
    unsafe {
        command.pre_exec(|| {
            libc::signal(libc::SIGHUP, libc::SIG_DFL);
            Ok(())
        })
    };
    let mut demo = Running::of(command.env("TMPDIR", folder.path()));
    demo.event("block");
    assert_ne!(folder.path().read_dir().unwrap().count(), 0);
    demo.signal(libc::SIGHUP);
    assert_eq!(demo.wait(), Some(1));
    assert_eq!(folder.path().read_dir().unwrap().count(), 0);
}

#[test]
fn what_status_suggests_can_be_pasted_and_is_what_run_does() {
    let folder = tempfile::tempdir().unwrap();
    let (dir, data) = (folder.path().join("Anna's $HOME"), folder.path().join("digits.csv"));
    std::fs::write(&data, driftless_compute::DIGITS).unwrap();
    let here = |command| run([command, "--dir", text(&dir)]);
    let mut creator = Running::start([
        "new",
        "x",
        LONG_RUN,
        "--dir",
        text(&dir),
        "--data",
        text(&data),
        "--listen",
        "127.0.0.1:0",
    ]);
    creator.event("block");
    creator.signal(libc::SIGINT);
    assert_eq!(creator.wait(), Some(0));

    let argv = shlex::split(here("status").stderr.split('`').nth(1).unwrap()).unwrap();
    assert_eq!(argv, ["driftless", "run", "--dir", text(&dir)]);
    let mut creator = Running::start(&argv[1..]);
    creator.event("trained");
    here("finish").done();
    assert_eq!(creator.wait(), Some(0));
    here("status").refused(1, &["starts one"]);
    here("run").refused(1, &["no session to resume"]);
}
