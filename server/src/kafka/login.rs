//! How far the login of a connection is.

use crate::broker::{Identity, Proof};
use crate::security::scram::Exchange;
use crate::security::{Mechanism, Password, UserName};
use parking_lot::Mutex;

/// How far a connection's login is.
#[derive(Debug, Default)]
pub(super) struct Login(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Who logged in, or has shown a certificate.
    identity: Option<Identity>,
    step: Step,
    is_unframed: bool,
}

/// What a client has said last.
#[derive(Debug, Default)]
pub(super) enum Step {
    /// No mechanism was named, or all is said.
    #[default]
    Idle,
    /// It sends its name and password as they are.
    Plain,
    /// It sends a token.
    Bearer,
    /// It begins with this mechanism.
    Scram(Mechanism),
    /// It responds to the SCRAM challenge, which was made for this password.
    Challenged(Box<(Exchange, Password)>),
    /// The login could not be checked. The connection closes without a response, so that the client retries.
    Postponed,
    /// It failed: whatever comes now ends the connection.
    Failed,
}

impl Login {
    /// Of a client that may have shown a certificate.
    pub(super) fn new(identity: Option<Identity>) -> Self {
        Self(Mutex::new(State { identity, ..State::default() }))
    }

    /// Who is there.
    pub(super) fn user(&self) -> UserName {
        let state = self.0.lock();
        state.identity.as_ref().map_or_else(UserName::anonymous, |identity| identity.user.clone())
    }

    /// Notes what comes next; gives what came before.
    pub(super) fn turn(&self, step: Step) -> Step {
        std::mem::replace(&mut self.0.lock().step, step)
    }

    /// Whether it has failed.
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.0.lock().step, Step::Failed)
    }

    /// Returns whether the login could not be checked for a temporary reason.
    pub(super) fn is_postponed(&self) -> bool {
        matches!(self.0.lock().step, Step::Postponed)
    }

    /// Records whether the messages of the current SASL exchange come without Kafka request headers.
    pub(super) fn set_unframed(&self, is_unframed: bool) {
        self.0.lock().is_unframed = is_unframed;
    }

    /// Returns whether the next frame is a bare SASL message, as after `SaslHandshake` version 0.
    pub(super) fn expects_unframed(&self) -> bool {
        let state = self.0.lock();
        state.is_unframed && !matches!(state.step, Step::Idle | Step::Failed | Step::Postponed)
    }

    /// Calls `inspect` with the authenticated identity, if there is one.
    pub(super) fn with_identity<T>(&self, inspect: impl FnOnce(&Identity) -> T) -> Option<T> {
        self.0.lock().identity.as_ref().map(inspect)
    }

    /// Records a successful SASL exchange, and returns whether it is acceptable.
    ///
    /// SASL replaces the identity of the client certificate, as in Kafka. Re-authentication cannot change the user (KIP-368).
    pub(super) fn take(&self, identity: &Identity) -> bool {
        let mut state = self.0.lock();
        let is_acceptable = state.identity.as_ref().is_none_or(|before| {
            before.user == identity.user || matches!(before.proof, Proof::Certificate { .. })
        });
        if is_acceptable {
            state.identity = Some(identity.clone());
        }
        is_acceptable
    }
}
