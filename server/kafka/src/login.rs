//! The authentication state of a connection.

use parking_lot::Mutex;
use server_broker::{Credential, Identity};
use server_core::security::scram::Exchange;
use server_core::security::{Mechanism, Password, UserName};

/// The identity and SASL progress of one connection.
#[derive(Debug, Default)]
pub(super) struct Login(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The identity established by SASL or by a client certificate.
    identity: Option<Identity>,
    step: SaslStep,
    is_unframed: bool,
}

/// The current step of a SASL exchange.
#[derive(Debug, Default)]
pub(super) enum SaslStep {
    /// No mechanism has been selected, or the exchange is complete.
    #[default]
    Idle,
    /// The client will send its user name and password in plain text.
    Plain,
    /// The client will send a bearer token.
    Bearer,
    /// The client will send the first SCRAM message for this mechanism.
    Scram(Mechanism),
    /// The client will respond to the SCRAM challenge that was generated for this password.
    Challenged(Box<(Exchange, Password)>),
    /// The login could not be checked. The connection closes without a response, so that the client
    /// retries.
    Postponed,
    /// Authentication failed, and any further request closes the connection.
    Failed,
}

impl Login {
    /// Creates the state of a new connection, with the identity from its client certificate, if
    /// any.
    pub(super) fn new(identity: Option<Identity>) -> Self {
        Self(Mutex::new(State { identity, ..State::default() }))
    }

    /// Returns the authenticated user, or the anonymous user.
    pub(super) fn user(&self) -> UserName {
        let state = self.0.lock();
        state.identity.as_ref().map_or_else(UserName::anonymous, |identity| identity.user.clone())
    }

    /// Sets the next step and returns the previous one.
    pub(super) fn replace_step(&self, step: SaslStep) -> SaslStep {
        std::mem::replace(&mut self.0.lock().step, step)
    }

    /// Returns whether authentication has failed.
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.0.lock().step, SaslStep::Failed)
    }

    /// Returns whether the client has yet to answer a SCRAM challenge.
    pub(super) fn is_challenged(&self) -> bool {
        matches!(self.0.lock().step, SaslStep::Challenged(_))
    }

    /// Returns whether the login could not be checked for a temporary reason.
    pub(super) fn is_postponed(&self) -> bool {
        matches!(self.0.lock().step, SaslStep::Postponed)
    }

    /// Records whether the messages of the current SASL exchange come without Kafka request
    /// headers.
    pub(super) fn set_unframed(&self, is_unframed: bool) {
        self.0.lock().is_unframed = is_unframed;
    }

    /// Returns whether the next frame is a bare SASL message, as after `SaslHandshake` version 0.
    pub(super) fn expects_unframed(&self) -> bool {
        let state = self.0.lock();
        state.is_unframed
            && !matches!(state.step, SaslStep::Idle | SaslStep::Failed | SaslStep::Postponed)
    }

    /// Calls `inspect` with the authenticated identity, if there is one.
    pub(super) fn with_identity<T>(&self, inspect: impl FnOnce(&Identity) -> T) -> Option<T> {
        self.0.lock().identity.as_ref().map(inspect)
    }

    /// Records a successful SASL exchange, and returns whether it is acceptable.
    ///
    /// SASL replaces the identity of the client certificate, as in Kafka. Re-authentication cannot
    /// change the user (KIP-368).
    pub(super) fn accept_identity(&self, identity: &Identity) -> bool {
        let mut state = self.0.lock();
        let is_acceptable = state.identity.as_ref().is_none_or(|previous| {
            previous.user == identity.user
                || matches!(previous.proof, Credential::Certificate { .. })
        });
        if is_acceptable {
            state.identity = Some(identity.clone());
        }
        is_acceptable
    }
}
