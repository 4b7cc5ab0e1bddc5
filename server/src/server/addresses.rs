//! The bound and advertised addresses of a node's listeners.

use raft::transport::Endpoint;
use server_core::config::{Config, KafkaListener};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use tokio::net::{TcpListener, TcpSocket, lookup_host};

/// The range searched for free ports. It is above the privileged and well-known ports, and below
/// the ephemeral ports, where an outgoing connection could take a port before its node binds it.
const FREE_PORTS: std::ops::Range<u16> = 10_240..32_768;
/// The number of ports to try before asking the operating system for any port.
const FREE_PORT_TRIES: usize = 100;
/// The maximum number of connections that wait to be accepted. Beyond it, the kernel drops
/// handshakes and clients time out, so Tokio's default of 128 is too low for a burst.
const LISTEN_BACKLOG: u32 = 4096;

/// Reserves a free port on 127.0.0.1 for a node that will be started and possibly restarted. The
/// port is normally outside the ephemeral range, so no outgoing connection takes it while the node
/// is down. Drop the listener just before starting the node.
///
/// # Errors
/// Fails if the system has no free port.
pub fn free_port() -> io::Result<std::net::TcpListener> {
    let bind = |port| std::net::TcpListener::bind(("127.0.0.1", port));
    let mut ports = std::iter::repeat_with(|| rand::random_range(FREE_PORTS)).take(FREE_PORT_TRIES);
    ports.find_map(|port| bind(port).ok()).map_or_else(|| bind(0), Ok)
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
        let http = bind("http", &config.http).await?;
        let peer = bind("peer", &config.peer).await?;
        let mut kafka = Vec::new();
        for KafkaListener { address, .. } in config.kafka.iter().filter(|it| it.is_enabled()) {
            kafka.push(bind("kafka", address).await.map_err(|error| {
                let hint = "choose another address with --kafka, or --kafka none";
                io::Error::new(error.kind(), format!("{error}; {hint}"))
            })?);
        }
        Ok(Self { http, peer, kafka })
    }
}

async fn bind(listener_name: &str, address: &str) -> io::Result<Endpoint> {
    let bound = listen(address).await.map_err(|error| {
        io::Error::new(error.kind(), format!("{listener_name} cannot listen on {address}: {error}"))
    });
    bound.map(Endpoint::from)
}

/// Listens on the first of the resolved addresses that can be bound.
async fn listen(address: &str) -> io::Result<TcpListener> {
    let listen_on = |address: SocketAddr| {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(LISTEN_BACKLOG)
    };
    let mut result = Err(io::Error::new(io::ErrorKind::InvalidInput, "the name has no address"));
    for resolved in lookup_host(address).await? {
        result = result.or_else(|_earlier| listen_on(resolved));
    }
    result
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
    let configured = config.kafka.iter().filter(|it| it.is_enabled());
    for (KafkaListener { name, .. }, listener) in configured.zip(endpoints) {
        let bound = listener.local_addr()?;
        let entry = config.advertise_kafka.iter().find(|entry| entry.name == *name);
        let advertised =
            advertised_address("kafka", entry.map(|entry| entry.address.as_str()), bound)?;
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

/// Rejects a non-loopback listener on a node that does not require authentication, unless
/// `--insecure` is set.
pub(super) fn check_exposure<'a>(
    is_unsecured: bool,
    insecure: bool,
    mut listening: impl Iterator<Item = (&'a str, SocketAddr)>,
) -> io::Result<()> {
    let exposed = |(_, address): &(&str, SocketAddr)| !address.ip().to_canonical().is_loopback();
    let Some((listener_name, address)) = listening.find(exposed).filter(|_| is_unsecured) else {
        return Ok(());
    };
    let consequence = "any client that can connect is an administrator: neither authentication nor encryption is \
                   required";
    if insecure {
        tracing::warn!(
            "{listener_name} listens on the non-loopback address {address}, where {consequence}"
        );
        return Ok(());
    }
    let message = format!(
        "{listener_name} would listen on the non-loopback address {address}, where {consequence}. Secure the \
         node with --secure (ottla security init creates the files) and without --allow-plaintext, pass --insecure \
         if the network is trusted, or listen on 127.0.0.1"
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}

/// Returns the address to advertise: the configured one, or else the bound address unless it is a
/// wildcard.
pub(super) fn advertised_address(
    listener_name: &str,
    configured: Option<&str>,
    bound: SocketAddr,
) -> io::Result<String> {
    match configured {
        Some(address) => Ok(address.to_owned()),
        None if bound.ip().is_unspecified() => {
            let message = format!(
                "{listener_name} listens on all addresses ({bound}): set advertise-{listener_name} to the address at which \
                 it can be reached"
            );
            Err(io::Error::new(io::ErrorKind::InvalidInput, message))
        }
        None => Ok(bound.to_string()),
    }
}

/// Returns the configured peer address to advertise, if any. An initial member defaults to its
/// entry in `--initial`, which is rejected as outdated if it does not match the bound address.
pub(super) fn advertised_peer(config: &Config, bound: SocketAddr) -> io::Result<Option<&str>> {
    let own_entry = config.initial.iter().find(|member| member.id == config.node_id);
    let Some(own_entry) = own_entry.filter(|_| config.advertise_peer.is_none()) else {
        return Ok(config.advertise_peer.as_deref());
    };
    let is_mismatched = match own_entry.peer.parse::<SocketAddr>() {
        Ok(configured) => {
            configured.port() != bound.port()
                || (configured.ip() != bound.ip() && !bound.ip().is_unspecified())
        }
        Err(_name) => !own_entry.peer.ends_with(&format!(":{}", bound.port())),
    };
    if is_mismatched {
        let message = format!(
            "initial lists node {} at {}, but the node listens for peers on {bound}: correct \
             that entry or peer, or set advertise-peer if both are correct",
            own_entry.id, own_entry.peer
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    Ok(Some(&own_entry.peer))
}

/// Writes the addresses file through a temporary file and a rename, so that a reader never sees a
/// partial file.
pub(super) fn write_addresses(
    path: &Path,
    node: u64,
    http: SocketAddr,
    peer: SocketAddr,
    kafka: &[SocketAddr],
) -> io::Result<()> {
    let addresses = serde_json::json!({"node": node, "http": http, "peer": peer, "kafka": kafka});
    let mut temp_path = path.as_os_str().to_owned();
    temp_path.push(".unfinished");
    std::fs::write(&temp_path, format!("{addresses}\n"))?;
    std::fs::rename(&temp_path, path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::config::InitialMember;

    fn address(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_wildcard_address_is_not_advertised() {
        let wildcard = address("0.0.0.0:80");
        let error = advertised_address("http", None, wildcard).unwrap_err().to_string();
        assert!(error.contains("advertise-http"), "{error}");
        assert_eq!(advertised_address("http", Some("h:80"), wildcard).unwrap(), "h:80");
        assert_eq!(
            advertised_address("http", None, address("127.0.0.1:80")).unwrap(),
            "127.0.0.1:80"
        );
    }

    #[test]
    fn listening_on_a_non_loopback_address_requires_an_explicit_opt_in() {
        for loopback in ["127.0.0.1:1", "127.9.8.7:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            let listening = [("http", address(loopback)), ("peer", address(loopback))];
            assert!(check_exposure(true, false, listening.into_iter()).is_ok(), "{loopback}");
        }
        for exposed in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "192.168.1.2:1", "[fe80::1]:1"] {
            let loopback = address("127.0.0.1:1");
            for listening in [
                [("http", address(exposed)), ("peer", loopback)],
                [("http", loopback), ("peer", address(exposed))],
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
        let config_with = |peer: &str| Config {
            initial: vec![InitialMember { id: 1, peer: peer.into() }],
            ..Config::default()
        };
        for (configured, bound, is_valid) in [
            ("h1:7001", "10.0.0.1:7001", true),
            ("h1:7001", "10.0.0.1:7002", false),
            ("10.0.0.1:7001", "0.0.0.0:7001", true),
            ("10.0.0.1:7001", "10.0.0.1:7001", true),
            ("10.0.0.1:7001", "10.0.0.2:7001", false),
            ("10.0.0.1:7001", "0.0.0.0:7002", false),
        ] {
            let mut config = config_with(configured);
            let advertised = advertised_peer(&config, address(bound));
            match advertised {
                Ok(advertised) => {
                    assert!(is_valid && advertised == Some(configured), "{configured} {bound}");
                }
                Err(error) => {
                    let error = error.to_string();
                    assert!(
                        !is_valid && error.contains(configured) && error.contains(bound),
                        "{error}"
                    );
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
        let http = address("127.0.0.1:1");
        let peer = address("127.0.0.1:2");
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
