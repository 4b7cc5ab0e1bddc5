//! The bound and advertised addresses of a node's listeners.

use crate::config::{Config, KafkaListener};
use raft::transport::Endpoint;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use tokio::net::TcpListener;

/// The range searched for free ports. It is above the privileged and well-known ports, and below the ephemeral ports,
/// where an outgoing connection could take a port before its node binds it.
const FREE_PORTS: std::ops::Range<u16> = 10_240..32_768;
/// The number of ports to try before asking the operating system for any port.
const FREE_PORT_TRIES: usize = 100;

/// Reserves a free port on 127.0.0.1 for a node that will be started and possibly restarted. The port is normally
/// outside the ephemeral range, so no outgoing connection takes it while the node is down. Drop the listener just
/// before starting the node.
///
/// # Errors
/// Fails if the system has no free port.
pub fn free_port() -> io::Result<std::net::TcpListener> {
    let bind = |port| std::net::TcpListener::bind(("127.0.0.1", port));
    let mut tried = std::iter::repeat_with(|| rand::random_range(FREE_PORTS)).take(FREE_PORT_TRIES);
    tried.find_map(|port| bind(port).ok()).map_or_else(|| bind(0), Ok)
}

/// The endpoints on which a node accepts connections.
pub struct Endpoints {
    /// The endpoint for HTTP clients.
    pub http: Endpoint,
    /// The endpoint for other nodes.
    pub peer: Endpoint,
    /// The endpoints for Kafka clients, in the order of the configured listeners.
    pub kafka: Vec<Endpoint>,
}

impl Endpoints {
    /// Binds the configured addresses.
    pub(super) async fn bind(config: &Config) -> io::Result<Self> {
        let (http, peer) = (bind("http", &config.http).await?, bind("peer", &config.peer).await?);
        let mut kafka = Vec::new();
        for KafkaListener { address, .. } in config.kafka.iter().filter(|it| it.listens()) {
            kafka.push(bind("kafka", address).await.map_err(|error| {
                let hint = "choose another address with --kafka, or --kafka none";
                io::Error::new(error.kind(), format!("{error}; {hint}"))
            })?);
        }
        Ok(Self { http, peer, kafka })
    }
}

async fn bind(what: &str, address: &str) -> io::Result<Endpoint> {
    let bound = TcpListener::bind(address).await.map_err(|error| {
        io::Error::new(error.kind(), format!("{what} cannot listen on {address}: {error}"))
    });
    bound.map(Endpoint::from)
}

/// A bound Kafka listener.
pub(super) struct BoundListener {
    pub(super) name: String,
    pub(super) listener: Endpoint,
    pub(super) bound: SocketAddr,
    /// The address advertised to the listener's clients.
    pub(super) advertised: String,
}

/// Pairs the configured Kafka listeners with their endpoints and advertised addresses.
pub(super) fn kafka_listeners(
    config: &Config,
    endpoints: Vec<Endpoint>,
) -> io::Result<Vec<BoundListener>> {
    let mut listeners = Vec::new();
    let named = config.kafka.iter().filter(|it| it.listens());
    for (KafkaListener { name, .. }, listener) in named.zip(endpoints) {
        let bound = listener.local_addr()?;
        let said = config.advertise_kafka.iter().find(|said| said.name == *name);
        let advertised = advertised("kafka", said.map(|said| said.address.as_str()), bound)?;
        listeners.push(BoundListener { name: name.clone(), listener, bound, advertised });
    }
    Ok(listeners)
}

/// Logs a warning if HTTP is reachable from other machines but no Kafka listener is.
pub(super) fn warn_if_unreachable(http: SocketAddr, kafka: &[SocketAddr]) {
    let is_local = |address: &SocketAddr| address.ip().to_canonical().is_loopback();
    if !is_local(&http)
        && let Some(first) = kafka.first()
        && kafka.iter().all(is_local)
    {
        tracing::warn!(
            "Kafka clients on other machines cannot reach this node: it listens for them only on {first}. \
             Pass --kafka 0.0.0.0:{port} --advertise-kafka HOST:{port}, or --kafka none",
            port = first.port()
        );
    }
}

/// Rejects a non-loopback listener on a node that does not require authentication, unless `--insecure` is set.
pub(super) fn check_exposure<'a>(
    is_open: bool,
    insecure: bool,
    mut listening: impl Iterator<Item = (&'a str, SocketAddr)>,
) -> io::Result<()> {
    let exposed = |(_, address): &(&str, SocketAddr)| !address.ip().to_canonical().is_loopback();
    let Some((what, address)) = listening.find(exposed).filter(|_| is_open) else { return Ok(()) };
    let meaning = "any client that can connect is an administrator: neither authentication nor encryption is \
                   required";
    if insecure {
        tracing::warn!("{what} listens on the non-loopback address {address}, where {meaning}");
        return Ok(());
    }
    let message = format!(
        "{what} would listen on the non-loopback address {address}, where {meaning}. Secure the \
         node with --secure (ottla security init creates the files) and without --allow-plaintext, pass --insecure \
         if the network is trusted, or listen on 127.0.0.1"
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}

/// Returns the address to advertise: the configured one, or else the bound address unless it is a wildcard.
pub(super) fn advertised(what: &str, said: Option<&str>, bound: SocketAddr) -> io::Result<String> {
    match said {
        Some(address) => Ok(address.to_owned()),
        None if bound.ip().is_unspecified() => {
            let message = format!(
                "{what} listens on all addresses ({bound}): set advertise-{what} to the address at which \
                 it can be reached"
            );
            Err(io::Error::new(io::ErrorKind::InvalidInput, message))
        }
        None => Ok(bound.to_string()),
    }
}

/// Returns the configured peer address to advertise, if any. An initial member defaults to its entry in `--initial`,
/// which is rejected as outdated if it does not match the bound address.
pub(super) fn advertised_peer(config: &Config, bound: SocketAddr) -> io::Result<Option<&str>> {
    let me = config.initial.iter().find(|founder| founder.id == config.node_id);
    let Some(me) = me.filter(|_| config.advertise_peer.is_none()) else {
        return Ok(config.advertise_peer.as_deref());
    };
    let leads_elsewhere = match me.peer.parse::<SocketAddr>() {
        Ok(said) => {
            said.port() != bound.port() || (said.ip() != bound.ip() && !bound.ip().is_unspecified())
        }
        Err(_name) => !me.peer.ends_with(&format!(":{}", bound.port())),
    };
    if leads_elsewhere {
        let message = format!(
            "initial lists node {} at {}, but the node listens for peers on {bound}: correct \
             that entry or peer, or set advertise-peer if both are correct",
            me.id, me.peer
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    Ok(Some(&me.peer))
}

/// Writes the addresses file through a temporary file and a rename, so that a reader never sees a partial file.
pub(super) fn write_addresses(
    path: &Path,
    node: u64,
    http: SocketAddr,
    peer: SocketAddr,
    kafka: &[SocketAddr],
) -> io::Result<()> {
    let addresses = serde_json::json!({"node": node, "http": http, "peer": peer, "kafka": kafka});
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".unfinished");
    std::fs::write(&unfinished, format!("{addresses}\n"))?;
    std::fs::rename(&unfinished, path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Founder;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_wildcard_address_is_not_advertised() {
        let all = address("0.0.0.0:80");
        let error = advertised("http", None, all).unwrap_err().to_string();
        assert!(error.contains("advertise-http"), "{error}");
        assert_eq!(advertised("http", Some("h:80"), all).unwrap(), "h:80");
        assert_eq!(advertised("http", None, address("127.0.0.1:80")).unwrap(), "127.0.0.1:80");
    }

    #[test]
    fn listening_on_a_non_loopback_address_requires_an_explicit_opt_in() {
        for here in ["127.0.0.1:1", "127.9.8.7:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            let listening = [("http", address(here)), ("peer", address(here))];
            assert!(check_exposure(true, false, listening.into_iter()).is_ok(), "{here}");
        }
        for there in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "192.168.1.2:1", "[fe80::1]:1"] {
            let here = address("127.0.0.1:1");
            for listening in [
                [("http", address(there)), ("peer", here)],
                [("http", here), ("peer", address(there))],
            ] {
                let error =
                    check_exposure(true, false, listening.into_iter()).unwrap_err().to_string();
                assert!(error.contains("administrator") && error.contains("--insecure"), "{error}");
                assert!(check_exposure(true, true, listening.into_iter()).is_ok());
            }
        }
    }

    #[test]
    fn an_initial_member_must_listen_on_its_configured_peer_address() {
        let founder = |peer: &str| Config {
            initial: vec![Founder { id: 1, peer: peer.into() }],
            ..Config::default()
        };
        for (said, bound, fits) in [
            ("h1:7001", "10.0.0.1:7001", true),
            ("h1:7001", "10.0.0.1:7002", false),
            ("10.0.0.1:7001", "0.0.0.0:7001", true),
            ("10.0.0.1:7001", "10.0.0.1:7001", true),
            ("10.0.0.1:7001", "10.0.0.2:7001", false),
            ("10.0.0.1:7001", "0.0.0.0:7002", false),
        ] {
            let mut config = founder(said);
            let advertised = advertised_peer(&config, address(bound));
            match advertised {
                Ok(advertised) => assert!(fits && advertised == Some(said), "{said} {bound}"),
                Err(error) => {
                    let error = error.to_string();
                    assert!(!fits && error.contains(said) && error.contains(bound), "{error}");
                }
            }
            config.advertise_peer = Some("outside:7001".into());
            assert_eq!(advertised_peer(&config, address(bound)).unwrap(), Some("outside:7001"));
        }
    }

    #[test]
    fn the_addresses_file_is_written_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("addresses.json");
        let (http, peer) = (address("127.0.0.1:1"), address("127.0.0.1:2"));
        write_addresses(&path, 3, http, peer, &[address("127.0.0.1:3")]).unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        let value: serde_json::Value = serde_json::from_str(&text).unwrap();
        let expected = serde_json::json!({
            "node": 3, "http": "127.0.0.1:1", "peer": "127.0.0.1:2", "kafka": ["127.0.0.1:3"]
        });
        assert_eq!(value, expected);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
