//! Prevents idle suspend on Linux and macOS, while the screen still blanks and locks.
//!
//! Linux has no common way to do that:
//!
//! - logind's `idle` lock stops the screen lock too, in KDE's PowerDevil, swayidle and hypridle.
//! - logind's `sleep` lock also blocks a suspend that the user asks for, since systemd 257.
//! - `org.freedesktop.PowerManagement.Inhibit` is right on KDE, but Xfce applies it to the screen saver.
//!
//! So only GNOME and KDE are asked, each with its own program.

use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// How often the desktop is looked for again. A service may start before the user logs in.
const RECHECK: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Desktop {
    MacOs,
    Gnome,
    Kde,
    Other,
}

impl Desktop {
    /// `None` on a server.
    fn current() -> Option<Desktop> {
        if cfg!(target_os = "macos") {
            return Some(Desktop::MacOs);
        }
        if let Some(names) = std::env::var("XDG_CURRENT_DESKTOP").ok().filter(|names| !names.is_empty()) {
            return names.split(':').find_map(Desktop::named).or(Some(Desktop::Other));
        }
        // A service or a remote login lacks that variable.
        let mut processes = std::fs::read_dir("/proc").ok()?.flatten();
        processes.find_map(|process| {
            Desktop::named(std::fs::read_to_string(process.path().join("comm")).ok()?.trim())
        })
    }

    /// Takes the name of a desktop, or the first 15 characters of that of its power manager.
    fn named(name: &str) -> Option<Desktop> {
        match name {
            "GNOME" | "gsd-power" => Some(Desktop::Gnome),
            "KDE" | "org_kde_powerde" => Some(Desktop::Kde),
            "csd-power" | "hypridle" | "mate-power-mana" | "swayidle" | "xfce4-power-man" => {
                Some(Desktop::Other)
            }
            _ => None,
        }
    }

    /// Starts the program that holds the inhibitor, or says why there is none.
    fn inhibit(self) -> Result<Inhibitor, String> {
        let (program, options, input) = match self {
            Desktop::MacOs => ("caffeinate", "-i", ""),
            Desktop::Gnome => {
                ("gnome-session-inhibit", "--inhibit suspend --app-id Driftless --reason Training", "")
            }
            // It need not pass its input on to the command.
            Desktop::Kde => ("kde-inhibit", "--power", "/proc/$PPID/fd/0"),
            Desktop::Other => {
                return Err(
                    "only GNOME and KDE can be asked not to suspend while the screen still locks".into()
                );
            }
        };
        Inhibitor::start(program, options, input).map_err(|error| format!("{program}: {error}"))
    }
}

/// A program that holds an inhibitor while `cat` runs, whose input ends with this process however that ends.
struct Inhibitor(Child);

impl Inhibitor {
    fn start(program: &str, options: &str, input: &str) -> io::Result<Inhibitor> {
        let (reader, writer) = io::pipe()?;
        let child = Command::new(program)
            .args(options.split(' '))
            .args(["sh", "-c", &format!("echo Driftless; exec cat {input}")])
            .env("QT_FORCE_STDERR_LOGGING", "1")
            .stdin(Stdio::piped())
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .spawn()?;
        let (inhibitor, mut reason) = (Inhibitor(child), "it ended at once".to_owned());
        for line in BufReader::new(reader).lines() {
            match line?.trim() {
                "" => {}
                "Driftless" => return Ok(inhibitor),
                // KDE's program runs the command all the same.
                line if line.contains("Inhibit failed") => return Err(io::Error::other(line)),
                line => reason = line.into(),
            }
        }
        Err(io::Error::other(reason))
    }
}

impl Drop for Inhibitor {
    fn drop(&mut self) {
        // Waiting closes the input.
        let _ = self.0.wait();
    }
}

/// Keeps the machine from going to sleep when idle, until it is dropped.
#[derive(Debug)]
pub struct Awake {
    /// Dropping it ends the thread.
    _alive: SyncSender<()>,
    refusal: Arc<OnceLock<String>>,
}

impl Awake {
    /// Asks the desktop in the background.
    pub fn keep() -> Awake {
        let ((alive, dropped), refusal) = (sync_channel(0), Arc::<OnceLock<String>>::default());
        let awake = Awake { _alive: alive, refusal: refusal.clone() };
        std::thread::spawn(move || {
            let mut held: Option<(Desktop, Inhibitor)> = None;
            loop {
                let desktop = Desktop::current();
                held = held
                    .filter(|(asked, _)| Some(*asked) == desktop)
                    .or_else(|| desktop.zip(desktop?.inhibit().map_err(|reason| refusal.set(reason)).ok()));
                if dropped.recv_timeout(RECHECK) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
        });
        awake
    }

    /// The first reason why the machine could not be kept awake.
    pub fn refusal(&self) -> Option<&str> {
        self.refusal.get().map(String::as_str)
    }
}
