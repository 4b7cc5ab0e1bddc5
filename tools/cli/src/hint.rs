//! The next step to suggest for each error of the client.

use client::{ConnectError, Error, ErrorBody, NoResponse, NoResponseCause};
use protocol::{ErrorCause, ErrorKind};

/// The hint for a connection that was refused, usually because no broker is running.
pub const NO_BROKER: &str = "start a cluster with `ottla demo`, or specify a broker with --server";
/// The hint for a connection that was closed without a response.
pub(crate) const WRONG_PORT: &str = "check that the broker is running and that this is the broker's HTTP port (8080 by \
                                     default); 9092 is for Kafka clients, and 7001 for peers";
/// The hint for a request that timed out.
const TIMEOUT: &str = "run `ottla cluster health` to diagnose the cluster, or increase --timeout";

/// The connection flags that a hint names. They differ for the source of a mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flags {
    /// The hint is valid for any cluster.
    None,
    /// `--server`.
    Server,
    /// `--ca` or `--credentials`.
    Security,
}

pub(super) type Hint = (Flags, &'static str);

/// The hints for the errors of a broker whose message has none.
const BY_KIND: &[(&[ErrorKind], Hint)] = &[
    (
        &[ErrorKind::BrokerUnavailable],
        (
            Flags::None,
            "start the missing broker or add another; `ottla broker list` shows which brokers are available",
        ),
    ),
    (
        &[ErrorKind::NoLeader, ErrorKind::NotEnoughReplicas, ErrorKind::ReadTimedOut],
        (Flags::None, "start the brokers that `ottla cluster health` lists as down"),
    ),
    (
        &[ErrorKind::NotReady],
        (
            Flags::None,
            "start the brokers that `ottla cluster health` lists as down; if most brokers are permanently lost, see `ottla \
         recover --help`",
        ),
    ),
    (
        &[ErrorKind::OutcomeUnknown],
        (
            Flags::None,
            "the request may have taken effect: run `ottla cluster health`, and check before you repeat it",
        ),
    ),
    (
        &[ErrorKind::DiskFull],
        (
            Flags::None,
            "`ottla cluster health` names the topics that fill the disk; free space with `ottla topic \
         alter` or `ottla topic trim`",
        ),
    ),
    (&[ErrorKind::SplitKey], (Flags::None, "choose one of the key's partitions with --partition")),
    (
        &[ErrorKind::UndecidedKey],
        (Flags::None, "`ottla transaction list --state open` shows the open transactions"),
    ),
    (
        &[ErrorKind::Unauthenticated],
        (
            Flags::Security,
            "pass valid credentials with --credentials: a file with NAME:PASSWORD, or a client certificate",
        ),
    ),
    (
        &[ErrorKind::NotAllowed],
        (
            Flags::Security,
            "pass another user's --credentials, or ask an administrator to grant this with `ottla acl allow`",
        ),
    ),
];

/// Returns what to try after `error`, if there is a useful suggestion.
pub(super) fn for_error(error: &Error) -> Option<Hint> {
    match error {
        Error::Unreachable { why, .. } => {
            Some(for_no_response(why).unwrap_or((Flags::Server, NO_BROKER)))
        }
        Error::NotSent(why) | Error::Lost(why) => for_no_response(why),
        Error::Refused { error, .. } => for_rejection(error),
        Error::Unreadable(_) => Some((
            Flags::None,
            "check that this address is the HTTP port of a broker of the same version",
        )),
        Error::Invalid(_) | Error::Closed => None,
    }
}

fn for_rejection(error: &ErrorBody) -> Option<Hint> {
    if error.cause == Some(ErrorCause::TlsRequired) {
        return Some((
            Flags::Security,
            "this broker uses TLS: pass the cluster's CA certificate with --ca, or prefix the address with https://",
        ));
    }
    if error.cause == Some(ErrorCause::TieredStorage) {
        return Some((
            Flags::None,
            "`ottla cluster health` shows which nodes cannot use their --tier-location, and which offsets are unreadable",
        ));
    }
    if error.cause == Some(ErrorCause::NoErrorBody) {
        return match error.error_code {
            400 | 404 | 405 => Some((
                Flags::Server,
                "if this address belongs to another web server, specify a broker with --server",
            )),
            502..=504 => Some((Flags::None, TIMEOUT)),
            _ => None,
        };
    }
    let has_code = |kinds: &[ErrorKind]| kinds.iter().any(|it| it.row().code == error.error_code);
    BY_KIND.iter().find(|(kinds, _)| has_code(kinds)).map(|(_, hint)| *hint)
}

fn for_no_response(reason: &NoResponse) -> Option<Hint> {
    if let Some(hint) = reason.connect_error().and_then(for_connect_error) {
        return Some(hint);
    }
    Some(match reason.obstacle? {
        NoResponseCause::Certificate => (
            Flags::Security,
            "pass the cluster's CA certificate with --ca (`ottla security init` writes it to ca.crt), and \
             address the broker by a name that its certificate lists",
        ),
        NoResponseCause::NotEncrypted => (
            Flags::Security,
            "this broker does not use TLS: use http:// instead of https://, and omit --ca and OTTLA_CA",
        ),
        NoResponseCause::NotHttp => (Flags::None, WRONG_PORT),
        NoResponseCause::Silence => (Flags::None, TIMEOUT),
        NoResponseCause::ReadablePassword => (
            Flags::None,
            "prefix the broker address with https://, or with http:// to send the password unencrypted",
        ),
    })
}

pub(super) fn for_connect_error(error: ConnectError) -> Option<Hint> {
    Some(match error {
        ConnectError::UnknownHost => {
            (Flags::Server, "check the host name in --server, OTTLA_SERVER or the current context")
        }
        ConnectError::TimedOut => (
            Flags::None,
            "check that the broker's machine is up, that the broker is not paused, and that no firewall blocks the port",
        ),
        ConnectError::ServerUntrusted => (
            Flags::Security,
            "pass the cluster's CA certificate with --ca; `ottla security init` writes it to ca.crt",
        ),
        ConnectError::ServerExpired => (
            Flags::None,
            "check this machine's clock, or renew the certificate with `ottla security issue --node ID=HOST`",
        ),
        ConnectError::ServerName => (
            Flags::None,
            "address the broker by a name that its certificate lists, or add this name with `ottla security issue \
             --node ID=HOST`",
        ),
        ConnectError::ClientMissing => (
            Flags::Security,
            "pass a client certificate with --credentials NAME.crt; `ottla security issue --user NAME` creates one. The \
             peer port (7001 by default) also asks for one, but does not serve HTTP",
        ),
        ConnectError::ClientRevoked | ConnectError::ClientExpired => (
            Flags::Security,
            "get a new certificate with `ottla security issue --user NAME`, and pass it with --credentials",
        ),
        ConnectError::ClientUntrusted => (
            Flags::Security,
            "pass --credentials with a certificate from this cluster's CA; `ottla security issue --user NAME` creates one",
        ),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn a_rejection_suggests_the_next_step() {
        for (code, cause, expected) in [
            (ErrorKind::NotAllowed.row().code, None, Some("ottla acl allow")),
            (ErrorKind::NotReady.row().code, None, Some("ottla recover")),
            (400, Some(ErrorCause::TlsRequired), Some("--ca")),
            (404, Some(ErrorCause::NoErrorBody), Some("another web server")),
            (ErrorKind::UnknownTopic.row().code, None, None),
            (
                ErrorKind::NotReady.row().code,
                Some(ErrorCause::TieredStorage),
                Some("--tier-location"),
            ),
        ] {
            let error =
                from_value(json!({"error_code": code, "message": "", "cause": cause})).unwrap();
            let hint = for_rejection(&error).map(|(_, text)| text);
            assert_eq!(hint.is_some(), expected.is_some(), "{code}");
            assert!(hint.unwrap_or_default().contains(expected.unwrap_or_default()), "{hint:?}");
        }
    }
}
