//! A node's certificate, key and trusted authorities, and the TLS configuration built from them. The files are reloaded
//! when they change, for new connections.

use super::certificate::{self, Holder};
use super::folder::{
    AUTHORITY, CERTIFICATE, KEY, PUBLIC_CERTIFICATE, PUBLIC_CERTIFICATE_KEY, REVOKED,
};
use super::mapping::NameMapping;
use super::quota::{Bucket, Rate};
use super::server_certificates::{ServerCertificates, has_name, read_chain, with_key};
use super::user::UserName;
use crate::tasks::in_background;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::NodeId;
use raft::transport::{NODE_NAME, PeerTls, Secured};
use reqwest::Url;
use reqwest::redirect::Policy;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use uuid::Uuid;

/// The files of a node, in the order in which they are read.
const FILES: [&str; 6] =
    [AUTHORITY, CERTIFICATE, KEY, REVOKED, PUBLIC_CERTIFICATE, PUBLIC_CERTIFICATE_KEY];
/// The files that may be missing.
const OPTIONAL: [&str; 3] = [REVOKED, PUBLIC_CERTIFICATE, PUBLIC_CERTIFICATE_KEY];
/// Handshakes of clients that are made beside the requests, which is about 2 % of a core.
const HANDSHAKES: Rate = Rate { per_second: 50, seconds: 4 };

/// The contents of [`FILES`].
type Files = [Vec<u8>; FILES.len()];

/// The least that a connection has to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Required {
    /// Connections without TLS are taken as well, while a cluster changes over.
    Nothing,
    /// TLS; clients may show a certificate.
    Encryption,
    /// TLS, and a certificate of each client.
    Certificate,
}

/// The files of a node, and what follows from them.
#[derive(Debug)]
pub struct Tls {
    folder: PathBuf,
    node: NodeId,
    cluster: Uuid,
    required: Required,
    names: NameMapping,
    current: watch::Sender<Arc<Current>>,
    handshakes: Mutex<Bucket>,
}

/// What new connections get.
#[derive(Debug)]
struct Current {
    files: Files,
    expires: i64,
    /// Checks the certificates of clients.
    clients: Arc<dyn ClientCertVerifier>,
    http: Arc<ServerConfig>,
    kafka: Arc<ServerConfig>,
    peers: Arc<ServerConfig>,
    dialled: Arc<ClientConfig>,
}

impl Tls {
    /// Reads the folder of a node.
    pub fn load(folder: &Path, node: NodeId, required: Required) -> io::Result<Self> {
        let files = read(folder)?;
        let (cluster, current) =
            Current::of(files, node, required).map_err(|why| wrong(folder, &why))?;
        let current = watch::Sender::new(Arc::new(current));
        let (folder, names) = (folder.to_owned(), NameMapping::default());
        let handshakes = Mutex::new(Bucket::full(HANDSHAKES, Instant::now()));
        Ok(Self { folder, node, cluster, required, names, current, handshakes })
    }

    /// Has users of other authorities called by these rules.
    #[must_use]
    pub fn with_names(self, names: NameMapping) -> Self {
        Self { names, ..self }
    }

    /// The cluster that the certificate is for.
    pub fn cluster(&self) -> Uuid {
        self.cluster
    }

    /// Whether connections without TLS are taken as well.
    pub fn takes_plain(&self) -> bool {
        self.required == Required::Nothing
    }

    /// The last second in which the certificate is valid, from 1970 on.
    pub fn expires(&self) -> i64 {
        self.current().expires
    }

    /// Takes the files as they are now; whether they are others. With one that is wrong, what was there stays.
    pub fn reload(&self) -> io::Result<bool> {
        let files = read(&self.folder)?;
        if files == self.current().files {
            return Ok(false);
        }
        let loaded = Current::of(files, self.node, self.required).and_then(|(cluster, current)| {
            let is_ours = cluster == self.cluster;
            let why = || format!("the certificate is for cluster {cluster}, not {}", self.cluster);
            if is_ours { Ok(current) } else { Err(why()) }
        });
        self.current.send_replace(Arc::new(loaded.map_err(|why| wrong(&self.folder, &why))?));
        Ok(true)
    }

    /// For clients by HTTP.
    pub fn http(&self) -> TlsAcceptor {
        Arc::clone(&self.current().http).into()
    }

    /// For clients by Kafka's protocol.
    pub fn kafka(&self) -> TlsAcceptor {
        Arc::clone(&self.current().kafka).into()
    }

    /// Makes the handshake with a client. In a storm of new connections, the clients that are connected go first.
    pub async fn accept<S>(&self, acceptor: TlsAcceptor, socket: S) -> io::Result<Secured<S>>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let handshake = Box::pin(Secured::accept(acceptor, socket));
        let is_calm = self.handshakes.lock().claim(1, HANDSHAKES, Instant::now()).is_ok();
        if is_calm { handshake.await } else { in_background(handshake).await? }.map_err(explained)
    }

    /// The user whose certificate this is; nobody if it is that of a node or of another cluster. Users of other authorities
    /// are called as their certificates call them, or as the rules say.
    pub fn user_of(&self, certificate: &CertificateDer<'_>) -> Option<UserName> {
        let certified = certificate::read(certificate).ok()?;
        match certified.holder {
            Holder::User(cluster, user) if cluster == self.cluster => Some(user),
            Holder::Other(name) => {
                UserName::external(&self.names.name(&certified.subject, &name)?).ok()
            }
            Holder::User(..) | Holder::Node(..) => None,
        }
    }

    fn current(&self) -> Arc<Current> {
        Arc::clone(&self.current.borrow())
    }
}

/// Waits until the certificate of a client or a peer counts no more, and says why: it has expired, it was revoked, or its authority was
/// removed. Without a certificate it waits for ever.
pub async fn until_invalid(tls: Option<&Tls>, chain: Vec<CertificateDer<'static>>) -> String {
    let Some((tls, (own, issuers))) = tls.zip(chain.split_first()) else {
        return std::future::pending().await;
    };
    let expires = certificate::read(own).map_or(0, |own| own.expires);
    let mut current = tls.current.subscribe();
    loop {
        let (clients, now) = (Arc::clone(&current.borrow_and_update().clients), UnixTime::now());
        if let Err(error) = clients.verify_client_cert(own, issuers, now) {
            return error.to_string();
        }
        let left = u64::try_from(expires).unwrap_or(0).saturating_sub(now.as_secs());
        drop(tokio::time::timeout(Duration::from_secs(left + 1), current.changed()).await);
    }
}

impl PeerTls for Tls {
    fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.current().peers).into()
    }

    fn connector(&self) -> TlsConnector {
        Arc::clone(&self.current().dialled).into()
    }

    fn node_of(&self, certificate: &CertificateDer<'_>) -> Result<NodeId, String> {
        match certificate::read(certificate)?.holder {
            Holder::Node(cluster, node) if cluster == self.cluster => Ok(node),
            other @ (Holder::Node(..) | Holder::User(..) | Holder::Other(_)) => {
                Err(format!("the certificate of {other} is that of no node of this cluster"))
            }
        }
    }

    fn takes_plain(&self) -> bool {
        Self::takes_plain(self)
    }

    fn until_invalid(&self, chain: Vec<CertificateDer<'static>>) -> BoxFuture<'_, String> {
        Box::pin(until_invalid(Some(self), chain))
    }
}

impl Current {
    fn of(files: Files, node: NodeId, required: Required) -> Result<(Uuid, Self), String> {
        let [authority, certificate, key, revoked, public, public_key] = &files;
        let own = with_key(read_chain(CERTIFICATE, certificate)?, KEY, key, &provider())?;
        let certified = certificate::read(own.end_entity_cert().map_err(said)?)?;
        let cluster = match certified.holder {
            Holder::Node(cluster, holder) if holder == node => cluster,
            other @ (Holder::Node(..) | Holder::User(..)) => {
                return Err(format!("{CERTIFICATE} is of {other}, and this is node {node}"));
            }
            Holder::Other(_) => {
                return Err(format!(
                    "{CERTIFICATE} does not identify a node: it needs the subject alternative names \
                     URI:ottla://CLUSTER_ID/node/{node} and DNS:{NODE_NAME}. To serve clients with a \
                     certificate that lacks them, install it as {PUBLIC_CERTIFICATE} and {PUBLIC_CERTIFICATE_KEY}"
                ));
            }
        };
        // A cluster of one node works without this name.
        if !has_name(&own, NODE_NAME) {
            tracing::warn!(
                "{CERTIFICATE} lacks the subject alternative name DNS:{NODE_NAME}, so other nodes cannot connect"
            );
        }
        let (public, expires) = if public.is_empty() {
            (None, certified.expires)
        } else {
            let chain = read_chain(PUBLIC_CERTIFICATE, public)?;
            let public = with_key(chain, PUBLIC_CERTIFICATE_KEY, public_key, &provider())?;
            let expires = certificate::read(public.end_entity_cert().map_err(said)?)?.expires;
            (Some(public), expires.min(certified.expires))
        };
        let for_clients = Arc::new(ServerCertificates { node: Arc::clone(&own), public });
        let own = Arc::new(SingleCertAndKey::from(own));
        let mut roots = RootCertStore::empty();
        for root in read_chain(AUTHORITY, authority)? {
            roots.add(root).map_err(|error| format!("{AUTHORITY}: {error}"))?;
        }
        let revoked: Result<Vec<CertificateRevocationListDer<'static>>, _> =
            CertificateRevocationListDer::pem_slice_iter(revoked).collect();
        let revoked = revoked.map_err(|error| format!("{REVOKED}: {error}"))?;
        let believed = Believed { roots: Arc::new(roots), revoked };
        let (clients, peers) =
            (believed.callers(required)?, believed.callers(Required::Certificate)?);
        let of_clients = |protocols: &[&[u8]]| {
            let mut config =
                server(Arc::clone(&clients), Arc::clone(&for_clients), &[&TLS13, &TLS12])?;
            config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
            Ok::<_, String>(Arc::new(config))
        };
        let dialled = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(said)?
            .with_webpki_verifier(believed.servers()?)
            .with_client_cert_resolver(Arc::<SingleCertAndKey>::clone(&own));
        let current = Self {
            expires,
            http: of_clients(&[b"h2", b"http/1.1"])?,
            kafka: of_clients(&[])?,
            peers: Arc::new(server(peers, own, &[&TLS13])?),
            dialled: Arc::new(dialled),
            clients,
            files,
        };
        Ok((cluster, current))
    }
}

/// Whose certificates count.
struct Believed {
    roots: Arc<RootCertStore>,
    /// Lists of those that count no more.
    revoked: Vec<CertificateRevocationListDer<'static>>,
}

impl Believed {
    /// What checks the certificates of other nodes.
    fn servers(&self) -> Result<Arc<WebPkiServerVerifier>, String> {
        let roots = Arc::clone(&self.roots);
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider())
            .with_crls(self.revoked.clone())
            .allow_unknown_revocation_status()
            .only_check_end_entity_revocation();
        verifier.build().map_err(|error| error.to_string())
    }

    /// What checks the certificates of those who call.
    fn callers(&self, required: Required) -> Result<Arc<dyn ClientCertVerifier>, String> {
        let roots = Arc::clone(&self.roots);
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
            .with_crls(self.revoked.clone())
            .allow_unknown_revocation_status()
            .only_check_end_entity_revocation();
        let verifier = match required {
            Required::Nothing | Required::Encryption => verifier.allow_unauthenticated(),
            Required::Certificate => verifier,
        };
        verifier.build().map_err(|error| error.to_string())
    }
}

fn server(
    callers: Arc<dyn ClientCertVerifier>,
    certificates: Arc<impl ResolvesServerCert + 'static>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ServerConfig, String> {
    // rustls agrees on keys by P-384 whenever a client can, whatever either side prefers, and that
    // costs several times as much. Every client has P-256 (RFC 8446 §9.1), most have X25519.
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::secp384r1);
    let config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(versions)
        .map_err(said)?;
    Ok(config.with_client_cert_verifier(callers).with_cert_resolver(certificates))
}

/// The one implementation of cryptography.
#[expect(
    deprecated,
    reason = "the other one takes twice as long to build; see docs/architecture.md"
)]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    // AES-128 first, as browsers have it: it is faster, and as strong as the keys of the certificates.
    provider.cipher_suites.sort_by_key(|it| it.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    // A client sends a key share for its first group, and brokers do not take P-384.
    provider.kx_groups.sort_by_key(|group| group.name() == rustls::NamedGroup::secp384r1);
    Arc::new(provider)
}

/// Returns an HTTP client for requests to other systems. It trusts the system's root certificates and follows no redirect.
///
/// On a machine without root certificates, the client serves plain HTTP and fails every HTTPS request.
pub fn https_client(timeout: Duration) -> reqwest::Client {
    client_builder(timeout).build().unwrap_or_else(|_no_roots| client_without_roots(timeout))
}

/// Returns an HTTP client for requests to `url`, or explains why this machine cannot verify that server.
pub(crate) fn client_for(url: &str, timeout: Duration) -> Result<reqwest::Client, String> {
    match client_builder(timeout).build() {
        Ok(client) => Ok(client),
        Err(_no_roots) if Url::parse(url).is_ok_and(|url| url.scheme() == "http") => {
            Ok(client_without_roots(timeout))
        }
        Err(_no_roots) => Err("this machine has no root certificates to verify an HTTPS server; \
             install the ca-certificates package, or set SSL_CERT_FILE to a CA certificate"
            .to_owned()),
    }
}

fn client_builder(timeout: Duration) -> reqwest::ClientBuilder {
    // Another part of the program may have installed a provider, which is as good.
    drop(Arc::unwrap_or_clone(provider()).install_default());
    reqwest::Client::builder().timeout(timeout).redirect(Policy::none())
}

fn client_without_roots(timeout: Duration) -> reqwest::Client {
    let client = client_builder(timeout).tls_certs_only([]).build();
    client.expect("a client without root certificates reads no files")
}

/// Adds the remedy to a handshake error whose own text does not suggest one.
fn explained(error: io::Error) -> io::Error {
    if !error.to_string().contains("UnsupportedCertVersion") {
        return error;
    }
    let why = "the client certificate is not X.509 version 3; issue it with an extension, such as extendedKeyUsage=clientAuth";
    io::Error::new(error.kind(), why)
}

#[expect(clippy::needless_pass_by_value, reason = "it is what map_err has")]
fn said(error: rustls::Error) -> String {
    error.to_string()
}

fn read(folder: &Path) -> io::Result<Files> {
    let [authority, certificate, key, revoked, public, public_key] = FILES.map(|name| {
        let path = folder.join(name);
        match fs::read(&path) {
            Err(error) if OPTIONAL.contains(&name) && error.kind() == io::ErrorKind::NotFound => {
                Ok(Vec::new())
            }
            read => read.map_err(|error| {
                let why = format!("{}: {error}; ottla security init makes it", path.display());
                io::Error::new(io::ErrorKind::InvalidInput, why)
            }),
        }
    });
    check_private(&folder.join(KEY))?;
    check_private(&folder.join(PUBLIC_CERTIFICATE_KEY))?;
    Ok([authority?, certificate?, key?, revoked?, public?, public_key?])
}

/// Refuses a secret that others than its owner can read.
fn check_private(path: &Path) -> io::Result<()> {
    let Ok(file) = fs::metadata(path) else { return Ok(()) };
    let mode = file.permissions().mode() & 0o777;
    if mode % 0o100 == 0 {
        return Ok(());
    }
    let path = path.display();
    let why = format!("{path} can be read by others than its owner ({mode:o}): chmod 600 {path}");
    Err(io::Error::new(io::ErrorKind::InvalidInput, why))
}

fn wrong(folder: &Path, why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("{}: {why}", folder.display()))
}
