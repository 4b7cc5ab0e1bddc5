//! Stream tickets: a credential in the URL of one read, for clients that cannot send headers.
//!
//! ```text
//!   target   the read that a URL names, and the ticket's place in a request
//!   ticket   the contents and the text of a ticket
//! ```
//!
//! No node stores a ticket. It refers to the credential that requested it, and the issuing node
//! signs it. Redeeming it yields the [`Identity`] of that credential, so the read is authorized and
//! revoked like any other.

mod target;
mod ticket;

pub(crate) use target::{PARAMETER, ROUTES, Source, Target, is_presented, take};
pub(crate) use ticket::{LIFETIME_MAX, Ticket};

use crate::connection::attributes::ConnectionInfo;
use crate::state::HttpState;
use axum::http::Uri;
use futures::future::select_all;
use jiff::Timestamp;
use server_broker::{Credential, Identity, LoginPolicy};
use server_core::error::{Error, ErrorKind};
use server_core::security::Tls;
use server_core::security::tls::{Chain, NodeSignature, until_invalid};
use std::future::pending;
use std::time::Duration;
use ticket::{Login, Proof, invalid};

/// The certificates behind a redeemed ticket: the issuing node's, and the user's if it logged in
/// with one. The listener watches only those of the connection.
#[derive(Default)]
pub(crate) struct TicketCertificates(Vec<Chain>);

impl TicketCertificates {
    /// Waits until one of the certificates expires or is revoked.
    pub(crate) async fn until_invalid(&self, tls: Option<&Tls>) -> Error {
        if self.0.is_empty() {
            return pending().await;
        }
        let watches = self.0.iter().map(|chain| Box::pin(until_invalid(tls, chain.certificates())));
        invalid(&select_all(watches).await.0)
    }
}

/// Returns a ticket with which `identity` can start the read of `target` during `lifetime`.
pub(crate) fn issue(
    state: &HttpState,
    identity: &Identity,
    connection: &ConnectionInfo,
    target: &Target,
    lifetime: Duration,
) -> Result<String, Error> {
    let mut ticket = Ticket::new(target, Timestamp::now().as_millisecond(), lifetime);
    let proof = match &identity.proof {
        Credential::Connection => return ticket.encode(),
        Credential::Password(password) => Proof::Password(password.salt_digest()),
        Credential::Token(hash) => Proof::Token(*hash),
        Credential::Signed { until } => Proof::Signed { until: *until },
        Credential::Certificate { issued_ms } => {
            Proof::Certificate { issued_ms: *issued_ms, chain: Chain::clone(&connection.chain) }
        }
    };
    let no_key = || Error::new(ErrorKind::PolicyViolation, "a ticket needs a listener with TLS");
    let tls = state.tls.as_deref().ok_or_else(no_key)?;
    let login = Login { user: identity.user.clone(), proof };
    let signature = NodeSignature::sign(tls, &ticket.signed_message(&login))?;
    ticket.login = Some((login, signature));
    ticket.encode()
}

/// Authenticates a GET of `uri` by the ticket that [`take`] has removed from it.
pub(crate) fn redeem(
    state: &HttpState,
    text: &str,
    uri: &Uri,
) -> Result<(Identity, TicketCertificates), Error> {
    let ticket = Ticket::decode(text)?;
    let target = Target::of(uri).map_err(|error| invalid(&error.message))?;
    ticket.check(&target, Timestamp::now().as_millisecond())?;
    let access = state.broker.access();
    let Some(((login, signature), tls)) = ticket.login.as_ref().zip(state.tls.as_deref()) else {
        // Anyone can make an unsigned ticket, so it counts as no credential.
        if access.policy() == LoginPolicy::Required {
            return Err(invalid("it was issued without a login"));
        }
        return Ok((Identity::of_connection(None), TicketCertificates::default()));
    };
    let signer = signature.signer(tls, &ticket.signed_message(login));
    let image = state.broker.cluster().metadata();
    if signer.is_none_or(|node| image.broker(node).is_none()) {
        return Err(invalid("it lacks the signature of a current node of this cluster"));
    }
    let user = &login.user;
    let revoked =
        || invalid(&format!("the credentials of user {user} have expired or were revoked"));
    let table = access.table();
    let mut chains = vec![signature.chain.clone()];
    let proof = match &login.proof {
        Proof::Password(digest) => {
            let password = table.user(user).map(|user| &user.password);
            let same = password.filter(|password| password.salt_digest() == *digest);
            Credential::Password(same.ok_or_else(revoked)?.clone())
        }
        Proof::Token(hash) => Credential::Token(*hash),
        Proof::Signed { until } => Credential::Signed { until: *until },
        Proof::Certificate { issued_ms, chain } => {
            tls.check_chain(chain).map_err(|error| {
                invalid(&format!("the certificate of user {user}: {}", error.message))
            })?;
            chains.push(chain.clone());
            Credential::Certificate { issued_ms: *issued_ms }
        }
    };
    let identity = Identity { user: user.clone(), proof };
    if !identity.is_valid(&table) {
        return Err(revoked());
    }
    Ok((identity, TicketCertificates(chains)))
}
