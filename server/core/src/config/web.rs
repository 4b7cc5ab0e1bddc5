//! Web settings: the host names that a node serves, the allowed CORS origins and the console
//! options.

use super::invalid_flag::InvalidFlag;
use std::fmt;
use std::str::FromStr;

/// A host name by which HTTP clients reach a node: `ottla.example`, `*.ottla.example` for all its
/// subdomains, or `*` for any name. It is lower case and has no port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostName(String);

/// A web origin in the form that browsers send, such as `https://console.example` or
/// `http://localhost:3000`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebOrigin(String);

/// The access mode of the web console.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum ConsoleAccess {
    /// Allow everything that the user has permission to do.
    #[default]
    On,
    /// Allow viewing only.
    ReadOnly,
    /// Disable the console.
    Off,
}

/// The colour that distinguishes the consoles of different clusters.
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
    /// Returns whether this pattern matches `name`, which must be lower case and have no port.
    pub fn matches(&self, name: &str) -> bool {
        match self.0.strip_prefix('*') {
            Some("") => true,
            Some(suffix) => name.len() > suffix.len() && name.ends_with(suffix),
            None => self.0 == name,
        }
    }

    /// Returns the machine's host name, if the operating system reports one.
    pub fn of_machine() -> Option<Self> {
        let name = crate::process::host_name()?;
        name.trim().parse().ok().filter(|name: &Self| !name.0.starts_with('*'))
    }

    /// Returns the host of a `HOST:PORT` address, if it is a valid host name.
    pub fn of_address(address: &str) -> Option<Self> {
        let host = address.rsplit_once(':').map_or(address, |(host, _port)| host);
        host.parse().ok()
    }
}

impl WebOrigin {
    /// Returns the origin in the form that browsers send.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for HostName {
    type Err = InvalidFlag;

    fn from_str(text: &str) -> Result<Self, InvalidFlag> {
        let name = text.trim_end_matches('.').to_ascii_lowercase();
        let labels = match name.strip_prefix('*') {
            Some("") => return Ok(Self(name)),
            Some(suffix) => suffix.strip_prefix('.').unwrap_or(""),
            None => name.as_str(),
        };
        let is_label = |is_label: &str| {
            let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            !is_label.is_empty() && is_label.bytes().all(allowed)
        };
        if labels.len() > 253 || !labels.split('.').all(is_label) {
            return Err(InvalidFlag::HostName(text.to_owned()));
        }
        Ok(Self(name))
    }
}

impl FromStr for WebOrigin {
    type Err = InvalidFlag;

    fn from_str(text: &str) -> Result<Self, InvalidFlag> {
        let invalid = || InvalidFlag::Origin(text.to_owned());
        let lower = text.to_ascii_lowercase();
        let (scheme, authority) = lower.split_once("://").ok_or_else(invalid)?;
        let default_port = match scheme {
            "http" => ":80",
            "https" => ":443",
            _ => return Err(invalid()),
        };
        // Browsers leave out the port that the scheme implies.
        let authority = authority.strip_suffix(default_port).unwrap_or(authority);
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
            _ => (authority, None),
        };
        let literal = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_host = literal.map_or_else(
            || !host.starts_with('*') && host.parse::<HostName>().is_ok(),
            |address| address.parse::<std::net::Ipv6Addr>().is_ok(),
        );
        if !is_host || port.is_some_and(|port| port.parse::<u16>().is_err()) {
            return Err(invalid());
        }
        Ok(Self(format!("{scheme}://{authority}")))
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
    fn a_host_pattern_matches_exactly_or_by_subdomain_wildcard() {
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
            assert_eq!(pattern.matches(name), expected, "{pattern} {name}");
        }
        for text in ["", ".", "a:80", "*a", "a..b", "http://a", "a/b", "[::1]", "a b"] {
            assert!(text.parse::<HostName>().is_err(), "{text}");
        }
    }

    #[test]
    fn an_origin_is_normalized_to_the_browser_format() {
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
