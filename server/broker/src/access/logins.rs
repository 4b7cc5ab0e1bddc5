//! Password authentication. By design a check costs a millisecond of CPU time, so checks run on a
//! limited number of threads, successful checks are cached for a while, and repeated failures are
//! throttled.

use hmac::{Hmac, KeyInit, Mac};
use parking_lot::Mutex;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{AccessTable, User};
use server_core::security::{Mechanism, UserName, Verifier};
use server_core::tasks::unqueued;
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
const CACHE_TTL: Duration = Duration::from_mins(5);
/// The maximum number of cached logins.
const CACHED_LOGINS_MAX: usize = 10_000;

/// An HMAC of a user name and password, under a key that only this process has.
type Fingerprint = [u8; 32];

pub(super) struct Logins {
    /// The HMAC key, generated at startup and never persisted.
    key: [u8; 32],
    /// Limits concurrent password checks to half the number of processors.
    permits: Arc<Semaphore>,
    cache: Mutex<HashMap<Fingerprint, (Verifier, Instant)>>,
    failures: Mutex<HashMap<IpAddr, (u32, Instant)>>,
    /// When a rejected token was last logged as a warning.
    last_warning: Mutex<Option<Instant>>,
}

impl Logins {
    pub(super) fn new() -> Self {
        let processors = available_parallelism().map_or(1, usize::from);
        Self {
            key: rand::random(),
            permits: Arc::new(Semaphore::new((processors / 2).max(1))),
            cache: Mutex::default(),
            failures: Mutex::default(),
            last_warning: Mutex::default(),
        }
    }

    pub(super) fn dummy_verifier(&self, mechanism: Mechanism, name: &str) -> Verifier {
        Verifier::decoy(mechanism, &self.key, name)
    }

    pub(super) async fn check(
        &self,
        table: &AccessTable,
        name: &str,
        password: String,
        host: IpAddr,
    ) -> Result<UserName, Error> {
        self.check_throttle(host)?;
        let user = UserName::new(name).ok();
        let stored = user.as_ref().and_then(|user| table.user(user)).and_then(password_verifier);
        let fingerprint = self.fingerprint(name, &password);
        let cached = self.cache.lock().get(&fingerprint).cloned();
        if let (Some(user), Some((_, verifier)), Some((cached_verifier, since))) =
            (&user, &stored, cached)
            && cached_verifier == *verifier
            && since.elapsed() < CACHE_TTL
        {
            return Ok(user.clone());
        }
        // Check a dummy verifier for an unknown user, so that timing does not reveal which users
        // exist.
        let (mechanism, verifier) = stored
            .clone()
            .unwrap_or_else(|| (Mechanism::Sha256, self.dummy_verifier(Mechanism::Sha256, name)));
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        // Other logins from this address may have failed during the wait.
        self.check_throttle(host)?;
        let checking = unqueued(move || (verifier.verify(mechanism, &password), permit));
        // The permit is held until a failure is counted.
        let (is_valid, _permit) =
            checking.await.map_or((false, None), |(is_valid, permit)| (is_valid, Some(permit)));
        match (user, stored) {
            (Some(user), Some((_, verifier))) if is_valid => {
                let mut cache = self.cache.lock();
                if cache.len() >= CACHED_LOGINS_MAX {
                    cache.clear();
                }
                cache.insert(fingerprint, (verifier, Instant::now()));
                Ok(user)
            }
            _ => {
                self.record_failure(host);
                Err(invalid_credentials())
            }
        }
    }

    pub(super) fn check_throttle(&self, host: IpAddr) -> Result<(), Error> {
        let failures = self.failures.lock();
        let recent = failures.get(&host).filter(|(_, since)| since.elapsed() < FAILURES_WINDOW);
        if recent.is_some_and(|(count, _)| *count >= FAILURES_MAX) {
            let message = format!("{FAILURES_MAX} logins from {host} have failed within a second");
            let error = Error::new(ErrorKind::Busy, message);
            return Err(error.with_retry_after(FAILURES_WINDOW));
        }
        Ok(())
    }

    /// Logs why a token was rejected, as a warning at most once per [`FAILURES_WINDOW`].
    pub(super) fn log_rejected_token(&self, host: IpAddr, reason: &str) {
        let mut last_warning = self.last_warning.lock();
        if last_warning.is_some_and(|at| at.elapsed() < FAILURES_WINDOW) {
            tracing::debug!(from = %host, "rejected a token: {reason}");
        } else {
            *last_warning = Some(Instant::now());
            tracing::warn!(from = %host, "rejected a token: {reason}");
        }
    }

    pub(super) fn record_failure(&self, host: IpAddr) {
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
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&self.key).expect("HMAC accepts keys of any length");
        // NUL is a safe separator, because no user name contains it.
        for part in [name.as_bytes(), b"\0", password.as_bytes()] {
            mac.update(part);
        }
        mac.finalize().into_bytes().into()
    }
}

/// Returns the error for a failed login. It does not reveal whether the name or the password was
/// wrong.
pub(super) fn invalid_credentials() -> Error {
    Error::new(ErrorKind::Unauthenticated, "the name or the password is wrong")
}

/// Returns a verifier of `user` against which a plaintext password can be checked.
fn password_verifier(user: &User) -> Option<(Mechanism, Verifier)> {
    let verifier = |mechanism| Some((mechanism, user.password.verifier(mechanism)?.clone()));
    Mechanism::ALL.into_iter().find_map(verifier)
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::metadata::{Command, Image};
    use server_core::security::Password;

    #[tokio::test]
    async fn failed_logins_are_throttled_and_a_changed_password_stops_working() {
        let host: IpAddr = "10.0.0.1".parse().unwrap();
        let name = UserName::new("alice").unwrap();
        let mut image = Image::default();
        let mut set_password = |password: &str| {
            let user = Some(User { password: Password::of(password), ..User::default() });
            image.apply(Command::SetUser { name: name.clone(), user }).unwrap();
            Arc::clone(image.access())
        };
        let first = set_password("one");
        let second = set_password("two");
        let logins = Logins::new();
        let check = async |table: &AccessTable, user: &str, password: &str| {
            let result = logins.check(table, user, password.to_owned(), host).await;
            result.map_err(|error| error.kind)
        };
        assert_eq!(check(&first, "alice", "one").await, Ok(name.clone()));
        assert_eq!(check(&first, "alice", "one").await, Ok(name.clone()));
        assert_eq!(check(&second, "alice", "one").await, Err(ErrorKind::Unauthenticated));
        assert_eq!(check(&second, "bob", "two").await, Err(ErrorKind::Unauthenticated));
        for _ in 0..FAILURES_MAX {
            logins.record_failure(host);
        }
        let throttled = logins.check_throttle(host);
        // On a heavily loaded machine the window may have expired already.
        assert!(throttled.is_err() || logins.failures.lock()[&host].1.elapsed() >= FAILURES_WINDOW);
        logins.check_throttle("10.0.0.2".parse().unwrap()).unwrap();
    }
}
