//! SASL authentication. `SaslHandshake` selects the mechanism, and `SaslAuthenticate` carries its
//! messages. Until authentication completes, the only other request served is `ApiVersions`. The
//! reason for a failure is logged but not sent to the client.
//!
//! Clients treat `SASL_AUTHENTICATION_FAILED` as fatal, so only wrong credentials get it. A login
//! that is throttled, or whose identity provider is unavailable, waits; if that takes too long, the
//! connection closes and the client retries.

use crate::close_reason::CloseReason;
use crate::login::SaslStep;
use crate::state::Client;
use bytes::Bytes;
use protocol::kafka::{ErrorCode, Request, api_versions, sasl_authenticate, sasl_handshake};
use server_broker::{Credential, Identity, LoginPolicy};
use server_core::error::{Error, ErrorKind};
use server_core::security::scram::{Exchange, FirstMessage};
use server_core::security::{Mechanism, Password, UserName};
use std::future::{pending, ready};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const PLAIN: &str = "PLAIN";
const BEARER: &str = "OAUTHBEARER";
/// The delay before responding to a failed login, which slows down password guessing.
const FAILED_LOGIN_DELAY: Duration = Duration::from_millis(100);
/// The time for which a login is retried after temporary errors. Java clients allow 10 s to set up
/// a connection.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(8);
/// The maximum backoff between retries. The backoff is random, so that waiting logins do not retry
/// in lockstep.
const BACKOFF_MAX: Duration = Duration::from_millis(200);

impl Client {
    /// Rejects requests that require authentication before the client has logged in, and all
    /// requests after a failed login.
    ///
    /// A client whose session has expired may still re-authenticate: Java clients do so only when
    /// they next send (KIP-368).
    pub(crate) fn check_login(&self, api: i16) -> Result<(), CloseReason> {
        const PRE_LOGIN_APIS: [i16; 3] = [
            api_versions::Request::KEY,
            sasl_handshake::Request::KEY,
            sasl_authenticate::Request::KEY,
        ];
        let access = self.broker().access();
        access.check_caught_up().map_err(|_not_loaded| CloseReason::Starting)?;
        if self.login.has_failed() {
            return Err(CloseReason::NotLoggedIn);
        }
        let is_required = access.policy() == LoginPolicy::Required;
        let status = self.login.with_identity(|identity| {
            (identity.user.is_anonymous(), identity.is_valid(&access.table()))
        });
        match status {
            _ if PRE_LOGIN_APIS.contains(&api) => Ok(()),
            Some((_, false)) => Err(CloseReason::Revoked),
            Some((true, _)) | None if is_required => Err(CloseReason::NotLoggedIn),
            Some(_) | None => Ok(()),
        }
    }

    /// Waits until the client's user or token is deleted, or its password changes.
    pub(crate) async fn until_revoked(&self) {
        let access = self.broker().access();
        let mut table = access.table();
        while access.policy() != LoginPolicy::Open
            && let Some(updated) = access.changed(&table).await
        {
            if self.login.with_identity(|identity| identity.is_revoked(&updated)) == Some(true) {
                return;
            }
            table = updated;
        }
        pending::<()>().await;
    }

    /// Returns the time until the client's token expires, if it has one that does.
    pub(crate) fn session_remaining(&self) -> Option<Duration> {
        self.login.with_identity(|identity| identity.expires_in(&self.broker().access().table()))?
    }

    /// Returns the offered mechanisms. Those that send a password or token in plain text are
    /// offered only on a confidential connection.
    fn mechanisms(&self) -> Vec<String> {
        let plain: &[&str] = if self.is_private { &[PLAIN, BEARER] } else { &[] };
        let scram = Mechanism::ALL.map(Mechanism::name);
        plain.iter().copied().chain(scram).map(str::to_owned).collect()
    }
}

/// Handles a `SaslHandshake` request.
pub(crate) async fn handshake(
    client: &Client,
    version: i16,
    request: sasl_handshake::Request,
) -> sasl_handshake::Response {
    let mechanisms = client.mechanisms();
    let response =
        |error: ErrorCode, mechanisms| sasl_handshake::Response { error_code: error.0, mechanisms };
    if client.broker().access().policy() == LoginPolicy::Open {
        return response(ErrorCode::ILLEGAL_SASL_STATE, Vec::new());
    }
    if !mechanisms.contains(&request.mechanism) {
        return response(ErrorCode::UNSUPPORTED_SASL_MECHANISM, mechanisms);
    }
    let scram = Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == request.mechanism);
    let plain = if request.mechanism == BEARER { SaslStep::Bearer } else { SaslStep::Plain };
    client.login.replace_step(scram.map_or(plain, SaslStep::Scram));
    client.login.set_unframed(version == 0);
    response(ErrorCode::NONE, mechanisms)
}

/// Handles a `SaslAuthenticate` request.
pub(crate) async fn authenticate(
    client: &Client,
    _: i16,
    request: sasl_authenticate::Request,
) -> sasl_authenticate::Response {
    let error_response = |error: ErrorCode, message: &str| sasl_authenticate::Response {
        error_code: error.0,
        error_message: Some(message.to_owned()),
        ..Default::default()
    };
    let step = client.login.replace_step(SaslStep::Idle);
    if matches!(step, SaslStep::Idle | SaslStep::Failed | SaslStep::Postponed) {
        return error_response(ErrorCode::ILLEGAL_SASL_STATE, "SaslHandshake must come first");
    }
    let Some(auth_bytes) = exchange(client, step, &request.auth_bytes).await else {
        return error_response(ErrorCode::SASL_AUTHENTICATION_FAILED, "authentication failed");
    };
    // The client re-authenticates before the session expires (KIP-368). Zero would mean that it
    // never expires.
    let session_lifetime_ms = client
        .session_remaining()
        .map_or(0, |remaining| i64::try_from(remaining.as_millis()).unwrap_or(i64::MAX).max(1));
    sasl_authenticate::Response { auth_bytes, session_lifetime_ms, ..Default::default() }
}

/// Handles a SASL message that follows `SaslHandshake` version 0, and returns the length-prefixed
/// response.
///
/// This format has no error codes, so a failure closes the connection.
pub(crate) async fn authenticate_unframed(
    client: &Client,
    message: &[u8],
) -> Result<Vec<Bytes>, CloseReason> {
    let response = exchange(client, client.login.replace_step(SaslStep::Idle), message).await;
    if client.login.is_postponed() {
        return Err(CloseReason::LoginPostponed);
    }
    client.audit_login();
    let response = response.ok_or(CloseReason::NotLoggedIn)?;
    let length = u32::try_from(response.len()).expect("a SASL response is short");
    Ok(vec![Bytes::copy_from_slice(&length.to_be_bytes()), response])
}

/// Advances the SASL exchange by one client message. Returns the server's message, or `None` if the
/// login cannot continue.
async fn exchange(client: &Client, step: SaslStep, message: &[u8]) -> Option<Bytes> {
    let access = client.broker().access();
    let verified = match step {
        SaslStep::Idle | SaslStep::Failed | SaslStep::Postponed => {
            Err(reject_login(client, "no SASL handshake"))
        }
        SaslStep::Plain => with_retries(|| verify_plain(client, message))
            .await
            .map(|identity| (identity, String::new())),
        SaslStep::Bearer => with_retries(|| verify_bearer(client, message))
            .await
            .map(|identity| (identity, String::new())),
        SaslStep::Scram(mechanism) => match begin_scram(client, mechanism, message) {
            Some(pending) => {
                let challenge = Bytes::copy_from_slice(pending.0.challenge().as_bytes());
                client.login.replace_step(SaslStep::Challenged(Box::new(pending)));
                return Some(challenge);
            }
            None => Err(reject_login(client, "the SCRAM message is malformed")),
        },
        SaslStep::Challenged(pending) => {
            let allowed = with_retries(|| ready(access.check_throttle(client.ip))).await;
            let (exchange, password) = *pending;
            allowed.and_then(|()| finish_scram(client, &exchange, password, message))
        }
    };
    let error = match verified {
        Ok((identity, _)) if identity.is_revoked(&access.table()) => {
            reject_login(client, "the credentials were revoked during the login")
        }
        Ok((identity, final_message)) if client.login.accept_identity(&identity) => {
            client.caller.admit();
            return Some(final_message.into());
        }
        Ok(_) => reject_login(client, "re-authentication cannot change the user"),
        Err(error) => error,
    };
    if client.state.callers.should_log() {
        tracing::warn!(from = %client.ip, "a Kafka login failed: {error}");
    }
    if error.row().retriable {
        client.login.replace_step(SaslStep::Postponed);
    } else {
        client.login.replace_step(SaslStep::Failed);
        sleep(FAILED_LOGIN_DELAY).await;
    }
    None
}

/// Repeats `attempt` while it fails with a retriable error, for up to [`LOGIN_TIMEOUT`].
async fn with_retries<T, F>(attempt: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut last_error =
        Error::new(ErrorKind::NotReady, "the credentials were not checked in time");
    let attempts = async {
        loop {
            match attempt().await {
                Err(error) if error.row().retriable => last_error = error,
                result => return result,
            }
            sleep(BACKOFF_MAX.mul_f64(rand::random())).await;
        }
    };
    let result = timeout(LOGIN_TIMEOUT, attempts).await;
    result.unwrap_or(Err(last_error))
}

/// Counts a failed login against the client's address, and returns its error.
fn reject_login(client: &Client, reason: &str) -> Error {
    client.broker().access().record_failure(client.ip);
    Error::new(ErrorKind::Unauthenticated, reason)
}

async fn verify_plain(client: &Client, message: &[u8]) -> Result<Identity, Error> {
    let (name, password) = read_plain(message)
        .ok_or_else(|| reject_login(client, "the PLAIN message is malformed"))?;
    client.broker().access().log_in(name, password.to_owned(), client.ip).await
}

/// Parses `[authzid] NUL name NUL password` (RFC 4616) into name and password. Impersonation is
/// rejected.
pub(crate) fn read_plain(message: &[u8]) -> Option<(&str, &str)> {
    let mut fields = std::str::from_utf8(message).ok()?.split('\0');
    let authzid = fields.next()?;
    let name = fields.next()?;
    let password = fields.next()?;
    let is_same_user = authzid.is_empty() || authzid == name;
    (fields.next().is_none() && is_same_user).then_some((name, password))
}

async fn verify_bearer(client: &Client, message: &[u8]) -> Result<Identity, Error> {
    let (authzid, token) = read_bearer(message)
        .ok_or_else(|| reject_login(client, "the OAUTHBEARER message is malformed"))?;
    let identity = client.broker().access().authenticate_token(token, client.ip).await?;
    if authzid.is_empty() || authzid == format!("a={}", identity.user) {
        return Ok(identity);
    }
    Err(reject_login(client, "the authorization id is not the token's user"))
}

/// Parses an `OAUTHBEARER` message (RFC 7628) into authorization id and token. The format is
/// `n,[a=authzid],` followed by `key=value` fields delimited by the byte `0x01`.
pub(crate) fn read_bearer(message: &[u8]) -> Option<(&str, &str)> {
    let (gs2_header, fields) = std::str::from_utf8(message).ok()?.split_once('\u{1}')?;
    let authzid = gs2_header.strip_prefix("n,")?.strip_suffix(',')?;
    let mut fields = fields.split('\u{1}').filter_map(|field| field.split_once('='));
    let (_, value) = fields.find(|(key, _)| *key == "auth")?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| (authzid, token.trim()))
}

/// Starts a SCRAM exchange. The session is bound to the password as it is now, in case it changes
/// before the exchange ends.
fn begin_scram(
    client: &Client,
    mechanism: Mechanism,
    message: &[u8],
) -> Option<(Exchange, Password)> {
    let access = client.broker().access();
    let first = FirstMessage::read(message)?;
    let table = access.table();
    let user = UserName::new(&first.name).ok().and_then(|name| table.user(&name));
    let password = user.map_or_default(|user| user.password.clone());
    let verifier = password.verifier(mechanism).cloned();
    let verifier = verifier.unwrap_or_else(|| access.verifier(mechanism, &first.name));
    Some((Exchange::begin(mechanism, first, verifier), password))
}

fn finish_scram(
    client: &Client,
    exchange: &Exchange,
    password: Password,
    message: &[u8],
) -> Result<(Identity, String), Error> {
    let verified =
        exchange.finish(message, client.is_private).zip(UserName::new(exchange.name()).ok());
    let (final_message, user) =
        verified.ok_or_else(|| reject_login(client, "the name or the password is wrong"))?;
    Ok((Identity { user, proof: Credential::Password(password) }, final_message))
}
