//! The value of `--proxy`. It may contain a password, so it is written only to a private file.

use std::ffi::OsStr;
use std::fmt;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use serde::{Deserialize, Serialize};

use super::network::NONE;
use driftless_network::control::{InvalidProxy, Proxy};

/// A proxy's URL, or `none` to override a stored one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct ProxySetting {
    text: String,
    pub(super) proxy: Option<Proxy>,
}

impl ProxySetting {
    /// The URL for an HTTP client, with the password. It makes a SOCKS proxy resolve the names.
    pub(super) fn url(&self) -> Option<String> {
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

/// Parses `--proxy`, whose value may contain a password. clap's own parsers repeat an invalid value in their error.
#[derive(Clone)]
pub(super) struct WithoutEcho;

impl TypedValueParser for WithoutEcho {
    type Value = ProxySetting;

    fn parse_ref(
        &self,
        _: &clap::Command,
        _: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<ProxySetting, clap::Error> {
        let value = if value == "env" {
            std::env::var_os("DRIFTLESS_PROXY").unwrap_or_default()
        } else {
            value.into()
        };
        let setting = ProxySetting::try_from(value.to_string_lossy().into_owned());
        setting.map_err(|error| clap::Error::raw(ErrorKind::ValueValidation, format!("--proxy: {error}\n")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::daemon::settings::Settings;

    fn typed(url: &str) -> Result<Settings, InvalidProxy> {
        let proxy = Some(ProxySetting::try_from(url.to_owned())?);
        Ok(Settings { threads: Some(3), proxy, ..Settings::default() })
    }

    #[test]
    fn the_password_is_stored_and_never_shown() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config.toml");
        let settings = typed("http://ann:secret@proxy:3128").unwrap();
        std::fs::write(&path, toml::to_string(&settings).unwrap()).unwrap();
        assert_eq!(Settings::read(&path).unwrap(), settings);
        let config = Settings::default().resolve(folder.path().to_owned()).unwrap();
        let proxy = config.node.proxy;
        assert_eq!(proxy.as_ref().unwrap().to_string(), "http://proxy:3128");
        assert!(!config.upnp, "requests to the router would bypass the proxy");
        assert!(typed("none").unwrap().resolve(folder.path().to_owned()).unwrap().node.proxy.is_none());

        std::fs::write(&path, "proxy = 'ftp://ann:secret@proxy'").unwrap();
        let errors = [
            typed("ftp://ann:secret@proxy").unwrap_err().to_string(),
            Settings::read(&path).unwrap_err().to_string(),
        ];
        assert!(errors.iter().all(|error| error.contains("scheme")), "{errors:?}");
        assert!(!format!("{settings:?} {proxy:?} {errors:?}").contains("secret"));
    }
}
