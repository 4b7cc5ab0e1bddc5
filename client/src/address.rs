//! Parsing of broker addresses entered by users.

use std::net::IpAddr;

/// Normalizes `host:port`, `http://host:port/` or `https://host:port/` to `host:port`. The error
/// describes why the address is invalid.
pub fn address(text: &str) -> Result<String, String> {
    let text = text.trim();
    let authority = match text.split_once("://") {
        Some((scheme, authority))
            if scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https") =>
        {
            authority
        }
        Some((scheme, _)) => {
            return Err(format!("{text:?}: brokers use http, not {scheme}; specify host:port"));
        }
        None => text,
    };
    let authority = authority.trim_end_matches('/');
    let invalid = || format!("{text:?} is not host:port, as in localhost:8080 or [::1]:8080");
    let (host, port) = authority.rsplit_once(':').ok_or_else(invalid)?;
    let is_bracketed = host.starts_with('[') && host.ends_with(']');
    let is_host = !host.is_empty()
        && (is_bracketed || !host.contains(':'))
        && !host.contains(|c: char| c.is_whitespace() || "/?#@,".contains(c));
    let is_port = port.parse::<u16>().is_ok_and(|port| port > 0);
    if is_host && is_port { Ok(authority.to_owned()) } else { Err(invalid()) }
}

/// Returns whether a `host:port` address refers to the local machine.
pub(super) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).to_lowercase();
    let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    host == "localhost" || host.ends_with(".localhost") || ip.is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_host_and_port() {
        for (text, expected) in [
            ("localhost:8080", "localhost:8080"),
            ("http://localhost:8080/", "localhost:8080"),
            (" HTTP://a.example:80 ", "a.example:80"),
            ("[::1]:8080", "[::1]:8080"),
        ] {
            assert_eq!(address(text).as_deref(), Ok(expected), "{text}");
        }
        for invalid in
            ["", "localhost", ":8080", "localhost:http", "a:0", "a:99999", "::1:8080", "a/b:1"]
        {
            assert!(address(invalid).unwrap_err().contains("is not host:port"), "{invalid}");
        }
        assert_eq!(address("https://a:8080").as_deref(), Ok("a:8080"));
        assert!(address("kafka://a:9092").unwrap_err().contains("not kafka"));
    }
    #[test]
    fn loopback_addresses_are_recognized() {
        for loopback in ["localhost:1", "a.localhost:1", "127.0.0.1:1", "127.9.9.9:1", "[::1]:1"] {
            assert!(is_loopback(loopback), "{loopback}");
        }
        for remote in ["a.example:1", "10.0.0.1:1", "localhost.example:1", "[2001:db8::1]:1"] {
            assert!(!is_loopback(remote), "{remote}");
        }
    }
}
