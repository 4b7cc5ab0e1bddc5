//! The host names of a node's HTTP interface, and validation of the `Host` header.
//!
//! | request | result |
//! |---|---|
//! | HTTP/1.1 or 2 without a host, two `Host` fields, an invalid one, or a different `:authority` | 400 |
//! | `0.0.0.0`, `::`, or a loopback address that is mapped into IPv6 | 421 |
//! | any other IP address, `localhost` or one of its subdomains, a host name of the node | accepted |
//! | any other name | 421 |
//!
//! This check defends against DNS rebinding. If `evil.example` resolves to this machine, the
//! browser treats requests from its pages as same-origin, and only the host name identifies them.
//! The port is ignored because port forwarding changes it.

use axum::http::uri::Authority;
use axum::http::{HeaderMap, Uri, Version, header};
use server_core::config::{Config, HostName, WebOrigin};
use server_core::error::{Error, ErrorKind};
use std::net::{IpAddr, Ipv6Addr};

/// The host names that a node's HTTP interface accepts, and the web origins that may use it. By
/// default it accepts IP addresses and `localhost`, and allows no cross-origin requests.
#[derive(Debug, Clone, Default)]
pub struct HostPolicy {
    /// Additional host names that the node accepts.
    pub hosts: Vec<HostName>,
    /// Allowed origins in addition to the node's own.
    pub origins: Vec<WebOrigin>,
}

impl HostPolicy {
    /// Builds the rules from a node's configuration. The accepted hosts are the listen address, the
    /// advertised address, the machine's host name and the names given with `--http-host`.
    pub fn of(config: &Config) -> Self {
        let addresses = [Some(config.http.as_str()), config.advertise_http.as_deref()];
        let from_addresses = addresses.into_iter().flatten().filter_map(HostName::of_address);
        let hosts =
            from_addresses.chain(HostName::of_machine()).chain(config.http_hosts.iter().cloned());
        let hosts = hosts.collect();
        Self { hosts, origins: config.cors_origins.clone() }
    }

    /// Rejects a request whose host does not identify this node.
    pub(super) fn check(
        &self,
        version: Version,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<(), Error> {
        let invalid = |message: &str| Err(Error::new(ErrorKind::InvalidRequest, message));
        let mut fields = headers.get_all(header::HOST).iter();
        let field = fields.next();
        if fields.next().is_some() {
            return invalid("more than one Host field");
        }
        let field = field.map(|value| parse_host(value.as_bytes())).transpose()?;
        let target = uri.authority();
        match (target, &field) {
            (None, None) if version >= Version::HTTP_11 => {
                return invalid("no Host field; HTTP/1.1 requires one");
            }
            (Some(target), Some(field)) if version >= Version::HTTP_2 && target != field => {
                return invalid("the authority of the request and its Host field differ");
            }
            _ => {}
        }
        for authority in target.into_iter().chain(&field) {
            self.check_authority(authority)?;
        }
        Ok(())
    }

    fn check_authority(&self, authority: &Authority) -> Result<(), Error> {
        if authority.as_str().contains('@') {
            return Err(Error::new(
                ErrorKind::InvalidRequest,
                "a Host must not contain a user name",
            ));
        }
        let host = authority.host();
        let name = host.trim_end_matches('.').to_ascii_lowercase();
        let address = parse_ip_address(host);
        if address.is_some_and(is_disguised_loopback) {
            let message = format!(
                "this node does not serve host {host}, through which any web page could reach it; \
                 use localhost or another address of the node"
            );
            return Err(Error::new(ErrorKind::WrongHost, message));
        }
        if address.is_some()
            || name == "localhost"
            || name.ends_with(".localhost")
            || self.hosts.iter().any(|allowed| allowed.matches(&name))
        {
            return Ok(());
        }
        let message = format!(
            "this node does not serve host {name:?}: it accepts IP addresses, localhost, the machine's host name, \
            its advertised name and the names given with --http-host"
        );
        Err(Error::new(ErrorKind::WrongHost, message))
    }
}

/// Parses a `Host` field: a host with an optional port.
pub(super) fn parse_host(value: &[u8]) -> Result<Authority, Error> {
    let invalid_host = || {
        let message = format!("Host {:?} is not a valid host", String::from_utf8_lossy(value));
        Error::new(ErrorKind::InvalidRequest, message)
    };
    let authority = Authority::try_from(value).map_err(|_invalid| invalid_host())?;
    // `host:` has an empty port, which is allowed.
    let port = authority.as_str().rsplit_once(':').map(|(_, port)| port);
    let port = port.filter(|port| !port.ends_with(']') && !port.is_empty());
    if authority.host().is_empty() || port.is_some_and(|port| port.parse::<u16>().is_err()) {
        return Err(invalid_host());
    }
    Ok(authority)
}

fn parse_ip_address(host: &str) -> Option<IpAddr> {
    match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(inner) => inner.parse::<Ipv6Addr>().ok().map(IpAddr::V6),
        None => host.parse().ok(),
    }
}

/// Returns whether an address reaches this machine, although browsers do not treat it as local.
/// They then omit `Sec-Fetch-Site`, which shows that a request comes from another site.
fn is_disguised_loopback(address: IpAddr) -> bool {
    let plain = address.to_canonical();
    plain.is_unspecified() || (plain != address && plain.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_host(version: Version, uri: &str, hosts: &[&'static str]) -> Result<(), ErrorKind> {
        let config = Config {
            http: "0.0.0.0:8080".into(),
            advertise_http: Some("Node1.ottla.example:80".into()),
            http_hosts: vec!["lb.example".parse().unwrap(), "*.svc.local".parse().unwrap()],
            ..Config::default()
        };
        let mut headers = HeaderMap::new();
        for host in hosts {
            headers.append(header::HOST, host.parse().unwrap());
        }
        let uri = uri.parse().unwrap();
        HostPolicy::of(&config).check(version, &uri, &headers).map_err(|error| error.kind)
    }

    #[test]
    fn the_host_header_must_name_this_node() {
        use ErrorKind::{InvalidRequest, WrongHost};
        let cases: &[(&'static str, Result<(), ErrorKind>)] = &[
            ("127.0.0.1:8080", Ok(())),
            ("10.1.2.3", Ok(())),
            ("[::1]:8080", Ok(())),
            ("[fd00::1]", Ok(())),
            ("localhost", Ok(())),
            ("LOCALHOST:1", Ok(())),
            ("ottla.localhost", Ok(())),
            ("node1.ottla.example", Ok(())),
            ("NODE1.ottla.example.:9", Ok(())),
            ("node1.ottla.example:", Ok(())),
            ("lb.example:8080", Ok(())),
            ("ottla.default.svc.local", Ok(())),
            ("evil.example", Err(WrongHost)),
            ("localhost.evil.example", Err(WrongHost)),
            ("127.0.0.1.evil.example", Err(WrongHost)),
            ("evillocalhost", Err(WrongHost)),
            ("svc.local", Err(WrongHost)),
            ("0x7f.1", Err(WrongHost)),
            ("evil@localhost", Err(InvalidRequest)),
            ("localhost:x", Err(InvalidRequest)),
            ("localhost:99999", Err(InvalidRequest)),
            ("local host", Err(InvalidRequest)),
            ("http://localhost", Err(InvalidRequest)),
            ("", Err(InvalidRequest)),
        ];
        for (host, expected) in cases {
            assert_eq!(check_host(Version::HTTP_11, "/x", &[host]), *expected, "{host}");
        }
    }

    #[test]
    fn the_machine_hostname_is_an_allowed_host() {
        let Some(_name) = HostName::of_machine() else { return };
        let name = server_core::process::host_name().unwrap();
        let host = name.trim().to_owned().leak();
        assert_eq!(check_host(Version::HTTP_11, "/x", &[host]), Ok(()), "{host}");
    }

    /// A test case: HTTP version, request target, `Host` fields and expected result.
    type Case<'a> = (Version, &'a str, &'a [&'static str], Result<(), ErrorKind>);

    #[test]
    fn the_host_header_must_be_unique_and_match_the_request_uri() {
        use ErrorKind::{InvalidRequest, WrongHost};
        let v11 = Version::HTTP_11;
        let h2 = Version::HTTP_2;
        let cases: &[Case<'_>] = &[
            (v11, "/x", &[], Err(InvalidRequest)),
            (Version::HTTP_10, "/x", &[], Ok(())),
            (Version::HTTP_10, "/x", &["evil.example"], Err(WrongHost)),
            (v11, "/x", &["localhost", "localhost"], Err(InvalidRequest)),
            (v11, "http://localhost/x", &["localhost"], Ok(())),
            (v11, "http://evil.example/x", &["localhost"], Err(WrongHost)),
            (v11, "http://localhost/x", &["evil.example"], Err(WrongHost)),
            (h2, "http://localhost/x", &[], Ok(())),
            (h2, "http://evil.example/x", &[], Err(WrongHost)),
            (h2, "http://localhost/x", &["127.0.0.1"], Err(InvalidRequest)),
            (h2, "/x", &[], Err(InvalidRequest)),
        ];
        for (version, uri, hosts, expected) in cases {
            assert_eq!(check_host(*version, uri, hosts), *expected, "{version:?} {uri} {hosts:?}");
        }
    }
}
