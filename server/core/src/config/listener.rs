//! Kafka listeners. Kafka clients reconnect to the advertised addresses, so clients that reach the
//! brokers over different networks need separate listeners.

use super::ConfigError;
use super::invalid_flag::InvalidFlag;
use std::fmt;
use std::str::FromStr;

/// The name given to an unnamed listener.
const DEFAULT_NAME: &str = "default";
/// The address that disables a listener.
const NONE: &str = "none";

/// An address with the name of its listener: `[NAME=]HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaListener {
    /// The name of the listener.
    pub name: String,
    /// `HOST:PORT`, or `none`.
    pub address: String,
}

impl KafkaListener {
    /// Creates a listener on `address` with the default name.
    pub fn new(address: &str) -> Self {
        Self { name: DEFAULT_NAME.to_owned(), address: address.to_owned() }
    }

    /// Returns whether the listener is enabled.
    pub fn is_enabled(&self) -> bool {
        self.address != NONE
    }
}

impl FromStr for KafkaListener {
    type Err = InvalidFlag;

    fn from_str(text: &str) -> Result<Self, InvalidFlag> {
        let (name, address) = text.split_once('=').unwrap_or((DEFAULT_NAME, text));
        let is_name = !name.is_empty()
            && name.len() <= 64
            && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
        if !is_name {
            return Err(InvalidFlag::ListenerName(name.to_owned()));
        }
        let has_port = address
            .rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        if !has_port && address != NONE {
            return Err(InvalidFlag::Address(address.to_owned()));
        }
        Ok(Self { name: name.to_owned(), address: address.to_owned() })
    }
}

impl fmt::Display for KafkaListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name == DEFAULT_NAME {
            return f.write_str(&self.address);
        }
        write!(f, "{}={}", self.name, self.address)
    }
}

/// Rejects duplicate listener names, and advertised addresses for listeners that do not exist.
pub(super) fn check(
    listeners: &[KafkaListener],
    advertised: &[KafkaListener],
) -> Result<(), ConfigError> {
    for (index, listener) in listeners.iter().enumerate() {
        if listeners.iter().take(index).any(|other| other.name == listener.name) {
            let name = &listener.name;
            return Err(ConfigError(format!("kafka defines two listeners named {name:?}")));
        }
    }
    let is_known = |entry: &&KafkaListener| {
        listeners.iter().any(|listener| listener.name == entry.name && listener.is_enabled())
    };
    match advertised.iter().find(|entry| !is_known(entry)) {
        None => Ok(()),
        Some(KafkaListener { name, .. }) => Err(ConfigError(format!(
            "advertise-kafka names listener {name:?}, which kafka does not define"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listener(text: &str) -> KafkaListener {
        text.parse().unwrap()
    }

    #[test]
    fn a_listener_may_have_a_name() {
        assert_eq!(listener("h:1"), KafkaListener::new("h:1"));
        let inside = listener("inside=[::1]:9092");
        assert_eq!((inside.name.as_str(), inside.address.as_str()), ("inside", "[::1]:9092"));
        assert_eq!(inside.to_string(), "inside=[::1]:9092");
        assert!(!listener("none").is_enabled());
        for invalid in ["", "h", "h:x", "a b=h:1", "=h:1", ":1"] {
            assert!(invalid.parse::<KafkaListener>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn names_are_unique_and_advertised_ones_exist() {
        let two = [listener("a=h:1"), listener("b=h:2")];
        assert!(check(&two, &[listener("b=x:1")]).is_ok());
        let message = check(&two, &[listener("c=x:1")]).unwrap_err().to_string();
        assert!(message.contains("\"c\""), "{message}");
        assert!(check(&[listener("h:1"), listener("h:2")], &[]).is_err());
        assert!(check(&[listener("none")], &[listener("x:1")]).is_err());
    }
}
