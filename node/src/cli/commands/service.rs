//! `driftless service`: runs the node in the background from login on, through the system's service manager.

use std::path::{Path, PathBuf};
use std::process::Command;

use clap::{Args, ValueEnum};
use driftless_output::Inputs;
use driftless_platform::path_in;
use serde_json::json;

use crate::daemon::host::OtherNode;
use crate::error::CommandError;
use crate::terminal::files;
use crate::terminal::output::Output;

/// Run the node in the background whenever you are logged in.
///
/// It uses a systemd user unit on Linux, a launchd agent on macOS and a scheduled task on Windows. The service resumes the
/// sessions of the data folder, and takes over those of `join` and `new`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "Example: driftless service install")]
pub(crate) struct Options {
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
    file: (PathBuf, Vec<u8>),
    install: Vec<Vec<String>>,
    /// Succeeds if the service is installed.
    query: Vec<String>,
    remove: Vec<Vec<String>>,
}

fn words(fixed: &str, more: &[&str]) -> Vec<String> {
    fixed.split(' ').chain(more.iter().copied()).map(Into::into).collect()
}

/// Text within an XML element.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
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
            file: (config.join("systemd/user/driftless.service"), unit.into()),
            install: ["daemon-reload", "enable driftless", "restart driftless"].map(systemctl).into(),
            query: systemctl("is-enabled driftless"),
            remove: vec![systemctl("disable --now driftless")],
        }
    }

    fn launchd(home: &Path, command: &[&str]) -> Service {
        let element = |word: &&str| format!("<string>{}</string>", escaped(word));
        // Without a `ProcessType`, launchd throttles an agent even on an idle machine.
        let plist = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<plist version=\"1.0\"><dict>\n<key>Label</key><string>driftless</string>\n\
             <key>ProgramArguments</key><array>{}</array>\n<key>RunAtLoad</key><true/>\n\
             <key>ProcessType</key><string>Interactive</string>\n\
             <key>Nice</key><integer>10</integer>\n<key>LowPriorityIO</key><true/>\n\
             <key>KeepAlive</key><dict><key>SuccessfulExit</key><false/></dict>\n</dict></plist>\n",
            command.iter().map(element).collect::<String>()
        );
        let path = home.join("Library/LaunchAgents/driftless.plist");
        let launchctl =
            |action: &str| vec![words(&format!("launchctl {action} -w"), &[&path.to_string_lossy()])];
        let (install, remove) = (launchctl("load"), launchctl("unload"));
        Service { install, query: words("launchctl list driftless", &[]), remove, file: (path, plist.into()) }
    }

    /// By default, a task does not run on battery, ends after three days, and shows a console window.
    fn scheduled_task(folder: &Path, user: &str, command: &[&str]) -> Service {
        // Backslashes before a closing quote are doubled.
        let quoted = |word: &&str| format!("\"{word}{}\"", &word[word.trim_end_matches('\\').len()..]);
        let line = escaped(&command.iter().map(quoted).collect::<Vec<_>>().join(" "));
        let user = format!("<UserId>{}</UserId>", escaped(user));
        let task = format!(
            r#"<?xml version="1.0" encoding="UTF-16"?>
<Task version="1.2" xmlns="http://schemas.microsoft.com/windows/2004/02/mit/task">
<Triggers><LogonTrigger>{user}</LogonTrigger></Triggers>
<Principals><Principal id="user">{user}<LogonType>InteractiveToken</LogonType></Principal></Principals>
<Settings>
<DisallowStartIfOnBatteries>false</DisallowStartIfOnBatteries>
<StopIfGoingOnBatteries>false</StopIfGoingOnBatteries>
<ExecutionTimeLimit>PT0S</ExecutionTimeLimit>
<RestartOnFailure><Interval>PT1M</Interval><Count>255</Count></RestartOnFailure>
</Settings>
<Actions Context="user"><Exec><Command>conhost.exe</Command><Arguments>--headless {line}</Arguments></Exec></Actions>
</Task>
"#
        );
        let path = folder.join("driftless-task.xml");
        let schtasks = |action: &str, more: &[&str]| words(&format!("schtasks {action} /TN driftless"), more);
        Service {
            install: vec![schtasks("/Create /F", &["/XML", &path.to_string_lossy()]), schtasks("/Run", &[])],
            query: schtasks("/Query", &[]),
            remove: vec![schtasks("/End", &[]), schtasks("/Delete /F", &[])],
            file: (path, format!("\u{feff}{task}").encode_utf16().flat_map(u16::to_le_bytes).collect()),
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
            let (Some(folder), [Ok(domain), Ok(name)]) =
                (path_in("LOCALAPPDATA"), ["USERDOMAIN", "USERNAME"].map(std::env::var))
            else {
                return Err(failed("cannot find your account; set LOCALAPPDATA, USERDOMAIN and USERNAME"));
            };
            return Ok(Service::scheduled_task(&folder, &format!("{domain}\\{name}"), &command));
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
        let (path, _) = &self.file;
        if !path.exists() {
            return Ok(());
        }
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

pub(crate) async fn run(options: &Options, dir: &Path, output: Output) -> Result<(), CommandError> {
    let service = Service::of_this_system(dir)?;
    let was_running = OtherNode::find(dir).await.is_some();
    let (installed, text) = match options.action {
        Action::Install => {
            let (path, definition) = &service.file;
            let folder = path.parent().unwrap_or(path);
            std::fs::create_dir_all(folder)
                .map_err(|source| CommandError::File { path: folder.to_owned(), source })?;
            files::write(path, definition, &Inputs::default())?;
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
        let text = |service: Service| String::from_utf8(service.file.1).unwrap();
        let unit = text(Service::systemd(Path::new("/"), &command));
        assert!(unit.contains(r#"ExecStart=:"/bin/driftless" "/a \"b\" <&> 100%%\\""#), "{unit}");
        let plist = text(Service::launchd(Path::new("/"), &command));
        assert!(plist.contains(r#"<string>/a "b" &lt;&amp;&gt; 100%\</string>"#), "{plist}");
    }

    #[test]
    fn a_scheduled_task_has_no_time_limit_and_keeps_its_paths() {
        let command = [r"C:\Program Files\driftless.exe", r"D:\Zoë & Co\"];
        let (path, bytes) = Service::scheduled_task(Path::new("/"), r"PC\Zoë", &command).file;
        assert_eq!((path.to_str(), &bytes[..2]), (Some("/driftless-task.xml"), &[0xff, 0xfe][..]));
        let task = encoding_rs::UTF_16LE.decode(&bytes).0;
        for part in [
            r#"--headless "C:\Program Files\driftless.exe" "D:\Zoë &amp; Co\\"</Arguments>"#,
            r"<LogonTrigger><UserId>PC\Zoë</UserId>",
            "<ExecutionTimeLimit>PT0S<",
            "<StopIfGoingOnBatteries>false<",
        ] {
            assert!(task.contains(part), "{task}");
        }
    }
}
