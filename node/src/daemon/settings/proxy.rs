//! The settings beside the released ones. The value of `--proxy` may contain a password, so it is written only to a private file.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use toml::de::{DeTable, Deserializer};

use super::network::NONE;
use super::{CONFIG_FILE, Config, ConfigError, Settings, read_toml, with_defaults};
use crate::creation::hub::Hub;
use crate::daemon::limits::Limits;
use crate::pytorch::EngineName;
use crate::terminal::output::Output;
use driftless_network::control::{InvalidProxy, Proxy};

/// Everything that a settings file holds. [`Settings`] and [`Config`] are public, so their fields are fixed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct SettingsWithProxy {
    #[serde(flatten)]
    pub settings: Settings,
    pub proxy: Option<ProxySetting>,
    /// A STUN server, or `none` to override a stored one.
    pub stun: Option<String>,
    pub engine: Option<EngineName>,
}

impl From<Settings> for SettingsWithProxy {
    fn from(settings: Settings) -> SettingsWithProxy {
        SettingsWithProxy { settings, ..SettingsWithProxy::default() }
    }
}

impl SettingsWithProxy {
    /// Reads a TOML file; a missing file gives the defaults.
    pub(crate) fn read(path: &Path) -> Result<SettingsWithProxy, ConfigError> {
        #[derive(Deserialize)]
        struct Added {
            proxy: Option<ProxySetting>,
            stun: Option<String>,
            engine: Option<EngineName>,
        }
        // A flattened `Settings` would accept unknown keys, and its errors would have no line numbers.
        read_toml(path, |text| {
            let Added { proxy, stun, engine } = toml::from_str(text)?;
            let mut table = DeTable::parse(text)?;
            table.get_mut().remove("proxy");
            table.get_mut().remove("stun");
            table.get_mut().remove("engine");
            // `SiteRules` reads this table.
            table.get_mut().remove("site");
            Ok(SettingsWithProxy {
                settings: Settings::deserialize(Deserializer::from(table))?,
                proxy,
                stun,
                engine,
            })
        })
    }

    /// Fills unset settings from `other`.
    pub(crate) fn or(self, other: SettingsWithProxy) -> SettingsWithProxy {
        SettingsWithProxy {
            settings: self.settings.or(other.settings),
            proxy: self.proxy.or(other.proxy),
            stun: self.stun.or(other.stun),
            engine: self.engine.or(other.engine),
        }
    }

    /// Fills unset settings from the data folder's network settings, limits and `config.toml`.
    pub(crate) fn or_those_of(&self, dir: &Path) -> Result<SettingsWithProxy, ConfigError> {
        let limits = Limits::read(dir)?.settings().into();
        Ok(self.clone().or_remembered(dir)?.or(limits).or(SettingsWithProxy::read(&dir.join(CONFIG_FILE))?))
    }

    /// A client of the Hugging Face Hub with this proxy, or else that of the data folder.
    pub(crate) fn hub(self, dir: Option<PathBuf>, output: Output) -> Hub {
        let proxy = move || {
            let all = dir.as_ref().map_or(Ok(self.clone()), |dir| self.or_those_of(dir))?;
            Ok(all.proxy.and_then(|proxy| proxy.url()))
        };
        Hub::new(Box::new(proxy), output)
    }

    /// Resolves these settings against those of the data folder and the defaults.
    pub(crate) fn resolve(&self, dir: PathBuf) -> Result<(Config, Option<Proxy>), ConfigError> {
        let all = self.or_those_of(&dir)?;
        let proxy = all.proxy.and_then(|setting| setting.proxy);
        let mut config = with_defaults(dir, all.settings)?;
        // Requests to the router would bypass the proxy.
        config.upnp &= proxy.is_none();
        Ok((config, proxy))
    }
}

/// A proxy's URL, or `none` to override a stored one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct ProxySetting {
    text: String,
    proxy: Option<Proxy>,
}

impl ProxySetting {
    /// The URL for an HTTP client, with the password. It makes a SOCKS proxy resolve the names.
    fn url(&self) -> Option<String> {
        let (scheme, rest) = self.text.split_once(':')?;
        Some(format!(
            "{}:{rest}",
            if scheme.trim().eq_ignore_ascii_case("http") { "http" } else { "socks5h" }
        ))
    }
}

impl TryFrom<String> for ProxySetting {
    type Error = InvalidProxy;

    fn try_from(text: String) -> Result<ProxySetting, InvalidProxy> {
        let proxy = if text == NONE { None } else { Some(text.parse()?) };
        Ok(ProxySetting { text, proxy })
    }
}

impl From<ProxySetting> for String {
    fn from(setting: ProxySetting) -> String {
        setting.text
    }
}

/// The URL without its password.
impl fmt::Display for ProxySetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.proxy {
            Some(proxy) => write!(f, "{proxy}"),
            None => f.write_str(NONE),
        }
    }
}

impl fmt::Debug for ProxySetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.proxy.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(url: &str) -> Result<SettingsWithProxy, InvalidProxy> {
        let proxy = Some(ProxySetting::try_from(url.to_owned())?);
        Ok(SettingsWithProxy {
            settings: Settings { threads: Some(3), ..Settings::default() },
            proxy,
            ..SettingsWithProxy::default()
        })
    }

    #[test]
    fn the_password_is_stored_and_never_shown() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config.toml");
        let settings = typed("http://ann:secret@proxy:3128").unwrap();
        std::fs::write(&path, toml::to_string(&settings).unwrap()).unwrap();
        assert_eq!(SettingsWithProxy::read(&path).unwrap(), settings);
        let (config, proxy) = SettingsWithProxy::default().resolve(folder.path().to_owned()).unwrap();
        assert_eq!(proxy.as_ref().unwrap().to_string(), "http://proxy:3128");
        assert!(!config.upnp, "requests to the router would bypass the proxy");
        assert!(typed("none").unwrap().resolve(folder.path().to_owned()).unwrap().1.is_none());
        let public = crate::daemon::settings::resolve(folder.path().to_owned(), Settings::default());
        assert!(public.is_err(), "a `Config` alone would ignore the proxy");

        std::fs::write(&path, "proxy = 'ftp://ann:secret@proxy'").unwrap();
        let errors = [
            typed("ftp://ann:secret@proxy").unwrap_err().to_string(),
            SettingsWithProxy::read(&path).unwrap_err().to_string(),
        ];
        assert!(errors.iter().all(|error| error.contains("scheme")), "{errors:?}");
        assert!(!format!("{settings:?} {proxy:?} {errors:?}").contains("secret"));
    }
}
