//! What a node is called on the web, and whose pages may use it: names and origins as settings.

use std::fmt;
use std::str::FromStr;

/// A name under which HTTP clients reach a node: `ottla.example`, `*.ottla.example` for every name below it,
/// or `*` for any name at all. Lower case, without a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostName(String);

/// An origin as browsers write it: `https://console.example` or `http://localhost:3000`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebOrigin(String);

/// What the console in a browser may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum ConsoleAccess {
    /// What its user may.
    #[default]
    On,
    /// Nothing but show.
    ReadOnly,
    /// There is none.
    Off,
}

/// The colour by which people tell one cluster's console from another's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
#[expect(missing_docs, reason = "colours")]
pub enum ConsoleColour {
    #[default]
    Teal,
    Blue,
    Green,
    Grey,
    Orange,
    Purple,
    Red,
}

impl HostName {
    /// Whether this stands for a name, which is in lower case and has no port.
    pub fn covers(&self, name: &str) -> bool {
        match self.0.strip_prefix('*') {
            Some("") => true,
            Some(suffix) => name.len() > suffix.len() && name.ends_with(suffix),
            None => self.0 == name,
        }
    }

    /// The name of the machine, where the system tells it.
    pub fn of_machine() -> Option<Self> {
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
        name.trim().parse().ok().filter(|name: &Self| !name.0.starts_with('*'))
    }

    /// The name of an address `HOST:PORT`, if it has one.
    pub fn of_address(address: &str) -> Option<Self> {
        let host = address.rsplit_once(':').map_or(address, |(host, _port)| host);
        host.parse().ok()
    }
}

impl WebOrigin {
    /// As browsers write it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for HostName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = text.trim_end_matches('.').to_ascii_lowercase();
        let labels = match name.strip_prefix('*') {
            Some("") => return Ok(Self(name)),
            Some(below) => below.strip_prefix('.').unwrap_or(""),
            None => name.as_str(),
        };
        let label = |label: &str| {
            let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            !label.is_empty() && label.bytes().all(allowed)
        };
        if labels.len() > 253 || !labels.split('.').all(label) {
            return Err(format!(
                "{text:?} is not a host name without a port, such as ottla.example or *.ottla.example"
            ));
        }
        Ok(Self(name))
    }
}

impl FromStr for WebOrigin {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let refuse = || {
            format!(
                "{text:?} is not an exact origin, such as https://console.example or http://localhost:3000"
            )
        };
        let lower = text.to_ascii_lowercase();
        let (scheme, place) = lower.split_once("://").ok_or_else(refuse)?;
        let usual = match scheme {
            "http" => ":80",
            "https" => ":443",
            _ => return Err(refuse()),
        };
        // Browsers leave out the port that the scheme implies.
        let place = place.strip_suffix(usual).unwrap_or(place);
        let (host, port) = match place.rsplit_once(':') {
            Some((host, port)) if !place.ends_with(']') => (host, Some(port)),
            _ => (place, None),
        };
        let literal = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_host = literal.map_or_else(
            || !host.starts_with('*') && host.parse::<HostName>().is_ok(),
            |address| address.parse::<std::net::Ipv6Addr>().is_ok(),
        );
        if !is_host || port.is_some_and(|port| port.parse::<u16>().is_err()) {
            return Err(refuse());
        }
        Ok(Self(format!("{scheme}://{place}")))
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for WebOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_for_itself_or_for_those_below_it() {
        let rows = [
            ("ottla.example", "ottla.example", true),
            ("Ottla.Example.", "ottla.example", true),
            ("ottla.example", "evil.ottla.example", false),
            ("*.ottla.example", "a.ottla.example", true),
            ("*.ottla.example", "a.b.ottla.example", true),
            ("*.ottla.example", "ottla.example", false),
            ("*.ottla.example", "evilottla.example", false),
            ("*", "anything", true),
        ];
        for (pattern, name, expected) in rows {
            let pattern: HostName = pattern.parse().unwrap();
            assert_eq!(pattern.covers(name), expected, "{pattern} {name}");
        }
        for text in ["", ".", "a:80", "*a", "a..b", "http://a", "a/b", "[::1]", "a b"] {
            assert!(text.parse::<HostName>().is_err(), "{text}");
        }
    }

    #[test]
    fn an_origin_is_as_browsers_write_it() {
        let rows = [
            ("https://console.example", "https://console.example"),
            ("HTTPS://Console.example:443", "https://console.example"),
            ("http://localhost:3000", "http://localhost:3000"),
            ("http://[::1]:3000", "http://[::1]:3000"),
            ("http://[::1]", "http://[::1]"),
        ];
        for (text, expected) in rows {
            assert_eq!(text.parse::<WebOrigin>().unwrap().as_str(), expected);
        }
        for text in
            ["*", "null", "console.example", "https://a/", "https://*.a", "ftp://a", "http://a:x"]
        {
            assert!(text.parse::<WebOrigin>().is_err(), "{text}");
        }
    }
}
