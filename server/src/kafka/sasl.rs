//! Logins: `SaslHandshake` names the mechanism, `SaslAuthenticate` carries its messages. Until they are over nothing else is
//! served but the question for versions. Why a login failed stays in the node's log.

use super::closed::Closed;
use super::login::Step;
use super::state::Client;
use crate::broker::{Identity, LoginPolicy, Proof};
use crate::security::scram::{Exchange, FirstMessage};
use crate::security::{Mechanism, UserName};
use bytes::Bytes;
use protocol::kafka::{ErrorCode, Request, api_versions, sasl_authenticate, sasl_handshake};
use std::time::Duration;
use tokio::time::sleep;

const PLAIN: &str = "PLAIN";
const BEARER: &str = "OAUTHBEARER";
/// How long the answer to a failed login takes: who guesses gets it no sooner.
const FAILED_AFTER: Duration = Duration::from_millis(100);

impl Client {
    /// Refuses a request before the login, and everything after one that failed.
    pub(super) fn check_login(&self, api: i16) -> Result<(), Closed> {
        const BEFORE: [i16; 3] = [
            api_versions::Request::KEY,
            sasl_handshake::Request::KEY,
            sasl_authenticate::Request::KEY,
        ];
        self.broker().access().check_current().map_err(|_not_yet| Closed::Starting)?;
        let has_to = self.broker().access().policy() == LoginPolicy::Required;
        if self.login.has_failed()
            || self.login.is_over(&self.broker().access().table())
            || (has_to && self.login.user().is_anonymous() && !BEFORE.contains(&api))
        {
            return Err(Closed::NotLoggedIn);
        }
        Ok(())
    }

    /// A password or a token is sent as it is only where nobody else can read it.
    fn mechanisms(&self) -> Vec<String> {
        let plain: &[&str] = if self.is_private { &[PLAIN, BEARER] } else { &[] };
        let scram = Mechanism::ALL.map(Mechanism::name);
        plain.iter().copied().chain(scram).map(str::to_owned).collect()
    }
}

/// Answers `SaslHandshake`.
pub(super) async fn handshake(
    client: &Client,
    version: i16,
    request: sasl_handshake::Request,
) -> sasl_handshake::Response {
    let mechanisms = client.mechanisms();
    let answer =
        |error: ErrorCode, mechanisms| sasl_handshake::Response { error_code: error.0, mechanisms };
    if client.broker().access().policy() == LoginPolicy::Open {
        return answer(ErrorCode::ILLEGAL_SASL_STATE, Vec::new());
    }
    // After version 0 messages would come without a frame.
    if version == 0 || !mechanisms.contains(&request.mechanism) {
        return answer(ErrorCode::UNSUPPORTED_SASL_MECHANISM, mechanisms);
    }
    let scram = Mechanism::ALL.into_iter().find(|it| it.name() == request.mechanism);
    let plain = if request.mechanism == BEARER { Step::Bearer } else { Step::Plain };
    client.login.turn(scram.map_or(plain, Step::Scram));
    answer(ErrorCode::NONE, mechanisms)
}

/// Answers `SaslAuthenticate`.
pub(super) async fn authenticate(
    client: &Client,
    _: i16,
    request: sasl_authenticate::Request,
) -> sasl_authenticate::Response {
    let answer = |bytes: &str| sasl_authenticate::Response {
        auth_bytes: Bytes::copy_from_slice(bytes.as_bytes()),
        ..Default::default()
    };
    let message = &request.auth_bytes;
    let table = client.broker().access().table();
    let identity = match client.login.turn(Step::Idle) {
        Step::Idle | Step::Failed => {
            let error_code = ErrorCode::ILLEGAL_SASL_STATE.0;
            return sasl_authenticate::Response { error_code, ..Default::default() };
        }
        Step::Plain => plain(client, message).await.map(|identity| (identity, String::new())),
        Step::Bearer => bearer(client, message).await.map(|identity| (identity, String::new())),
        Step::Scram(mechanism) => match begin(client, mechanism, message) {
            Some(exchange) => {
                let response = answer(exchange.challenge());
                client.login.turn(Step::Challenged(Box::new(exchange)));
                return response;
            }
            None => None,
        },
        Step::Challenged(exchange) => {
            let answer = exchange.finish(message, client.is_private);
            answer.and_then(|answer| {
                let user = UserName::new(exchange.name()).ok()?;
                let proof = Proof::Password(table.user(&user)?.password.clone());
                Some((Identity { user, proof }, answer))
            })
        }
    };
    if let Some((identity, last)) = identity.filter(|(it, _)| client.login.take(it)) {
        client.caller.admit();
        // A client logs in again before that (KIP-368).
        let session_lifetime_ms = identity
            .ends_in(&table)
            .map_or(0, |left| i64::try_from(left.as_millis()).unwrap_or(i64::MAX));
        return sasl_authenticate::Response { session_lifetime_ms, ..answer(&last) };
    }
    client.broker().access().note_failure(client.ip);
    if client.state.callers.may_tell() {
        tracing::warn!(from = %client.ip, "a login by Kafka's protocol failed");
    }
    client.login.turn(Step::Failed);
    sleep(FAILED_AFTER).await;
    sasl_authenticate::Response {
        error_code: ErrorCode::SASL_AUTHENTICATION_FAILED.0,
        error_message: Some("authentication failed".to_owned()),
        ..Default::default()
    }
}

async fn plain(client: &Client, message: &[u8]) -> Option<Identity> {
    let (name, password) = read_plain(message)?;
    client.broker().access().log_in(name, password.to_owned(), client.ip).await.ok()
}

/// Name and password of `[whom to act as] NUL name NUL password` (RFC 4616). Nobody acts as somebody else.
pub(super) fn read_plain(message: &[u8]) -> Option<(&str, &str)> {
    let mut fields = std::str::from_utf8(message).ok()?.split('\0');
    let (acts_as, name, password) = (fields.next()?, fields.next()?, fields.next()?);
    let is_himself = acts_as.is_empty() || acts_as == name;
    (fields.next().is_none() && is_himself).then_some((name, password))
}

async fn bearer(client: &Client, message: &[u8]) -> Option<Identity> {
    let (acts_as, token) = read_bearer(message)?;
    let identity = client.broker().access().bearer(token, client.ip).await.ok()?;
    let is_himself = acts_as.is_empty() || acts_as == format!("a={}", identity.user);
    is_himself.then_some(identity)
}

/// The token, and whom to act as, of `n,[a=whom to act as],` and then `key=value` fields, each before the byte 1 (RFC 7628).
pub(super) fn read_bearer(message: &[u8]) -> Option<(&str, &str)> {
    let (begin, fields) = std::str::from_utf8(message).ok()?.split_once('\u{1}')?;
    let acts_as = begin.strip_prefix("n,")?.strip_suffix(',')?;
    let mut fields = fields.split('\u{1}').filter_map(|field| field.split_once('='));
    let (_, value) = fields.find(|(key, _)| *key == "auth")?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| (acts_as, token.trim()))
}

fn begin(client: &Client, mechanism: Mechanism, message: &[u8]) -> Option<Exchange> {
    let access = client.broker().access();
    access.check_patience(client.ip).ok()?;
    let first = FirstMessage::read(message)?;
    let verifier = access.verifier(mechanism, &first.name);
    Some(Exchange::begin(mechanism, first, verifier))
}
