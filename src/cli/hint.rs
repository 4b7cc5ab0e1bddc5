//! The next step to suggest for each error of the client.

use client::{ConnectError, Error, ErrorBody, NoResponse, NoResponseCause};
use protocol::ErrorKind;

/// The hint for a connection that was refused, usually because no broker is running.
pub(crate) const NO_BROKER: &str =
    "start a cluster with `ottla demo`, or specify a broker with --server";
/// The hint for a connection that was closed without a response.
pub(crate) const WRONG_PORT: &str = "check that the broker is running and that this is the broker's HTTP port (8080 by \
                                     default); 9092 is for Kafka clients, and 7001 for peers";
/// The hint for a request that timed out.
const TIMEOUT: &str = "run `ottla cluster health` to diagnose the cluster, or increase --timeout";
/// The text with which a broker that uses TLS rejects a plaintext request.
const REQUIRES_TLS: &str = "this port requires HTTPS";

/// The hints for the errors of a broker whose message has none.
const BY_KIND: &[(&[ErrorKind], &str)] = &[
    (
        &[ErrorKind::BrokerUnavailable],
        "start the missing broker or add another; `ottla broker list` shows which brokers are available",
    ),
    (
        &[ErrorKind::NoLeader, ErrorKind::NotEnoughReplicas, ErrorKind::ReadTimedOut],
        "start the brokers that `ottla cluster health` lists as down",
    ),
    (
        &[ErrorKind::NotReady],
        "start the brokers that `ottla cluster health` lists as down; if most brokers are permanently lost, see `ottla \
         recover --help`",
    ),
    (
        &[ErrorKind::OutcomeUnknown],
        "the request may have taken effect: run `ottla cluster health`, and check before you repeat it",
    ),
    (
        &[ErrorKind::DiskFull],
        "`ottla cluster health` names the topics that fill the disk; free space with `ottla topic \
         alter` or `ottla topic trim`",
    ),
    (
        &[ErrorKind::Unauthenticated],
        "pass valid credentials with --credentials: a file with NAME:PASSWORD, or a client certificate",
    ),
    (
        &[ErrorKind::NotAllowed],
        "pass another user's --credentials, or ask an administrator to grant this with `ottla acl allow`",
    ),
];

/// Returns what to try after `error`, if there is a useful suggestion.
pub(super) fn for_error(error: &Error) -> Option<&'static str> {
    match error {
        Error::Unreachable { why, .. } => Some(for_no_response(why).unwrap_or(NO_BROKER)),
        Error::NotSent(why) | Error::Lost(why) => for_no_response(why),
        Error::Refused { error, .. } => for_rejection(error),
        Error::Unreadable(_) => {
            Some("check that this address is the HTTP port of a broker of the same version")
        }
        Error::Invalid(_) | Error::Closed => None,
    }
}

/// Returns whether a broker rejected the request because it was not encrypted.
pub(super) fn requires_tls(error: &ErrorBody) -> bool {
    error.error_code == 400 && error.message.ends_with(REQUIRES_TLS)
}

fn for_rejection(error: &ErrorBody) -> Option<&'static str> {
    if requires_tls(error) {
        return Some(
            "this broker uses TLS: pass the cluster's CA certificate with --ca, or prefix the address with https://",
        );
    }
    if error.message.contains(server_core::tier::MESSAGE_PREFIX) {
        return Some(
            "`ottla cluster health` shows which nodes cannot use their --tier-location, and which offsets are unreadable",
        );
    }
    // The client describes a response in this way if its body is not the error of a broker.
    if error.message.contains(" responded with ") {
        return match error.error_code {
            400 | 404 | 405 => Some(
                "if this address belongs to another web server, specify a broker with --server",
            ),
            502..=504 => Some(TIMEOUT),
            _ => None,
        };
    }
    let has_code = |kinds: &[ErrorKind]| kinds.iter().any(|it| it.row().code == error.error_code);
    BY_KIND.iter().find(|(kinds, _)| has_code(kinds)).map(|(_, hint)| *hint)
}

fn for_no_response(reason: &NoResponse) -> Option<&'static str> {
    if let Some(hint) = reason.connect_error().and_then(for_connect_error) {
        return Some(hint);
    }
    Some(match reason.obstacle? {
        NoResponseCause::Certificate => {
            "pass the cluster's CA certificate with --ca (`ottla security init` writes it to ca.crt), and \
             address the broker by a name that its certificate lists"
        }
        NoResponseCause::NotEncrypted => {
            "this broker does not use TLS: use http:// instead of https://, and omit --ca and OTTLA_CA"
        }
        NoResponseCause::NotHttp => WRONG_PORT,
        NoResponseCause::Silence => TIMEOUT,
        NoResponseCause::ReadablePassword => {
            "prefix the broker address with https://, or with http:// to send the password unencrypted"
        }
    })
}

pub(super) fn for_connect_error(error: ConnectError) -> Option<&'static str> {
    Some(match error {
        ConnectError::UnknownHost => {
            "check the host name in --server, OTTLA_SERVER or the current context"
        }
        ConnectError::TimedOut => {
            "check that the broker's machine is up, that the broker is not paused, and that no firewall blocks the port"
        }
        ConnectError::ServerUntrusted => {
            "pass the cluster's CA certificate with --ca; `ottla security init` writes it to ca.crt"
        }
        ConnectError::ServerExpired => {
            "check this machine's clock, or renew the certificate with `ottla security issue --node ID=HOST`"
        }
        ConnectError::ServerName => {
            "address the broker by a name that its certificate lists, or add this name with `ottla security issue \
             --node ID=HOST`"
        }
        ConnectError::ClientMissing => {
            "pass a client certificate with --credentials NAME.crt; `ottla security issue --user NAME` creates one. The \
             peer port (7001 by default) also asks for one, but does not serve HTTP"
        }
        ConnectError::ClientRevoked | ConnectError::ClientExpired => {
            "get a new certificate with `ottla security issue --user NAME`, and pass it with --credentials"
        }
        ConnectError::ClientUntrusted => {
            "pass --credentials with a certificate from this cluster's CA; `ottla security issue --user NAME` creates one"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn a_rejection_suggests_the_next_step() {
        for (code, message, expected) in [
            (ErrorKind::NotAllowed.row().code, "", Some("ottla acl allow")),
            (ErrorKind::NotReady.row().code, "", Some("ottla recover")),
            (400, "b:1 responded with 400 Bad Request: this port requires HTTPS", Some("--ca")),
            (404, "b:1 responded with 404 Not Found", Some("another web server")),
            (ErrorKind::UnknownTopic.row().code, "topic t does not exist", None),
        ] {
            let error = from_value(json!({"error_code": code, "message": message})).unwrap();
            let hint = for_rejection(&error);
            assert_eq!(hint.is_some(), expected.is_some(), "{code}");
            assert!(hint.unwrap_or_default().contains(expected.unwrap_or_default()), "{hint:?}");
        }
    }
}
