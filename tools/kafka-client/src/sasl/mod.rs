//! Authenticates a connection with `SaslHandshake` and `SaslAuthenticate` (KIP-152).
//!
//! The types that hold secrets do not implement `Debug`. The broker's error messages are not shown,
//! because a custom login module may quote the credentials in them.

pub(crate) mod oauth;
pub(crate) mod scram;

use crate::connection::{Connection, unexpected_code};
use crate::transport::Failure;
use crate::{Error, ErrorKind};
use protocol::kafka::{ErrorCode, Request, sasl_authenticate, sasl_handshake};
use std::time::Duration;
use tokio::time::Instant;

/// The only version of `SaslHandshake` that is followed by `SaslAuthenticate` instead of raw
/// tokens.
const HANDSHAKE_VERSION: i16 = 1;
/// The share of its lifetime for which a session or a token is used. The rest covers requests in
/// transit.
const LIFETIME_USED_PERCENT: u32 = 75;

/// A SASL mechanism with its credentials.
pub(crate) enum Mechanism {
    Plain(Login),
    Scram(scram::Hash, Login),
    OAuth(Box<oauth::TokenSource>),
}

#[derive(Clone)]
pub(crate) struct Login {
    pub(crate) username: String,
    pub(crate) password: String,
    /// Whether the two are the id and the HMAC of a delegation token (KIP-48).
    pub(crate) is_delegation_token: bool,
}

impl Mechanism {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Plain(_) => "PLAIN",
            Self::Scram(scram::Hash::Sha256, _) => "SCRAM-SHA-256",
            Self::Scram(scram::Hash::Sha512, _) => "SCRAM-SHA-512",
            Self::OAuth(_) => "OAUTHBEARER",
        }
    }

    /// Authenticates, and returns when to stop using the connection if its session expires
    /// (KIP-368).
    pub(crate) async fn authenticate(
        &self,
        connection: &mut Connection,
        timeout: Duration,
    ) -> Result<Option<Instant>, Failure> {
        let started = Instant::now();
        self.select(connection).await?;
        let last = match self {
            Self::Plain(Login { username, password, .. }) => {
                self.step(connection, format!("\0{username}\0{password}")).await?
            }
            Self::Scram(hash, login) => {
                let exchange = scram::Exchange::new(*hash, login.clone());
                let challenge = self.step(connection, exchange.first_message()).await?.auth_bytes;
                // Use a blocking thread, because key derivation is slow by design.
                let proof = tokio::task::spawn_blocking(move || exchange.prove(&challenge))
                    .await
                    .map_err(|error| Error::new(ErrorKind::Unavailable, error.to_string()))??;
                let last = self.step(connection, proof.message.clone()).await?;
                proof.verify_server(&last.auth_bytes)?;
                last
            }
            Self::OAuth(tokens) => {
                let result = self.present_token(connection, tokens.message(timeout).await?).await;
                if let Err(Failure::Other(Error { kind: ErrorKind::Authentication, .. })) = result {
                    tokens.forget().await;
                }
                result?
            }
        };
        let lifetime = u64::try_from(last.session_lifetime_ms).ok().filter(|millis| *millis > 0);
        Ok(lifetime.and_then(|millis| started.checked_add(usable(Duration::from_millis(millis)))))
    }

    async fn select(&self, connection: &mut Connection) -> Result<(), Failure> {
        let response = handshake(connection, self.name()).await?;
        let error = match ErrorCode(response.error_code) {
            ErrorCode::NONE => return Ok(()),
            ErrorCode::UNSUPPORTED_SASL_MECHANISM if !response.mechanisms.is_empty() => {
                let message = format!("the SASL mechanism {} is not enabled", self.name());
                Error::new(ErrorKind::Authentication, message).with_hint(format!(
                    "set sasl.mechanism to one that the listener offers: {}",
                    list(&response.mechanisms)
                ))
            }
            ErrorCode::UNSUPPORTED_SASL_MECHANISM | ErrorCode::ILLEGAL_SASL_STATE => {
                Error::config("the listener does not use SASL").with_hint(
                    "use the port of a SASL listener, or set security.protocol to PLAINTEXT or SSL",
                )
            }
            code => unexpected_code(sasl_handshake::Request::NAME, code),
        };
        Err(error.into())
    }

    async fn present_token(
        &self,
        connection: &mut Connection,
        message: String,
    ) -> Result<sasl_authenticate::Response, Failure> {
        let response = self.step(connection, message).await?;
        if response.auth_bytes.is_empty() {
            return Ok(response);
        }
        // A challenge is a rejection, which the client has to acknowledge (RFC 7628 §3.2.3).
        drop(self.step(connection, "\x01".to_owned()).await);
        Err(self.rejected().into())
    }

    async fn step(
        &self,
        connection: &mut Connection,
        message: String,
    ) -> Result<sasl_authenticate::Response, Failure> {
        let request = sasl_authenticate::Request { auth_bytes: message.into() };
        let response = connection.call(sasl_authenticate::Request::VERSIONS, &request).await?;
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response),
            ErrorCode::SASL_AUTHENTICATION_FAILED => Err(self.rejected().into()),
            code => Err(unexpected_code(sasl_authenticate::Request::NAME, code).into()),
        }
    }

    fn rejected(&self) -> Error {
        let message =
            format!("authentication failed: the broker rejected the {} credentials", self.name());
        Error::new(ErrorKind::Authentication, message).with_hint(match self {
            Self::Plain(_) => "check the user name and the password in the client properties",
            Self::Scram(..) => {
                "check the user name and the password in the client properties, and that the user \
                 has a password for this mechanism"
            }
            Self::OAuth(_) => {
                "check the scope, the extensions, and the issuer and audience that the broker \
                 expects; the broker's log has the reason"
            }
        })
    }
}

/// Lists the mechanisms of the listener, if it uses SASL. Sends no credentials, and leaves the
/// connection unusable.
pub(crate) async fn enabled_mechanisms(connection: &mut Connection) -> Option<String> {
    let response = handshake(connection, "PLAIN").await.ok()?;
    let uses_sasl = ErrorCode(response.error_code) != ErrorCode::ILLEGAL_SASL_STATE;
    (uses_sasl && !response.mechanisms.is_empty()).then(|| list(&response.mechanisms))
}

async fn handshake(
    connection: &mut Connection,
    mechanism: &str,
) -> Result<sasl_handshake::Response, Failure> {
    let request = sasl_handshake::Request { mechanism: mechanism.to_owned() };
    connection.call(HANDSHAKE_VERSION..=HANDSHAKE_VERSION, &request).await
}

fn list(mechanisms: &[String]) -> String {
    mechanisms.join(", ").escape_debug().to_string()
}

fn usable(lifetime: Duration) -> Duration {
    lifetime / 100 * LIFETIME_USED_PERCENT
}
