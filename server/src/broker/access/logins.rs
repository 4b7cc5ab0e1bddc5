//! Password authentication. By design a check costs a millisecond of CPU time, so checks run on a limited number of
//! threads, successful checks are cached for a while, and repeated failures are throttled.

use crate::error::{Error, ErrorKind};
use crate::metadata::{AccessTable, User};
use crate::security::{Mechanism, UserName, Verifier};
use crate::tasks::blocking;
use hmac::{Hmac, Mac};
use parking_lot::Mutex;
use sha2::Sha256;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The number of failed logins per second after which an address is throttled.
const FAILURES_MAX: u32 = 10;
const FAILURES_WINDOW: Duration = Duration::from_secs(1);
/// The number of tracked addresses at which expired failure counts are evicted.
const ADDRESSES_MAX: usize = 10_000;
/// How long a successful login is cached. A password change invalidates the entry.
const REMEMBERED: Duration = Duration::from_mins(5);
/// The maximum number of cached logins.
const REMEMBERED_MAX: usize = 10_000;

/// An HMAC of a user name and password, under a key that only this process has.
type Fingerprint = [u8; 32];

pub(super) struct Logins {
    /// The HMAC key, generated at startup and never persisted.
    key: [u8; 32],
    /// Limits concurrent password checks to half the number of processors.
    turns: Arc<Semaphore>,
    right: Mutex<HashMap<Fingerprint, (Verifier, Instant)>>,
    failures: Mutex<HashMap<IpAddr, (u32, Instant)>>,
    /// When a rejected token was last logged as a warning.
    warned: Mutex<Option<Instant>>,
}

impl Logins {
    pub(super) fn new() -> Self {
        let processors = available_parallelism().map_or(1, usize::from);
        Self {
            key: rand::random(),
            turns: Arc::new(Semaphore::new((processors / 2).max(1))),
            right: Mutex::default(),
            failures: Mutex::default(),
            warned: Mutex::default(),
        }
    }

    pub(super) fn of_nobody(&self, mechanism: Mechanism, name: &str) -> Verifier {
        Verifier::of_nobody(mechanism, &self.key, name)
    }

    pub(super) async fn check(
        &self,
        table: &AccessTable,
        name: &str,
        password: String,
        host: IpAddr,
    ) -> Result<UserName, Error> {
        self.check_patience(host)?;
        let user = UserName::new(name).ok();
        let known = user.as_ref().and_then(|user| table.user(user)).and_then(of_password);
        let fingerprint = self.fingerprint(name, &password);
        let remembered = self.right.lock().get(&fingerprint).cloned();
        if let (Some(user), Some((_, verifier)), Some((right, since))) = (&user, &known, remembered)
            && right == *verifier
            && since.elapsed() < REMEMBERED
        {
            return Ok(user.clone());
        }
        // Check a dummy verifier for an unknown user, so that timing does not reveal which users exist.
        let (mechanism, verifier) = known
            .clone()
            .unwrap_or_else(|| (Mechanism::Sha256, self.of_nobody(Mechanism::Sha256, name)));
        let turn = Arc::clone(&self.turns).acquire_owned().await;
        // Other logins from this address may have failed during the wait.
        self.check_patience(host)?;
        let checking = blocking(move || (verifier.is_of(mechanism, &password), turn));
        // The permit is held until a failure is counted.
        let (is_right, _turn) = checking.await.map_or((false, None), |(it, turn)| (it, Some(turn)));
        match (user, known) {
            (Some(user), Some((_, verifier))) if is_right => {
                let mut right = self.right.lock();
                if right.len() >= REMEMBERED_MAX {
                    right.clear();
                }
                right.insert(fingerprint, (verifier, Instant::now()));
                Ok(user)
            }
            _ => {
                self.note_failure(host);
                Err(wrong())
            }
        }
    }

    pub(super) fn check_patience(&self, host: IpAddr) -> Result<(), Error> {
        let failures = self.failures.lock();
        let lately = failures.get(&host).filter(|(_, since)| since.elapsed() < FAILURES_WINDOW);
        if lately.is_some_and(|(count, _)| *count >= FAILURES_MAX) {
            let message = format!("{FAILURES_MAX} logins from {host} have failed within a second");
            let error = Error::new(ErrorKind::Busy, message);
            return Err(error.with_retry_after(FAILURES_WINDOW));
        }
        Ok(())
    }

    /// Logs why a token was rejected, as a warning at most once per [`FAILURES_WINDOW`].
    pub(super) fn log_rejected_token(&self, host: IpAddr, why: &str) {
        let mut warned = self.warned.lock();
        if warned.is_some_and(|at| at.elapsed() < FAILURES_WINDOW) {
            tracing::debug!(from = %host, "rejected a token: {why}");
        } else {
            *warned = Some(Instant::now());
            tracing::warn!(from = %host, "rejected a token: {why}");
        }
    }

    pub(super) fn note_failure(&self, host: IpAddr) {
        let mut failures = self.failures.lock();
        if failures.len() >= ADDRESSES_MAX {
            failures.retain(|_, (_, since)| since.elapsed() < FAILURES_WINDOW);
        }
        let now = Instant::now();
        let (count, since) = failures.entry(host).or_insert((0, now));
        if since.elapsed() >= FAILURES_WINDOW {
            (*count, *since) = (0, now);
        }
        *count += 1;
    }

    fn fingerprint(&self, name: &str, password: &str) -> Fingerprint {
        let mut mac = <Hmac<Sha256> as Mac>::new_from_slice(&self.key)
            .expect("HMAC accepts keys of any length");
        // NUL is a safe separator, because no user name contains it.
        for part in [name.as_bytes(), b"\0", password.as_bytes()] {
            mac.update(part);
        }
        mac.finalize().into_bytes().into()
    }
}

/// Returns the error for a failed login. It does not reveal whether the name or the password was wrong.
pub(super) fn wrong() -> Error {
    Error::new(ErrorKind::Unauthenticated, "the name or the password is wrong")
}

/// Returns a verifier of `user` against which a plaintext password can be checked.
fn of_password(user: &User) -> Option<(Mechanism, Verifier)> {
    let verifier = |mechanism| Some((mechanism, user.password.verifier(mechanism)?.clone()));
    Mechanism::ALL.into_iter().find_map(verifier)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Command, Image};
    use crate::security::Password;

    #[tokio::test]
    async fn failed_logins_are_throttled_and_a_changed_password_stops_working() {
        let host: IpAddr = "10.0.0.1".parse().unwrap();
        let name = UserName::new("alice").unwrap();
        let mut image = Image::default();
        let mut set = |password: &str| {
            let user = Some(User { password: Password::of(password), ..User::default() });
            image.apply(Command::SetUser { name: name.clone(), user }).unwrap();
            Arc::clone(image.access())
        };
        let (first, second) = (set("one"), set("two"));
        let logins = Logins::new();
        let check = async |table: &AccessTable, user: &str, password: &str| {
            let checked = logins.check(table, user, password.to_owned(), host).await;
            checked.map_err(|error| error.kind)
        };
        assert_eq!(check(&first, "alice", "one").await, Ok(name.clone()));
        assert_eq!(check(&first, "alice", "one").await, Ok(name.clone()));
        assert_eq!(check(&second, "alice", "one").await, Err(ErrorKind::Unauthenticated));
        assert_eq!(check(&second, "bob", "two").await, Err(ErrorKind::Unauthenticated));
        for _ in 0..FAILURES_MAX {
            logins.note_failure(host);
        }
        let refused = logins.check_patience(host);
        // On a heavily loaded machine the window may have expired already.
        assert!(refused.is_err() || logins.failures.lock()[&host].1.elapsed() >= FAILURES_WINDOW);
        logins.check_patience("10.0.0.2".parse().unwrap()).unwrap();
    }
}
