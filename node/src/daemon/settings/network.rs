//! The network settings that a node remembers in `DIR/network.toml`, whichever command got them.

use std::path::Path;

use super::{ConfigError, Settings};
use crate::daemon::saved;
use crate::error::CommandError;
use crate::terminal::output::Output;
use driftless_runtime::store::{Folder, SessionFolder};

const FILE: &str = "network.toml";
/// The value of `--listen` that restores the default.
pub(super) const AUTO: &str = "auto";
/// The value of the other flags that does so.
pub(super) const NONE: &str = "none";

impl Settings {
    /// The settings that belong to a session.
    pub(crate) fn without_network(self) -> Settings {
        self.split().1
    }

    /// Fills unset network settings from those that the data folder `dir` remembers.
    pub(super) fn or_remembered(self, dir: &Path) -> Result<Settings, ConfigError> {
        match dir.join(FILE) {
            path if path.exists() => Ok(self.or(Settings::read(&path)?)),
            _ => Ok(self.or_those_of_sessions(dir)),
        }
    }

    /// Earlier releases stored the network settings with each session, and listened for all of them. Of several proxies, the last
    /// session's counts, and the node names it when it starts.
    fn or_those_of_sessions(self, dir: &Path) -> Settings {
        // Damage is reported when the folder or the session is opened.
        let sessions = Folder::open(dir).and_then(|folder| folder.sessions()).unwrap_or_default();
        let (mut all, mut proxies) = (Settings::default(), Vec::new());
        for stored in sessions.iter().filter(|session| !saved::has_left(session)).flat_map(saved::settings) {
            // If one session disables UPnP, it is disabled for all.
            all.upnp = all.upnp.into_iter().chain(stored.upnp).min();
            add_new(&mut all.listen, stored.listen);
            add_new(&mut all.advertise, stored.advertise);
            add_new(&mut all.bootstrap, stored.bootstrap);
            add_new(&mut proxies, stored.proxy);
        }
        // `none` must not take another session off its proxy.
        let proxy = proxies.into_iter().max_by_key(|proxy| proxy.to_string() != NONE);
        self.or(Settings { proxy, ..all })
    }

    /// A session's stored options. Its network settings count only until the data folder `dir` has its own.
    pub(crate) fn of_session(dir: &Path, session: &SessionFolder) -> Result<Settings, ConfigError> {
        let stored = saved::settings(session)?;
        Ok(if dir.join(FILE).exists() { stored.without_network() } else { stored })
    }

    /// Stores the network settings among these for all later commands, and returns the others.
    pub(crate) fn remember_network(&self, folder: &Folder) -> Result<Settings, CommandError> {
        let (given, others) = self.clone().split();
        let all = given.or_remembered(folder.path())?;
        if all != Settings::read(&folder.path().join(FILE))? {
            folder.put(FILE, all.to_toml()?.as_bytes())?;
        }
        Ok(others)
    }

    /// Prepares a node's start with these flags: names the remembered settings that may be out of date, and stores the STUN
    /// server, which the node reads from its folder. The other flags are stored only once they have worked.
    pub(crate) fn prepare_start(&self, dir: &Path, output: Output) -> Result<(), CommandError> {
        self.reminders(&self.clone().or_remembered(dir)?).iter().for_each(|note| output.note(note));
        if self.stun.is_some() {
            Settings { stun: self.stun.clone(), ..Default::default() }
                .remember_network(&Folder::create(dir)?)?;
        }
        Ok(())
    }

    /// A note for each address that `all` settings have, and these lack.
    fn reminders(&self, all: &Settings) -> Vec<String> {
        let values = |of: &Settings| {
            let proxy = of.proxy.as_ref().map(ToString::to_string).unwrap_or_default();
            let Settings { listen, advertise, bootstrap, .. } = of;
            [listen.join(", "), advertise.join(", "), bootstrap.join(", "), proxy]
        };
        let flags = [("--listen", AUTO), ("--advertise", NONE), ("--bootstrap", NONE), ("--proxy", NONE)];
        let rows = flags.into_iter().zip(values(self)).zip(values(all));
        rows.filter(|(((_, undo), given), value)| value != given && value != undo)
            .map(|(((flag, undo), _), value)| {
                format!("note: using {flag} {value} as before; {flag} {undo} undoes it")
            })
            .collect()
    }
}

fn add_new<T: PartialEq>(list: &mut Vec<T>, more: impl IntoIterator<Item = T>) {
    for item in more {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use driftless_protocol::Hash;

    use super::*;
    use driftless_runtime::session::node::EVERYWHERE;

    const ALL: &str = "listen = ['4001']\nadvertise = ['192.0.2.1:4001']\nbootstrap = ['192.0.2.2']\nupnp = false\n\
                       proxy = 'http://ann:secret@proxy:3128'\nstun = '192.0.2.3'\n";

    fn parse(text: &str) -> Settings {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Settings::read(file.path()).unwrap()
    }

    #[test]
    fn each_setting_is_remembered_and_can_be_undone() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        for line in ALL.lines() {
            let others = parse(&format!("{line}\nthreads = 3")).remember_network(&folder).unwrap();
            assert_eq!(others, parse("threads = 3"));
        }
        assert_eq!(parse("").or_those_of(dir.path()).unwrap(), parse(ALL));
        assert_eq!(
            parse("listen = ['4001']").reminders(&parse(ALL)),
            [
                "note: using --advertise 192.0.2.1:4001 as before; --advertise none undoes it",
                "note: using --bootstrap 192.0.2.2 as before; --bootstrap none undoes it",
                "note: using --proxy http://proxy:3128 as before; --proxy none undoes it"
            ]
        );

        std::fs::write(dir.path().join("config.toml"), ALL).unwrap();
        let undo = parse(
            "listen = ['auto']\nadvertise = ['none']\nbootstrap = ['none']\nupnp = true\nproxy = 'none'",
        );
        undo.remember_network(&folder).unwrap();
        let config = parse("").resolve(dir.path().to_owned()).unwrap();
        assert_eq!((config.node.listen, config.upnp, config.node.proxy), (EVERYWHERE, true, None));
        assert!(config.node.advertise.is_empty() && config.bootstrap.is_empty());
        assert!(parse("").reminders(&undo).is_empty());
    }

    #[test]
    fn an_older_folder_has_the_settings_of_its_sessions_until_it_stores_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::create(dir.path()).unwrap();
        let add = |number: u8, options: &str| {
            let session = folder.session(Hash([number; 32]));
            std::fs::create_dir_all(session.path()).unwrap();
            std::fs::write(session.manifest_path(), "").unwrap();
            session.put("options.toml", options.as_bytes()).unwrap();
            session
        };
        let stored = || parse("").or_those_of(dir.path());
        let first = add(1, "listen = ['4001']\nupnp = false\nthreads = 3");
        add(2, "listen = ['4001', '5001']\nproxy = 'http://first:3128'");
        let merged = "listen = ['4001', '5001']\nupnp = false\n";
        assert_eq!(stored().unwrap(), parse(&format!("{merged}proxy = 'http://first:3128'")));
        add(3, "proxy = 'http://second:3128'");
        add(4, "proxy = 'none'");
        assert_eq!(stored().unwrap(), parse(&format!("{merged}proxy = 'http://second:3128'")));

        parse("proxy = 'none'").remember_network(&folder).unwrap();
        assert_eq!(stored().unwrap(), parse(&format!("{merged}proxy = 'none'")));
        assert_eq!(Settings::of_session(dir.path(), &first).unwrap(), parse("threads = 3"));
    }
}
