//! Clients that authenticate on the Kafka port with SASL and the administrator's password, instead
//! of a certificate.

use crate::member::KAFKA_PORT;
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::BoxFuture;
use kafka_client::frame::{decode_response, encode_request};
use parking_lot::Mutex;
use protocol::kafka::{Request, sasl_authenticate, sasl_handshake};
use raft::transport::{Network, Stream};
use ring::{digest, hmac, pbkdf2};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use uuid::Uuid;

/// The API version of both SASL requests, which has no tagged fields.
const VERSION: i16 = 1;

/// A network that authenticates each connection to the Kafka port with a random SASL mechanism.
#[derive(Debug)]
pub struct SaslNetwork {
    /// The network for connections to all other ports.
    as_admin: Arc<dyn Network>,
    anonymous: Arc<dyn Network>,
    name: String,
    password: String,
    /// A cache of salted passwords by salt, as real clients keep one.
    salted: Mutex<BTreeMap<String, Vec<u8>>>,
}

/// A SCRAM mechanism: its name and its hash algorithms.
struct Scram(&'static str, hmac::Algorithm, pbkdf2::Algorithm);

impl SaslNetwork {
    /// Creates the network. `login` has the form `name:password`.
    pub fn new(as_admin: Arc<dyn Network>, anonymous: Arc<dyn Network>, login: &str) -> Self {
        let (name, password) = login.split_once(':').unwrap();
        let name = name.to_owned();
        let password = password.to_owned();
        Self { as_admin, anonymous, name, password, salted: Mutex::default() }
    }

    /// Authenticates with `PLAIN` (RFC 4616).
    async fn plain(&self, stream: &mut dyn Stream) -> io::Result<()> {
        sasl_start(stream, "PLAIN").await?;
        authenticate(stream, format!("\0{}\0{}", self.name, self.password)).await.map(drop)
    }

    /// Authenticates with SCRAM (RFC 5802, section 3).
    async fn scram(&self, stream: &mut dyn Stream, scram: Scram) -> io::Result<()> {
        let Scram(mechanism, hash, derivation) = scram;
        sasl_start(stream, mechanism).await?;
        let first = format!("n={},r={}", self.name, Uuid::new_v4());
        let challenge = authenticate(stream, format!("n,,{first}")).await?;
        let field =
            |name| challenge.split(',').find_map(|attribute| attribute.strip_prefix(name)).unwrap();
        let salt_password = || {
            let mut salted = vec![0; hash.digest_algorithm().output_len()];
            let salt = BASE64_STANDARD.decode(field("s=")).unwrap();
            let rounds = field("i=");
            let password = self.password.as_bytes();
            pbkdf2::derive(derivation, rounds.parse().unwrap(), &salt, password, &mut salted);
            salted
        };
        let salted =
            self.salted.lock().entry(field("s=").into()).or_insert_with(salt_password).clone();

        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hash, key), text.as_bytes());
        let last = format!("c=biws,r={}", field("r="));
        let auth_message = format!("{first},{challenge},{last}");
        let client_key = sign(&salted, "Client Key");
        let signature = sign(
            digest::digest(hash.digest_algorithm(), client_key.as_ref()).as_ref(),
            &auth_message,
        );
        let proof: Vec<u8> =
            client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        let response =
            authenticate(stream, format!("{last},p={}", BASE64_STANDARD.encode(proof))).await?;
        let expected =
            BASE64_STANDARD.encode(sign(sign(&salted, "Server Key").as_ref(), &auth_message));
        assert_eq!(response, format!("v={expected}"), "the server signature is wrong");
        Ok(())
    }
}

impl Network for SaslNetwork {
    fn local_addr(&self) -> SocketAddr {
        self.as_admin.local_addr()
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        if address.parse::<SocketAddr>().unwrap().port() != KAFKA_PORT {
            return self.as_admin.dial(address);
        }
        Box::pin(async move {
            let mut stream = self.anonymous.dial(address).await?;
            let scram = match rand::random_range(0..3) {
                0 => Some(Scram("SCRAM-SHA-256", hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256)),
                1 => Some(Scram("SCRAM-SHA-512", hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512)),
                _ => None,
            };
            match scram {
                Some(scram) => self.scram(&mut *stream, scram).await?,
                None => self.plain(&mut *stream).await?,
            }
            Ok(stream)
        })
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        self.as_admin.accept()
    }
}

async fn sasl_start(stream: &mut dyn Stream, mechanism: &str) -> io::Result<()> {
    let response =
        call(stream, &sasl_handshake::Request { mechanism: mechanism.to_owned() }).await?;
    assert_eq!(response.error_code, 0, "{mechanism} is not among {:?}", response.mechanisms);
    Ok(())
}

/// Sends one SASL message and returns the response. A node may close the connection, but must never
/// reject a correct password, because Kafka clients treat that error as fatal.
async fn authenticate(stream: &mut dyn Stream, message: String) -> io::Result<String> {
    let response = call(stream, &sasl_authenticate::Request { auth_bytes: message.into() }).await?;
    assert_eq!(
        response.error_code, 0,
        "a correct password was rejected: {:?}",
        response.error_message
    );
    Ok(String::from_utf8(response.auth_bytes.into()).unwrap())
}

async fn call<R: Request>(stream: &mut dyn Stream, request: &R) -> io::Result<R::Response> {
    stream.write_all(&encode_request(VERSION, 0, "", request)).await?;
    stream.flush().await?;
    let mut response = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut response).await?;
    let (_, response) = decode_response::<R>(VERSION, response.into()).unwrap();
    Ok(response)
}
