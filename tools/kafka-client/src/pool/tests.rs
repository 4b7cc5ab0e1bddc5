//! Tests of the pool against a scripted broker on the loopback interface.

use super::*;
use protocol::kafka::{
    ErrorCode, RequestHeader, api_versions, encode, metadata, produce, sasl_authenticate,
    sasl_handshake,
};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use std::io;
use std::sync::atomic::AtomicUsize;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

const TIMEOUT: Duration = Duration::from_mins(1);
const REQUEST_BYTES_MAX: u32 = 1 << 20;

struct Server {
    port: u16,
    accepted: Arc<AtomicUsize>,
    _task: JoinSet<()>,
}

impl Server {
    async fn start<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let accepted = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&accepted);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((socket, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::SeqCst);
                connections.spawn(serve(socket));
            }
        });
        Self { port, accepted, _task: task }
    }

    async fn broker(script: Script) -> Self {
        Self::start(move |socket| script.serve(socket)).await
    }

    async fn tls_broker(config: ServerConfig) -> Self {
        let acceptor = TlsAcceptor::from(Arc::new(config));
        Self::start(move |socket| {
            let handshake = acceptor.accept(socket);
            async { Script::default().serve(handshake.await?).await }
        })
        .await
    }

    async fn http(status: &'static str, body: &'static str) -> Self {
        Self::start(move |mut socket| async move {
            socket.read_u8().await?;
            socket.write_all(format!("HTTP/1.1 {status}\r\n\r\n{body}").as_bytes()).await?;
            socket.shutdown().await?;
            socket.read_to_end(&mut Vec::new()).await.map(drop)
        })
        .await
    }

    fn address(&self) -> String {
        format!("localhost:{}", self.port)
    }

    fn accepted(&self) -> usize {
        self.accepted.load(Ordering::SeqCst)
    }

    async fn call(&self, pool: &Pool) -> Result<metadata::Response, Error> {
        pool.call(&self.address(), 0..=12, &metadata::Request::default()).await
    }

    async fn assert_fails(&self, properties: &str, kind: ErrorKind, expected: &str) {
        let error = self.call(&pool(properties)).await.unwrap_err();
        assert!(error.kind == kind && error.message.contains(expected), "{error:?}");
        assert!(error.message.starts_with(&self.address()), "{error:?}");
        assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
    }
}

/// The behavior of a broker that has only version 0 of `ApiVersions`.
#[derive(Clone, Copy, Default)]
struct Script {
    /// The SASL message that the broker requires.
    login: Option<&'static str>,
    session_lifetime_ms: i64,
    closes_after_call: bool,
    correlation_skew: i32,
}

impl Script {
    async fn serve(mut self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        while let length @ ..=REQUEST_BYTES_MAX = stream.read_u32().await? {
            let mut request = vec![0; length.try_into().unwrap()];
            stream.read_exact(&mut request).await?;
            let (mut header, body) = RequestHeader::decode(request.into()).unwrap();
            let response = match header.key {
                api_versions::Request::KEY => encode(&offer(header.version), 0, false),
                sasl_handshake::Request::KEY => {
                    let mechanisms = vec!["OAUTHBEARER".to_owned()];
                    encode(&sasl_handshake::Response { error_code: 0, mechanisms }, 1, false)
                }
                sasl_authenticate::Request::KEY => {
                    let sent = sasl_authenticate::Request::decode(body, 2).unwrap().auth_bytes;
                    self.login.take_if(|login| sent == *login);
                    let response = sasl_authenticate::Response {
                        error_code: self
                            .login
                            .map_or(0, |_| ErrorCode::SASL_AUTHENTICATION_FAILED.0),
                        error_message: self.login.map(|_| format!("rejected {sent:?}")),
                        session_lifetime_ms: self.session_lifetime_ms,
                        ..Default::default()
                    };
                    encode(&response, 2, true)
                }
                _ if self.login.is_some() => break,
                _ => encode(&metadata::Response::default(), header.version, true),
            };
            header.correlation_id += self.correlation_skew;
            stream.write_all(&header.respond(response, 0).concat()).await?;
            stream.flush().await?;
            if self.closes_after_call && header.key == metadata::Request::KEY {
                break;
            }
        }
        Ok(())
    }
}

fn offer(version: i16) -> api_versions::Response {
    let row = |api: &ApiRow| api_versions::ApiVersion {
        api_key: api.key,
        min_version: 0,
        max_version: 11,
    };
    api_versions::Response {
        error_code: if version == 0 { 0 } else { ErrorCode::UNSUPPORTED_VERSION.0 },
        api_keys: kafka::APIS.iter().map(row).collect(),
        ..Default::default()
    }
}

fn pool(properties: &str) -> Pool {
    Pool::new(Config::parse(properties).unwrap(), TIMEOUT)
}

#[tokio::test]
async fn only_read_only_apis_are_sent_and_only_in_a_common_version() {
    let (broker, pool) = (Server::broker(Script::default()).await, pool(""));
    let address = broker.address();
    let error = pool.call(&address, 0..=12, &produce::Request::default()).await.unwrap_err();
    assert_eq!((error.kind, broker.accepted()), (ErrorKind::Unsupported, 0));
    for (versions, expected) in [(0..=12, Some(11)), (0..=9, Some(9)), (12..=13, None)] {
        assert_eq!(pool.version::<metadata::Request>(&address, versions).await.unwrap(), expected);
    }
    let error = pool.call(&address, 12..=13, &metadata::Request::default()).await.unwrap_err();
    assert!(error.kind == ErrorKind::Unsupported && error.message.contains("Metadata"));
    broker.call(&pool).await.unwrap();
    assert_eq!(broker.accepted(), 1);
}

#[tokio::test]
async fn concurrent_calls_share_a_bounded_number_of_connections() {
    let (broker, pool) = (Arc::new(Server::broker(Script::default()).await), Arc::new(pool("")));
    let mut calls = JoinSet::new();
    for _ in 0..4 * CONNECTIONS_PER_BROKER_MAX {
        let (broker, pool) = (Arc::clone(&broker), Arc::clone(&pool));
        calls.spawn(async move {
            pool.version::<metadata::Request>(&broker.address(), 0..=12).await.unwrap();
            broker.call(&pool).await.unwrap()
        });
    }
    calls.join_all().await;
    assert!(broker.accepted() <= CONNECTIONS_PER_BROKER_MAX);
}

#[tokio::test]
async fn a_closed_or_cancelled_connection_is_replaced() {
    for closes_after_call in [true, false] {
        let broker = Server::broker(Script { closes_after_call, ..Script::default() }).await;
        let pool = pool("");
        broker.call(&pool).await.unwrap();
        if !closes_after_call {
            tokio::select! {
                biased;
                _ = broker.call(&pool) => unreachable!("the broker runs on this thread"),
                () = async {} => {}
            }
        }
        broker.call(&pool).await.unwrap();
        assert_eq!(broker.accepted(), 2);
    }
}

#[tokio::test]
async fn a_listener_of_the_wrong_kind_is_named() {
    let sasl = Server::broker(Script { login: Some(""), ..Script::default() }).await;
    sasl.assert_fails("", ErrorKind::Authentication, "requires SASL").await;
    sasl.assert_fails("security.protocol=SSL", ErrorKind::Config, "does not use TLS").await;
    Server::http("400 Bad Request", "").await.assert_fails("", ErrorKind::Config, "HTTP").await;
    let confused = Server::broker(Script { correlation_skew: 1, ..Script::default() }).await;
    confused.assert_fails("", ErrorKind::Protocol, "correlation id").await;
    let stopping = Server::start(|_socket| async { Ok(()) }).await;
    stopping.assert_fails("security.protocol=SSL", ErrorKind::Unavailable, "closed").await;
}

#[tokio::test]
async fn a_silent_broker_times_out() {
    let silent =
        Server::start(
            |mut socket| async move { socket.read_to_end(&mut Vec::new()).await.map(drop) },
        );
    let pool = Pool::new(Config::default(), Duration::from_millis(50));
    assert_eq!(silent.await.call(&pool).await.unwrap_err().kind, ErrorKind::Unavailable);
}

fn oauth(endpoint: &Server) -> String {
    format!(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
         sasl.oauthbearer.token.endpoint.url=http://{}/?hunter2\n\
         sasl.jaas.config=M required clientId=a clientSecret=hunter2 extension_pool=b;",
        endpoint.address()
    )
}

#[tokio::test]
async fn sessions_and_tokens_are_renewed_when_they_expire() {
    for (body, requests) in [
        (r#"{"access_token":"t","expires_in":3600}"#, 1),
        (r#"{"access_token":"t","expires_in":"0"}"#, 3),
    ] {
        let login = Some("n,,\x01auth=Bearer t\x01pool=b\x01\x01");
        let broker =
            Server::broker(Script { login, session_lifetime_ms: 1, ..Script::default() }).await;
        let endpoint = Server::http("200 OK", body).await;
        let pool = pool(&oauth(&endpoint));
        let deadline = Instant::now() + TIMEOUT;
        while broker.accepted() < 3 {
            assert!(Instant::now() < deadline);
            broker.call(&pool).await.unwrap();
        }
        assert_eq!(endpoint.accepted(), requests);
    }
}

#[tokio::test]
async fn oauth_failures_show_no_secret() {
    let broker = Server::broker(Script { login: Some(""), ..Script::default() }).await;
    for (status, body, kind, expected) in [
        ("401 No", r#"{"error":"invalid_client"}"#, ErrorKind::Authentication, "invalid_client"),
        ("503 hunter2", r#"{"error":"hunter2"}"#, ErrorKind::Unavailable, "503"),
        ("307 Moved\r\nLocation: /hunter2", "", ErrorKind::Config, "307"),
        ("200 OK", "hunter2", ErrorKind::Protocol, "access_token"),
        ("200 OK", r#"{"access_token":"hunter2"}"#, ErrorKind::Authentication, "rejected"),
    ] {
        let endpoint = Server::http(status, body).await;
        broker.assert_fails(&oauth(&endpoint), kind, expected).await;
    }
}

fn certificate_params(common_name: &str, host: Option<&str>) -> CertificateParams {
    let mut params = CertificateParams::new(Vec::from_iter(host.map(str::to_owned))).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn server_builder() -> rustls::ConfigBuilder<ServerConfig, rustls::WantsVerifier> {
    let builder = ServerConfig::builder_with_provider(tls::provider().into());
    builder.with_safe_default_protocol_versions().unwrap()
}

fn trusting(certificate: &rcgen::Certificate) -> String {
    let folded = certificate.pem().replace('\n', " ");
    format!("security.protocol=SSL\nssl.truststore.certificates={folded}\n")
}

#[tokio::test]
async fn a_self_signed_certificate_must_be_trusted_current_and_for_the_host() {
    for (common_name, host, expiry_year, problem) in [
        ("broker", Some("localhost"), 4000, None),
        ("localhost", None, 4000, None),
        ("localhost", Some("other"), 4000, Some("host name")),
        ("other", None, 4000, Some("host name")),
        ("broker", Some("localhost"), 2000, Some("Expired")),
    ] {
        let mut params = certificate_params(common_name, host);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let trusted = trusting(&certificate);
        let builder = server_builder().with_no_client_auth();
        let config = builder.with_single_cert(vec![certificate.into()], key.into()).unwrap();
        let broker = Server::tls_broker(config).await;
        match problem {
            None => drop(broker.call(&pool(&trusted)).await.unwrap()),
            Some(problem) => {
                broker.assert_fails(&trusted, ErrorKind::Authentication, problem).await;
            }
        }
        let any_host = pool(&format!("{trusted}ssl.endpoint.identification.algorithm="));
        assert_eq!(broker.call(&any_host).await.is_err(), problem == Some("Expired"));
        let other = trusting(&params.self_signed(&KeyPair::generate().unwrap()).unwrap());
        broker.assert_fails(&other, ErrorKind::Authentication, "trusted CA").await;
        broker
            .call(&pool(&format!("{other}enable.ssl.certificate.verification=false")))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn a_client_certificate_is_found_among_the_certificates_of_its_store() {
    let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let mut ca_params = certificate_params("ca", None);
    ca_params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = ca_params.self_signed(&ca_key).unwrap();
    let issuer = Issuer::new(ca_params, ca_key);
    let leaf = certificate_params("leaf", Some("localhost")).signed_by(&key, &issuer).unwrap();
    let identity = format!(
        "ssl.keystore.certificate.chain={}\nssl.key.pem={}",
        [ca.pem(), leaf.pem()].concat().replace('\n', "\\\n"),
        key.serialize_pem().replace('\n', "\\n"),
    );
    let mut roots = RootCertStore::empty();
    roots.add(ca.der().clone()).unwrap();
    let verifier =
        WebPkiClientVerifier::builder_with_provider(roots.into(), tls::provider().into());
    let builder = server_builder().with_client_cert_verifier(verifier.build().unwrap());
    let config = builder.with_single_cert(vec![leaf.into()], key.into()).unwrap();
    let broker = Server::tls_broker(config).await;

    broker.call(&pool(&(trusting(&ca) + &identity))).await.unwrap();
    broker.assert_fails(&trusting(&ca), ErrorKind::Authentication, "client certificate").await;
    broker.assert_fails("security.protocol=SSL", ErrorKind::Authentication, "trusted CA").await;
    broker.assert_fails("", ErrorKind::Config, "requires TLS").await;
}
