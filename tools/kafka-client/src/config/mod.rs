//! Reads `client.properties`, in the spellings of the Java client and of librdkafka.
//!
//! A typing mistake can move a secret into any key or value. Messages therefore contain only line
//! numbers, the names of known settings, and the paths of files that exist.

mod jaas;
mod pem;
mod properties;
mod sasl;
mod tls;

use crate::Error;
use crate::sasl::Mechanism;
use properties::Properties;
use rustls::ClientConfig;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

const CLIENT_ID_DEFAULT: &str = "ottla-mirror";
/// The maximum length of a string in a request header.
const CLIENT_ID_BYTES_MAX: usize = 32_767;

/// The prefixes of security settings. Such a setting causes a warning if it is not used.
const SECURITY_PREFIXES: &[&str] = &["security.", "ssl.", "sasl.", "https.", "enable.ssl."];
/// The prefixes of security settings that only tune a client or describe a file, and cause no
/// warning.
const HARMLESS_PREFIXES: &[&str] = &[
    "ssl.truststore.type",
    "ssl.truststore.password",
    "ssl.keystore.type",
    "ssl.keystore.password",
    "ssl.key.password",
    "sasl.kerberos.",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "sasl.login.connect.",
    "sasl.login.read.",
];
/// The unsupported settings that a warning may name.
const UNSUPPORTED_SETTINGS: &[&str] = &[
    "security.providers",
    "ssl.cipher.suites",
    "ssl.crl.location",
    "ssl.enabled.protocols",
    "ssl.engine.factory.class",
    "ssl.protocol",
    "ssl.provider",
    "sasl.client.callback.handler.class",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.oauthbearer.config",
];

/// How to connect and authenticate to brokers. The default is `PLAINTEXT`.
#[derive(Clone, Default)]
pub struct Config {
    client_id: Option<String>,
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) sasl: Option<Arc<Mechanism>>,
    warnings: Vec<String>,
}

impl Config {
    /// Parses a `client.properties` file, and loads the certificates and keys that it names.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let text = protocol::text::read_bytes(path)
            .and_then(|bytes| Ok(properties::decode(&bytes)?))
            .map_err(|error| Error::config(format!("cannot read {}: {error}", path.display())))?;
        Self::parse(&text).map_err(|error| error.about(path.display()))
    }

    /// Returns a sentence for each check that is disabled and each security setting that is
    /// ignored.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let properties = Properties::parse(text);
        let (uses_tls, uses_sasl) = match properties.get(&["security.protocol"])? {
            None => (false, false),
            Some(setting) => match setting.value.to_ascii_uppercase().as_str() {
                "PLAINTEXT" => (false, false),
                "SSL" => (true, false),
                "SASL_PLAINTEXT" => (false, true),
                "SASL_SSL" => (true, true),
                _ => {
                    return Err(setting.error("must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"));
                }
            },
        };
        let mut config = Self::default();
        if let Some(setting) = properties.get(&["client.id"])? {
            if setting.value.len() > CLIENT_ID_BYTES_MAX {
                return Err(setting.error(format!("exceeds {CLIENT_ID_BYTES_MAX} bytes")));
            }
            config.client_id = Some(setting.value);
        }
        if uses_sasl {
            config.sasl = Some(sasl::read(&properties, &mut config.warnings)?.into());
        }
        if uses_tls {
            config.tls = Some(tls::read(&properties, &mut config.warnings)?.into());
        }
        for (line, key) in properties.unused() {
            config.warnings.extend(config.unused_warning(line, key));
        }
        Ok(config)
    }

    pub(crate) fn client_id(&self) -> &str {
        self.client_id.as_deref().unwrap_or(CLIENT_ID_DEFAULT)
    }

    fn protocol(&self) -> &'static str {
        match (&self.sasl, &self.tls) {
            (None, None) => "PLAINTEXT",
            (None, Some(_)) => "SSL",
            (Some(_), None) => "SASL_PLAINTEXT",
            (Some(_), Some(_)) => "SASL_SSL",
        }
    }

    fn unused_warning(&self, line: usize, key: &str) -> Option<String> {
        let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
        if !has_prefix(SECURITY_PREFIXES) || has_prefix(HARMLESS_PREFIXES) {
            return None;
        }
        let name = if UNSUPPORTED_SETTINGS.contains(&key) { key } else { "the security setting" };
        let warning = format!("{name} on line {line} is ignored");
        let is_disabled = (key.starts_with("ssl.") && self.tls.is_none())
            || (key.starts_with("sasl.") && self.sasl.is_none());
        Some(if is_disabled {
            format!("{warning}, because security.protocol is {}", self.protocol())
        } else {
            warning
        })
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("protocol", &self.protocol())
            .field("mechanism", &self.sasl.as_deref().map(Mechanism::name))
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
