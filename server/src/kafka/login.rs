//! How far the login of a connection is.

use crate::broker::{Identity, Proof};
use crate::metadata::AccessTable;
use crate::security::scram::Exchange;
use crate::security::{Mechanism, UserName};
use parking_lot::Mutex;

/// How far a connection's login is.
#[derive(Debug, Default)]
pub(super) struct Login(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Who logged in, or has shown a certificate.
    identity: Option<Identity>,
    step: Step,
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
    /// It answers what it was sent.
    Challenged(Box<Exchange>),
    /// It failed: whatever comes now ends the connection.
    Failed,
}

impl Login {
    /// Of a client that may have shown a certificate.
    pub(super) fn new(certified: Option<UserName>) -> Self {
        let identity = certified.map(|user| Identity::of_connection(Some(user)));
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

    /// Whether that by which he was recognised counts no more.
    pub(super) fn is_over(&self, table: &AccessTable) -> bool {
        let state = self.0.lock();
        // A certificate is good whatever is known of its user; the listener watches its end.
        let identity = state.identity.as_ref().filter(|it| it.proof != Proof::Connection);
        identity.is_some_and(|identity| !identity.counts(table))
    }

    /// Notes who has logged in. Who does so again on a connection stays who he is: false if he is not.
    pub(super) fn take(&self, identity: &Identity) -> bool {
        let mut state = self.0.lock();
        let is_same = state.identity.as_ref().is_none_or(|before| before.user == identity.user);
        if is_same {
            state.identity = Some(identity.clone());
        }
        is_same
    }
}
