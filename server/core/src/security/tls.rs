//! A node's certificate, key and trusted CAs, and the TLS configuration built from them. The files
//! are reloaded when they change, and new connections use the new configuration.

mod clients;
mod reload;
mod signature;
mod status;

pub use reload::PendingFiles;
pub use signature::{Chain, NodeSignature};
pub use status::{BrokerCertificates, TlsReport};

use super::certificate::{self, Holder};
use super::expiry::{CertificateExpiry, expiries};
use super::folder::{
    AUTHORITY, CERTIFICATE, KEY, PUBLIC_CERTIFICATE, PUBLIC_CERTIFICATE_KEY, REVOKED,
};
use super::mapping::NameMapping;
use super::pki_error::PkiError;
use super::quota::{Bucket, Rate};
use super::revocation::RevocationList;
use super::server_certificates::{ServerCertificates, has_name, read_chain, with_key};
use super::trust::TrustStore;
use super::user::UserName;
use super::x509::Certificate;
use crate::tasks::in_background;
use clients::ConnectedClients;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::NodeId;
use raft::transport::{NODE_NAME, PeerTls, Secured};
use reqwest::Url;
use reqwest::redirect::Policy;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ResolvesServerCert;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, CipherSuite, ClientConfig, ServerConfig, SupportedProtocolVersion};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use thread_safe::ThreadSafe;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use uuid::Uuid;

/// The files of a node, in the order in which they are read.
const FILES: [&str; 6] =
    [AUTHORITY, CERTIFICATE, KEY, REVOKED, PUBLIC_CERTIFICATE, PUBLIC_CERTIFICATE_KEY];
/// The files that may be missing.
const OPTIONAL: [&str; 3] = [REVOKED, PUBLIC_CERTIFICATE, PUBLIC_CERTIFICATE_KEY];
/// The rate of client handshakes that run on the request threads, about 2 % of a core. The rest run
/// in the background.
const INLINE_HANDSHAKE_RATE: Rate = Rate { per_second: 50, seconds: 4 };

/// The contents of [`FILES`].
type TlsFileContents = [Vec<u8>; FILES.len()];

/// The minimum security level of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsRequirement {
    /// Plaintext connections are also accepted, while a cluster migrates to TLS.
    Nothing,
    /// TLS is required, and client certificates are optional.
    Encryption,
    /// TLS and a client certificate are required.
    Certificate,
}

/// A node's TLS files and the configuration derived from them.
#[derive(Debug, ThreadSafe)]
pub struct Tls {
    folder: PathBuf,
    node: NodeId,
    cluster: Uuid,
    required: TlsRequirement,
    names: NameMapping,
    current: watch::Sender<Arc<CurrentTlsConfig>>,
    handshakes: Mutex<Bucket>,
    /// Why the last reload did not take the files into use.
    refusal: Mutex<Option<String>>,
    clients: ConnectedClients,
}

/// The TLS configuration for new connections.
#[derive(Debug)]
struct CurrentTlsConfig {
    files: TlsFileContents,
    /// The node's certificate and its intermediate CAs.
    chain: Vec<Certificate>,
    /// The certificate chain and the node's private key, in the form that rustls signs with.
    certified: Arc<CertifiedKey>,
    trust: TrustStore,
    /// The number of distinct entries in the revocation lists.
    revocations: usize,
    /// The issuers of the revocation lists that are in force although the file no longer has them.
    lost_lists: BTreeSet<String>,
    /// The expiries of all certificates, the earliest first.
    expiries: Vec<CertificateExpiry>,
    /// Checks the certificates of clients.
    client_verifier: Arc<dyn ClientCertVerifier>,
    http: Arc<ServerConfig>,
    kafka: Arc<ServerConfig>,
    peers: Arc<ServerConfig>,
    outbound: Arc<ClientConfig>,
}

/// The reason why files or a peer's certificate do not identify the expected node.
#[derive(Debug, thiserror::Error)]
enum IdentityError {
    #[error(transparent)]
    Unusable(#[from] PkiError),
    #[error("{CERTIFICATE} belongs to {holder}, but this is node {node}")]
    OtherHolder { holder: Holder, node: NodeId },
    #[error(
        "{CERTIFICATE} does not identify a node: it needs the subject alternative names \
         URI:ottla://CLUSTER_ID/node/{node} and DNS:{NODE_NAME}. To serve clients with a \
         certificate that lacks them, install it as {PUBLIC_CERTIFICATE} and \
         {PUBLIC_CERTIFICATE_KEY}"
    )]
    NoNodeName { node: NodeId },
    #[error("the certificate is for cluster {found}, not {expected}")]
    OtherCluster { found: Uuid, expected: Uuid },
    #[error("the certificate of {0} does not identify a node of this cluster")]
    NotPeer(Holder),
}

/// This machine cannot verify any HTTPS server.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "this machine has no root certificates to verify an HTTPS server; install the \
     ca-certificates package, or set SSL_CERT_FILE to a CA certificate"
)]
pub struct NoRootCertificates;

impl Tls {
    /// Loads the TLS files from a node's directory.
    pub fn load(folder: &Path, node: NodeId, required: TlsRequirement) -> io::Result<Self> {
        let files = read_files(folder)?;
        let (cluster, current) = CurrentTlsConfig::of(files, node, required, &[])
            .map_err(|reason| invalid_files(folder, &reason))?;
        let current = watch::Sender::new(Arc::new(current));
        let folder = folder.to_owned();
        let names = NameMapping::default();
        let handshakes = Mutex::new(Bucket::full(INLINE_HANDSHAKE_RATE, Instant::now()));
        Ok(Self {
            folder,
            node,
            cluster,
            required,
            names,
            current,
            handshakes,
            refusal: Mutex::default(),
            clients: ConnectedClients::default(),
        })
    }

    /// Sets the rules that map certificates from external CAs to user names.
    #[must_use]
    pub fn with_names(self, names: NameMapping) -> Self {
        Self { names, ..self }
    }

    /// Returns the id of the cluster that the node's certificate was issued for.
    pub fn cluster(&self) -> Uuid {
        self.cluster
    }

    /// Returns whether plaintext connections are also accepted.
    pub fn allows_plaintext(&self) -> bool {
        self.required == TlsRequirement::Nothing
    }

    /// Returns the earliest expiry of the node's certificates, their intermediate CAs and the
    /// trusted CAs, in seconds since the Unix epoch.
    pub fn expires(&self) -> i64 {
        self.current().expiries.first().map_or(0, |expiry| expiry.expires)
    }

    /// Returns the TLS acceptor for HTTP clients.
    pub fn http(&self) -> TlsAcceptor {
        Arc::clone(&self.current().http).into()
    }

    /// Returns the TLS acceptor for Kafka clients.
    pub fn kafka(&self) -> TlsAcceptor {
        Arc::clone(&self.current().kafka).into()
    }

    /// Performs the handshake with a client. During a connection storm, handshakes run at a lower
    /// priority than the requests of connected clients.
    pub async fn accept<S>(&self, acceptor: TlsAcceptor, socket: S) -> io::Result<Secured<S>>
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let handshake = Box::pin(Secured::accept(acceptor, socket));
        let is_within_rate =
            self.handshakes.lock().claim(1, INLINE_HANDSHAKE_RATE, Instant::now()).is_ok();
        if is_within_rate { handshake.await } else { in_background(handshake).await? }
            .map_err(with_remedy)
    }

    /// Returns the user that a certificate identifies, or `None` for a certificate of a node or of
    /// another cluster. Certificates from external CAs are named by the mapping rules, which
    /// default to the common name.
    pub fn user_of(&self, certificate: &CertificateDer<'_>) -> Option<UserName> {
        let info = certificate::read(certificate).ok()?;
        match info.holder {
            Holder::User(cluster, user) if cluster == self.cluster => Some(user),
            Holder::Other(name) => UserName::external(&self.names.name(&info.subject, &name)?).ok(),
            Holder::User(..) | Holder::Node(..) => None,
        }
    }

    fn current(&self) -> Arc<CurrentTlsConfig> {
        Arc::clone(&self.current.borrow())
    }
}

/// Waits until the certificate of a client or peer becomes invalid, and returns the reason: it
/// expired, it was revoked, or its CA is no longer trusted. Never completes if there is no
/// certificate.
pub async fn until_invalid(tls: Option<&Tls>, chain: Vec<CertificateDer<'static>>) -> String {
    let Some((tls, (leaf, issuers))) = tls.zip(chain.split_first()) else {
        return std::future::pending().await;
    };
    let _counted = tls.clients.count(leaf);
    let expiries: Vec<u64> = chain
        .iter()
        .filter_map(|der| certificate::read(der).ok()?.expires.try_into().ok())
        .collect();
    let mut current = tls.current.subscribe();
    loop {
        let verifier = Arc::clone(&current.borrow_and_update().client_verifier);
        let now = UnixTime::now();
        if let Err(error) = verifier.verify_client_cert(leaf, issuers, now) {
            return error.to_string();
        }
        // The chain is valid, so it does not depend on any certificate that has already expired.
        let remaining =
            expiries.iter().filter_map(|it| it.checked_sub(now.as_secs())).min().unwrap_or(0);
        drop(tokio::time::timeout(Duration::from_secs(remaining + 1), current.changed()).await);
    }
}

impl PeerTls for Tls {
    fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.current().peers).into()
    }

    fn connector(&self) -> TlsConnector {
        Arc::clone(&self.current().outbound).into()
    }

    fn node_of(&self, certificate: &CertificateDer<'_>) -> io::Result<NodeId> {
        match certificate::read(certificate).map_err(io::Error::other)?.holder {
            Holder::Node(cluster, node) if cluster == self.cluster => Ok(node),
            other @ (Holder::Node(..) | Holder::User(..) | Holder::Other(_)) => {
                Err(io::Error::other(IdentityError::NotPeer(other)))
            }
        }
    }

    fn takes_plain(&self) -> bool {
        Self::allows_plaintext(self)
    }

    fn until_invalid(&self, chain: Vec<CertificateDer<'static>>) -> BoxFuture<'_, String> {
        Box::pin(until_invalid(Some(self), chain))
    }
}

impl CurrentTlsConfig {
    /// Builds the configuration. `previous_lists` are the revocation lists in force until now.
    fn of(
        files: TlsFileContents,
        node: NodeId,
        required: TlsRequirement,
        previous_lists: &[RevocationList],
    ) -> Result<(Uuid, Self), IdentityError> {
        let [ca, certificate, key, revoked, public, public_key] = &files;
        let node_key = with_key(read_chain(CERTIFICATE, certificate)?, KEY, key, &provider())?;
        let info = certificate::read(node_key.end_entity_cert().map_err(PkiError::Tls)?)?;
        let cluster = match info.holder {
            Holder::Node(cluster, holder) if holder == node => cluster,
            other @ (Holder::Node(..) | Holder::User(..)) => {
                return Err(IdentityError::OtherHolder { holder: other, node });
            }
            Holder::Other(_) => return Err(IdentityError::NoNodeName { node }),
        };
        // Only warn, because a cluster of one node works without this name.
        if !has_name(&node_key, NODE_NAME) {
            tracing::warn!(
                "{CERTIFICATE} lacks the subject alternative name DNS:{NODE_NAME}, so other nodes cannot connect"
            );
        }
        let (public, public_chain) = if public.is_empty() {
            (None, Vec::new())
        } else {
            let chain = read_chain(PUBLIC_CERTIFICATE, public)?;
            let key = with_key(chain, PUBLIC_CERTIFICATE_KEY, public_key, &provider())?;
            (Some(key), Certificate::all_in(PUBLIC_CERTIFICATE, public)?)
        };
        let for_clients = Arc::new(ServerCertificates { node: Arc::clone(&node_key), public });
        let certified = Arc::clone(&node_key);
        let node_key = Arc::new(SingleCertAndKey::from(node_key));
        let chain = Certificate::all_in(CERTIFICATE, certificate)?;
        let (trust, lost_lists) = read_trust(ca, revoked, previous_lists)?;
        let entries: BTreeSet<_> = trust.lists.iter().flat_map(|it| it.entries.keys()).collect();
        let revocations = entries.len();
        let client_verifier = trust.client_verifier(required == TlsRequirement::Certificate);
        let peers = trust.client_verifier(true);
        let client_facing = |protocols: &[&[u8]]| {
            let mut config = server_config(
                Arc::clone(&client_verifier),
                Arc::clone(&for_clients),
                &[&TLS13, &TLS12],
            )?;
            config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
            Ok::<_, PkiError>(Arc::new(config))
        };
        let outbound = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(PkiError::Tls)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust.clone()))
            .with_client_cert_resolver(Arc::<SingleCertAndKey>::clone(&node_key));
        let current = Self {
            expiries: expiries(&chain, &public_chain, &trust.authorities),
            chain,
            certified,
            trust,
            revocations,
            lost_lists,
            http: client_facing(&[b"h2", b"http/1.1"])?,
            kafka: client_facing(&[])?,
            peers: Arc::new(server_config(peers, node_key, &[&TLS13])?),
            outbound: Arc::new(outbound),
            client_verifier,
            files,
        };
        Ok((cluster, current))
    }
}

/// Parses the trusted CAs and the revocation lists. A missing or outdated file must not readmit
/// anyone, so the previous lists of trusted CAs stay until they are superseded. Also returns the
/// issuers of the lists that stay for this reason.
fn read_trust(
    ca: &[u8],
    revoked: &[u8],
    previous_lists: &[RevocationList],
) -> Result<(TrustStore, BTreeSet<String>), PkiError> {
    let authorities = Certificate::all_in(AUTHORITY, ca)?;
    let mut lists =
        RevocationList::all_in(revoked, &authorities).map_err(|error| error.in_file(REVOKED))?;
    let mut lost = BTreeSet::new();
    for previous in previous_lists.iter().filter(|list| !list.entries.is_empty()) {
        if authorities.iter().any(|ca| previous.is_signed_by(ca))
            && !lists.iter().any(|list| list.supersedes(previous))
        {
            lost.insert(previous.issuer.clone());
            lists.push(previous.clone());
        }
    }
    let trust = TrustStore::new(authorities, lists, provider());
    Ok((trust.map_err(|error| error.in_file(AUTHORITY))?, lost))
}

fn server_config(
    verifier: Arc<dyn ClientCertVerifier>,
    certificates: Arc<impl ResolvesServerCert + 'static>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<ServerConfig, PkiError> {
    // rustls uses P-384 for key exchange whenever the client supports it, regardless of
    // preferences, and P-384 is several times as expensive. Every client supports P-256 (RFC 8446
    // §9.1), and most support X25519.
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::secp384r1);
    let config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(versions)
        .map_err(PkiError::Tls)?;
    Ok(config.with_client_cert_verifier(verifier).with_cert_resolver(certificates))
}

/// Returns the cryptography provider used for all TLS connections.
#[expect(
    deprecated,
    reason = "the alternative provider takes twice as long to build; see docs/internals/decisions.md"
)]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    // Prefer AES-128, as browsers do. It is faster, and as strong as the certificate keys.
    provider.cipher_suites.sort_by_key(|it| it.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    // A client sends a key share for its first group, and brokers do not accept P-384.
    provider.kx_groups.sort_by_key(|group| group.name() == rustls::NamedGroup::secp384r1);
    Arc::new(provider)
}

/// Returns an HTTP client for requests to `url`, or explains why this machine cannot verify that
/// server. The client trusts the system's root certificates and follows no redirect.
pub fn client_for(url: &str, timeout: Duration) -> Result<reqwest::Client, NoRootCertificates> {
    match client_builder(timeout).build() {
        Ok(client) => Ok(client),
        Err(_no_roots) if Url::parse(url).is_ok_and(|url| url.scheme() == "http") => {
            Ok(client_without_roots(timeout))
        }
        Err(_no_roots) => Err(NoRootCertificates),
    }
}

fn client_builder(timeout: Duration) -> reqwest::ClientBuilder {
    // Another part of the program may have installed a provider already, which works equally well.
    drop(Arc::unwrap_or_clone(provider()).install_default());
    // Set a connect timeout, because it is divided among the addresses of a name, so that an
    // unresponsive address leaves time for the others.
    reqwest::Client::builder().timeout(timeout).connect_timeout(timeout).redirect(Policy::none())
}

fn client_without_roots(timeout: Duration) -> reqwest::Client {
    let client = client_builder(timeout).tls_certs_only([]).build();
    client.expect("a client without root certificates reads no files")
}

/// A rejected client certificate, for which rustls suggests no remedy.
#[derive(Debug, thiserror::Error)]
#[error(
    "the client certificate is not X.509 version 3; issue it with an extension, such as \
     extendedKeyUsage=clientAuth"
)]
struct OldCertificate;

fn with_remedy(error: io::Error) -> io::Error {
    if let Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) =
        error.get_ref().and_then(|inner| inner.downcast_ref())
        && matches!(other.0.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion))
    {
        return io::Error::new(error.kind(), OldCertificate);
    }
    error
}

/// Returns whether [`Tls::accept`] has failed because the client's certificate is missing or bad.
pub fn is_about_certificate(error: &io::Error) -> bool {
    use rustls::Error::{InvalidCertificate, NoCertificatesPresented};
    error.get_ref().is_some_and(|inner| {
        inner.is::<OldCertificate>()
            || matches!(inner.downcast_ref(), Some(InvalidCertificate(_) | NoCertificatesPresented))
    })
}

fn read_files(folder: &Path) -> io::Result<TlsFileContents> {
    let [authority, certificate, key, revoked, public, public_key] =
        FILES.map(|name| read_file(folder, name));
    check_private(&folder.join(KEY))?;
    check_private(&folder.join(PUBLIC_CERTIFICATE_KEY))?;
    Ok([authority?, certificate?, key?, revoked?, public?, public_key?])
}

fn read_file(folder: &Path, name: &str) -> io::Result<Vec<u8>> {
    let path = folder.join(name);
    match protocol::text::read_pem(&path).map(String::into_bytes) {
        Err(error) if OPTIONAL.contains(&name) && error.kind() == io::ErrorKind::NotFound => {
            Ok(Vec::new())
        }
        read => read.map_err(|error| {
            let is_malformed = error.kind() == io::ErrorKind::InvalidData;
            let remedy = if is_malformed { "" } else { "; create it with ottla security init" };
            let message = format!("{}: {error}{remedy}", path.display());
            io::Error::new(io::ErrorKind::InvalidInput, message)
        }),
    }
}

/// Rejects a secret file that is accessible to users other than its owner. A file that root owns
/// may also be readable by its group, which is how Kubernetes gives a mounted Secret to an
/// unprivileged process.
fn check_private(path: &Path) -> io::Result<()> {
    let Ok(file) = fs::metadata(path) else { return Ok(()) };
    let mode = file.permissions().mode() & 0o777;
    let forbidden = if file.uid() == 0 { 0o037 } else { 0o077 };
    if mode & forbidden == 0 {
        return Ok(());
    }
    let path = path.display();
    let message = format!(
        "{path} is accessible to other users (mode {mode:o}): run chmod 600 {path}, or for a Kubernetes Secret, set \
         defaultMode: 0440 and an fsGroup"
    );
    Err(io::Error::new(io::ErrorKind::InvalidInput, message))
}

fn invalid_files(folder: &Path, reason: &IdentityError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("{}: {reason}", folder.display()))
}
