//! Keeping the machine awake, with stand-ins for the desktops' programs.

use std::os::unix::fs::PermissionsExt;

use super::*;

/// Starts a session on a desktop whose inhibitor is this script, unless the machine runs on its battery.
fn train_on(user: &User, desktop: &str, program: &str, script: &str) -> Option<Running> {
    if driftless_platform::machine::is_on_battery() == Some(true) {
        driftless_tests::skip("this machine runs on its battery");
        return None;
    }
    let (home, path) = (user.home.path(), std::env::var("PATH").unwrap());
    std::fs::write(home.join(program), format!("#!/bin/sh\n{script}")).unwrap();
    std::fs::set_permissions(home.join(program), PermissionsExt::from_mode(0o755)).unwrap();
    let mut command = user.command(&format!("--json {}", new("plays")));
    Some(Running::of(
        command.env("PATH", format!("{}:{path}", home.display())).env("XDG_CURRENT_DESKTOP", desktop),
    ))
}

#[test]
fn only_suspend_is_inhibited_while_the_machine_trains_unless_that_is_turned_off() {
    for (desktop, program, options, run) in [
        ("ubuntu:GNOME", "gnome-session-inhibit", "--inhibit suspend --app-id", "shift 6; \"$@\""),
        ("KDE", "kde-inhibit", "--power sh", "shift; true | \"$@\""),
    ] {
        // The file exists for as long as the inhibitor would be held.
        let (user, script) = (User::new(), format!("echo \"$@\" >lock; {run}; rm lock"));
        let Some(node) = train_on(&user, desktop, program, &script) else { return };
        let is_held = |held: bool| {
            let lock = || {
                std::fs::read_to_string(user.home.path().join("lock"))
                    .is_ok_and(|what| what.starts_with(options))
            };
            eventually("a change of the inhibitor", || (lock() == held).then_some(()));
        };
        is_held(true);
        for (command, held) in [
            ("pause", false),
            ("resume", true),
            ("set --keep-awake false", false),
            ("set --keep-awake", true),
        ] {
            user.objects(command);
            is_held(held);
        }
        node.signal(libc::SIGKILL);
        is_held(false);
    }
}

#[test]
fn a_desktop_that_refuses_or_cannot_be_asked_is_reported() {
    for (desktop, program, script, reason) in [
        ("GNOME", "gnome-session-inhibit", "echo no bus >&2; exit 1", "gnome-session-inhibit: no bus"),
        ("KDE", "kde-inhibit", "echo Inhibit failed >&2; shift; \"$@\"", "kde-inhibit: Inhibit failed"),
        ("XFCE", "kde-inhibit", "shift; \"$@\"", "only GNOME and KDE"),
    ] {
        let user = User::new();
        let Some(_node) = train_on(&user, desktop, program, script) else { return };
        let warning = format!("may go to sleep while it trains ({reason}");
        let log = || std::fs::read_to_string(user.dir().join("logs/driftless.log")).ok();
        eventually(&warning, || log().filter(|log| log.contains(&warning)));
    }
}
