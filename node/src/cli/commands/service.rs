//! `driftless service`: runs the node in the background from login on, through the system's service manager.

use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, ValueEnum};
use driftless_output::Inputs;
use driftless_platform::path_in;
use serde_json::json;

use crate::daemon::host::OtherNode;
use crate::error::CommandError;
use crate::files;
use crate::terminal::output::Output;

/// Run the node in the background whenever you are logged in.
///
/// It uses a systemd user unit on Linux, a launchd agent on macOS and a scheduled task on Windows. The service resumes the
/// sessions of the data folder, and takes over those of `join` and `new`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless service install")]
pub struct ServiceArguments {
    /// What to do.
    action: Action,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Action {
    /// Install the service and start it.
    Install,
    /// Show whether it is installed and running. The exit code is 1 if it is not.
    Status,
    /// Stop the service and uninstall it. The sessions are kept.
    Remove,
}

/// How one system's service manager is told.
#[derive(Debug)]
struct Service {
    /// The service's definition, and its path.
    file: Option<(PathBuf, String)>,
    install: Vec<Vec<String>>,
    /// Succeeds if the service is installed.
    query: Vec<String>,
    remove: Vec<Vec<String>>,
}

fn words(fixed: &str, more: &[&str]) -> Vec<String> {
    fixed.split(' ').chain(more.iter().copied()).map(Into::into).collect()
}

impl Service {
    fn systemd(config: &Path, command: &[&str]) -> Service {
        // See "Command lines" in systemd.service(5). The colon before the program turns variables off.
        let quoted = |word: &&str| {
            format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%"))
        };
        let line = command.iter().map(quoted).collect::<Vec<_>>().join(" ");
        let unit = format!(
            "[Unit]\nDescription=Driftless node\n\n[Service]\nExecStart=:{line}\nRestart=on-failure\nRestartSec=30\n\
             CPUWeight=20\nIOWeight=20\nNice=10\n\n\
             [Install]\nWantedBy=default.target\n"
        );
        let systemctl = |action: &str| words(&format!("systemctl --user {action}"), &[]);
        Service {
            file: Some((config.join("systemd/user/driftless.service"), unit)),
            install: ["daemon-reload", "enable driftless", "restart driftless"].map(systemctl).into(),
            query: systemctl("is-enabled driftless"),
            remove: vec![systemctl("disable --now driftless")],
        }
    }

    fn launchd(home: &Path, command: &[&str]) -> Service {
        let element = |word: &&str| {
            format!(
                "<string>{}</string>",
                word.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
            )
        };
        let plist = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<plist version=\"1.0\"><dict>\n<key>Label</key><string>driftless</string>\n\
             <key>ProgramArguments</key><array>{}</array>\n<key>RunAtLoad</key><true/>\n\
             <key>Nice</key><integer>10</integer>\n<key>LowPriorityIO</key><true/>\n\
             <key>KeepAlive</key><dict><key>SuccessfulExit</key><false/></dict>\n</dict></plist>\n",
            command.iter().map(element).collect::<String>()
        );
        let path = home.join("Library/LaunchAgents/driftless.plist");
        let launchctl =
            |action: &str| vec![words(&format!("launchctl {action} -w"), &[&path.to_string_lossy()])];
        let (install, remove) = (launchctl("load"), launchctl("unload"));
        Service { install, query: words("launchctl list driftless", &[]), remove, file: Some((path, plist)) }
    }

    fn scheduled_task(command: &[&str]) -> Service {
        let quoted = |word: &&str| format!("\"{}\"", word.trim_end_matches('\\'));
        let line = command.iter().map(quoted).collect::<Vec<_>>().join(" ");
        let schtasks = |action: &str, more| words(&format!("schtasks {action} /TN driftless"), more);
        Service {
            file: None,
            install: vec![schtasks("/Create /F /SC ONLOGON", &["/TR", &line]), schtasks("/Run", &[])],
            query: schtasks("/Query", &[]),
            remove: vec![schtasks("/End", &[]), schtasks("/Delete /F", &[])],
        }
    }

    fn of_this_system(dir: &Path) -> Result<Service, CommandError> {
        let failed = |text: &str| CommandError::Failed(text.into());
        let paths = [std::env::current_exe(), std::path::absolute(dir)]
            .map(|path| path.ok()?.into_os_string().into_string().ok());
        let [Some(program), Some(dir)] =
            paths.map(|path| path.filter(|path| !path.contains(char::is_control)))
        else {
            return Err(failed(
                "the paths of the program and the data folder must be Unicode without control characters",
            ));
        };
        let command = [&program, "--dir", &dir, "run", "--wait"];
        if cfg!(windows) {
            return Ok(Service::scheduled_task(&command));
        }
        let home = path_in("HOME").ok_or_else(|| failed("cannot find your home folder; set HOME"))?;
        Ok(match cfg!(target_os = "macos") {
            true => Service::launchd(&home, &command),
            false => Service::systemd(
                &path_in("XDG_CONFIG_HOME").unwrap_or_else(|| home.join(".config")),
                &command,
            ),
        })
    }

    fn delete_file(&self) -> Result<(), CommandError> {
        let Some((path, _)) = self.file.as_ref().filter(|(path, _)| path.exists()) else { return Ok(()) };
        std::fs::remove_file(path).map_err(|source| CommandError::File { path: path.clone(), source })
    }
}

fn execute(words: &[String]) -> Result<(), CommandError> {
    let reason = match Command::new(&words[0]).args(&words[1..]).output() {
        Ok(done) if done.status.success() => return Ok(()),
        Ok(done) => String::from_utf8_lossy(&done.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    let command = words.join(" ");
    Err(CommandError::Failed(format!(
        "`{command}` failed: {reason}. Without a service manager, start `driftless run --wait` yourself"
    )))
}

pub(crate) async fn run(options: &ServiceArguments, dir: &Path, output: Output) -> Result<(), CommandError> {
    let service = Service::of_this_system(dir)?;
    let was_running = OtherNode::find(dir).await.is_some();
    let (installed, text) = match options.action {
        Action::Install => {
            if let Some((path, text)) = &service.file {
                let folder = path.parent().unwrap_or(path);
                std::fs::create_dir_all(folder)
                    .map_err(|source| CommandError::File { path: folder.to_owned(), source })?;
                files::write(path, text, &Inputs::default())?;
            }
            service
                .install
                .iter()
                .try_for_each(|words| execute(words))
                .inspect_err(|_| drop(service.delete_file()))?;
            if cfg!(target_os = "linux") {
                output.note("note: to keep it running after you log out, run `loginctl enable-linger`");
            }
            if was_running {
                output.note("note: if a node is running in a terminal, the service starts once you have ended that one");
            }
            (true, "the service is installed and starts whenever you log in")
        }
        Action::Remove if execute(&service.query).is_err() => (false, "the service is not installed"),
        Action::Remove => {
            service.remove.iter().try_for_each(|words| execute(words))?;
            service.delete_file()?;
            (false, "the service is stopped and uninstalled; `driftless run` resumes its sessions")
        }
        Action::Status => {
            let installed = execute(&service.query).is_ok();
            let problem = match (installed, was_running) {
                (true, true) => None,
                (true, false) => Some(
                    "the service is installed, but no node is running; `driftless service install` starts it",
                ),
                (false, _) => Some("the service is not installed; `driftless service install` installs it"),
            };
            problem.map_or(Ok((true, "the service is installed, and the node is running")), |text| {
                Err(CommandError::Failed(text.into()))
            })?
        }
    };
    output.result(&json!({ "event": "service", "installed": installed }), || {
        crate::terminal::hints::with_dir(text)
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_stays_one_word_for_each_service_manager() {
        let command = ["/bin/driftless", r#"/a "b" <&> 100%\"#];
        let text = |service: Service| service.file.unwrap().1;
        let unit = text(Service::systemd(Path::new("/"), &command));
        assert!(unit.contains(r#"ExecStart=:"/bin/driftless" "/a \"b\" <&> 100%%\\""#), "{unit}");
        let plist = text(Service::launchd(Path::new("/"), &command));
        assert!(plist.contains(r#"<string>/a "b" &lt;&amp;&gt; 100%\</string>"#), "{plist}");
        let task = Service::scheduled_task(&[r"C:\Program Files\driftless.exe", r"D:\my data\"]);
        assert_eq!(task.install[0].last().unwrap(), r#""C:\Program Files\driftless.exe" "D:\my data""#);
    }
}
