//! The value of `--proxy`. It may contain a password, so it is written only to the session's private options file.

use std::ffi::OsStr;
use std::fmt;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use serde::{Deserialize, Serialize};

use crate::control::{InvalidProxy, Proxy};

/// A proxy's URL, or `none` to override a stored one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ProxySetting {
    text: String,
    proxy: Option<Proxy>,
}

impl ProxySetting {
    pub(crate) fn proxy(self) -> Option<Proxy> {
        self.proxy
    }
}

impl TryFrom<String> for ProxySetting {
    type Error = InvalidProxy;

    fn try_from(text: String) -> Result<ProxySetting, InvalidProxy> {
        let proxy = if text == "none" { None } else { Some(text.parse()?) };
        Ok(ProxySetting { text, proxy })
    }
}

impl From<ProxySetting> for String {
    fn from(setting: ProxySetting) -> String {
        setting.text
    }
}

impl fmt::Debug for ProxySetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.proxy.fmt(f)
    }
}

/// Parses the argument. clap's own parsers repeat an invalid value in their error.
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
        let setting = ProxySetting::try_from(value.to_string_lossy().into_owned());
        setting.map_err(|error| clap::Error::raw(ErrorKind::ValueValidation, format!("--proxy: {error}\n")))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::settings::{NetworkArguments, Settings, resolve};

    #[derive(Debug, Parser)]
    struct Command {
        #[command(flatten)]
        network: NetworkArguments,
    }

    fn typed(url: &str) -> Result<Settings, clap::Error> {
        Command::try_parse_from(["driftless", "--proxy", url]).map(|command| Settings::from(&command.network))
    }

    #[test]
    fn the_password_is_stored_and_never_shown() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config.toml");
        let settings = typed("http://ann:secret@proxy:3128").unwrap();
        std::fs::write(&path, toml::to_string(&settings).unwrap()).unwrap();
        assert_eq!(Settings::read(&path).unwrap(), settings);
        let config = resolve(folder.path().to_owned(), Settings::default()).unwrap();
        assert_eq!(config.proxy.as_ref().unwrap().to_string(), "http://proxy:3128");
        assert!(!config.upnp, "requests to the router would bypass the proxy");
        assert!(resolve(folder.path().to_owned(), typed("none").unwrap()).unwrap().proxy.is_none());

        std::fs::write(&path, "proxy = 'ftp://ann:secret@proxy'").unwrap();
        let errors = [
            typed("ftp://ann:secret@proxy").unwrap_err().to_string(),
            Settings::read(&path).unwrap_err().to_string(),
        ];
        assert!(errors.iter().all(|error| error.contains("scheme")), "{errors:?}");
        assert!(!format!("{settings:?} {config:?} {errors:?}").contains("secret"));
    }
}
