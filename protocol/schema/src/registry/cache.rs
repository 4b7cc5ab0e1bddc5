//! The results of earlier lookups, and the decision whether the registry may be asked.
//!
//! | state | result of a lookup |
//! |---|---|
//! | the schema is cached | the schema. After [`REFRESH_AFTER`] it is fetched again, and kept if that fails |
//! | the id failed recently | the same error |
//! | the registry was unreachable recently | that error |
//! | too many lookups failed recently | an error |
//! | otherwise | a request |
//!
//! Failures of likely and unlikely ids are limited separately, so that a topic of random bytes does
//! not keep other topics from being decoded.

use super::Lookup;
use crate::compile::Schema;
use crate::error::Error;
use crate::frame::SchemaId;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of cached schemas.
const SCHEMAS_MAX: usize = 4096;
/// The maximum total size of the cached schemas' texts.
const TEXT_BYTES_MAX: usize = 8 << 20;
/// The maximum number of cached failures.
const FAILURES_MAX: usize = 1024;
/// The age at which a schema is fetched again. An id changes its meaning if the registry's data is
/// replaced.
const REFRESH_AFTER: Duration = Duration::from_mins(5);
/// How long a rejected request, such as one for an unknown id, is not repeated.
const REJECTION_TTL: Duration = Duration::from_secs(10);
/// The minimum pause after the registry was unreachable.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause as a multiple of the time that the failed lookup took, which bounds the share of time
/// that readers wait.
const PAUSE_FACTOR: u32 = 5;
/// The number of lookups that may fail in quick succession.
const FAILURE_BURST: u32 = 20;
/// The interval between failing lookups after a burst.
const FAILURE_INTERVAL: Duration = Duration::from_millis(500);

/// The result of asking the registry for a schema.
pub(super) enum Outcome {
    /// The schema, and the size of its text.
    Found(Arc<Schema>, usize),
    /// The schema exists but does not compile.
    Invalid(Error),
    /// The registry responded without a usable schema.
    Rejected(Error),
    /// The registry did not respond, and the attempt took this long.
    Unreachable(Error, Duration),
}

pub(super) struct Cache {
    schemas: HashMap<SchemaId, CachedSchema>,
    text_bytes: usize,
    failures: HashMap<SchemaId, Failure>,
    outage: Option<Failure>,
    likely_failures: FailureRate,
    unlikely_failures: FailureRate,
}

struct CachedSchema {
    schema: Arc<Schema>,
    text_bytes: usize,
    fetched: Instant,
    used: Instant,
}

struct Failure {
    error: Error,
    expires: Instant,
}

/// A leaky bucket of failed lookups.
struct FailureRate {
    empty_at: Instant,
}

impl Cache {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            schemas: HashMap::new(),
            text_bytes: 0,
            failures: HashMap::new(),
            outage: None,
            likely_failures: FailureRate { empty_at: now },
            unlikely_failures: FailureRate { empty_at: now },
        }
    }

    /// Returns the result of a lookup, or `None` if the registry must be asked.
    pub(super) fn get(&mut self, id: SchemaId, is_likely: bool, now: Instant) -> Option<Lookup> {
        let Some(cached) = self.schemas.get_mut(&id) else {
            return self.refusal(id, is_likely, now).map(Err);
        };
        cached.used = now;
        let schema = Arc::clone(&cached.schema);
        let is_fresh = now < cached.fetched + REFRESH_AFTER;
        (is_fresh || self.refusal(id, is_likely, now).is_some()).then_some(Ok(schema))
    }

    /// Records the outcome of a request, and returns the result of the lookup.
    pub(super) fn insert(
        &mut self,
        id: SchemaId,
        is_likely: bool,
        outcome: Outcome,
        now: Instant,
    ) -> Lookup {
        let error = match outcome {
            Outcome::Found(schema, text_bytes) => {
                let cached = Arc::clone(&schema);
                self.store(
                    id,
                    CachedSchema { schema: cached, text_bytes, fetched: now, used: now },
                );
                return Ok(schema);
            }
            Outcome::Invalid(error) => {
                self.remove(id);
                self.store_failure(
                    id,
                    Failure { error: error.clone(), expires: now + REFRESH_AFTER },
                );
                error
            }
            Outcome::Rejected(error) => {
                self.store_failure(
                    id,
                    Failure { error: error.clone(), expires: now + REJECTION_TTL },
                );
                error
            }
            Outcome::Unreachable(error, elapsed) => {
                let expires = now + PAUSE_MIN.max(elapsed * PAUSE_FACTOR);
                self.outage = Some(Failure { error: error.clone(), expires });
                error
            }
        };
        let rate = self.failure_rate(is_likely);
        rate.empty_at = rate.empty_at.max(now) + FAILURE_INTERVAL;
        self.schemas.get(&id).map(|stale| Arc::clone(&stale.schema)).ok_or(error)
    }

    /// Returns the reason why the registry must not be asked for `id` now, if there is one.
    fn refusal(&mut self, id: SchemaId, is_likely: bool, now: Instant) -> Option<Error> {
        let mut failures = self.failures.get(&id).into_iter().chain(&self.outage);
        if let Some(failure) = failures.find(|failure| now < failure.expires) {
            return Some(failure.error.clone());
        }
        let is_full =
            self.failure_rate(is_likely).empty_at >= now + FAILURE_INTERVAL * FAILURE_BURST;
        is_full.then(|| {
            Error::new("the schema was not looked up, because too many recent lookups failed")
        })
    }

    fn failure_rate(&mut self, is_likely: bool) -> &mut FailureRate {
        if is_likely { &mut self.likely_failures } else { &mut self.unlikely_failures }
    }

    /// Stores a schema, and evicts the least recently used ones to make room.
    fn store(&mut self, id: SchemaId, cached: CachedSchema) {
        self.remove(id);
        while (self.schemas.len() >= SCHEMAS_MAX
            || self.text_bytes + cached.text_bytes > TEXT_BYTES_MAX)
            && let Some((&oldest, _)) = self.schemas.iter().min_by_key(|(_, cached)| cached.used)
        {
            self.remove(oldest);
        }
        self.text_bytes += cached.text_bytes;
        self.schemas.insert(id, cached);
    }

    fn remove(&mut self, id: SchemaId) {
        self.text_bytes -= self.schemas.remove(&id).map_or(0, |cached| cached.text_bytes);
    }

    fn store_failure(&mut self, id: SchemaId, failure: Failure) {
        if self.failures.len() >= FAILURES_MAX
            && let Some((&oldest, _)) = self.failures.iter().min_by_key(|(_, it)| it.expires)
        {
            self.failures.remove(&oldest);
        }
        self.failures.insert(id, failure);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compile::Format;
    use SchemaId::Number;

    fn found(text_bytes: usize) -> Outcome {
        Outcome::Found(Arc::new(Schema::compile(Format::Json, "{}", &[]).unwrap()), text_bytes)
    }

    fn rejected() -> Outcome {
        Outcome::Rejected(Error::new("unknown"))
    }

    #[test]
    fn a_failure_is_remembered_until_it_expires() {
        let now = Instant::now();
        let mut cache = Cache::new(now);
        cache.insert(Number(1), true, rejected(), now).unwrap_err();
        assert_eq!(cache.get(Number(1), true, now).unwrap().unwrap_err(), Error::new("unknown"));
        assert!(cache.get(Number(2), true, now).is_none());
        assert!(cache.get(Number(1), true, now + REJECTION_TTL).is_none());
    }

    #[test]
    fn an_outage_pauses_all_requests_and_keeps_stale_schemas() {
        let start = Instant::now();
        let mut cache = Cache::new(start);
        cache.insert(Number(1), true, found(10), start).unwrap();
        let now = start + REFRESH_AFTER;
        let elapsed = Duration::from_secs(3);
        assert!(cache.get(Number(1), true, now).is_none());
        cache
            .insert(Number(1), true, Outcome::Unreachable(Error::new("down"), elapsed), now)
            .unwrap();
        assert!(cache.get(Number(1), true, now + elapsed).unwrap().is_ok());
        assert!(cache.get(Number(2), true, now + elapsed).unwrap().is_err());
        assert!(cache.get(Number(2), true, now + elapsed * PAUSE_FACTOR).is_none());
    }

    #[test]
    fn failures_of_unlikely_ids_are_rate_limited_without_blocking_likely_ids() {
        let now = Instant::now();
        let mut cache = Cache::new(now);
        let mut requests = 0;
        for id in (1..1000).map(Number) {
            if cache.get(id, false, now).is_none() {
                requests += 1;
                cache.insert(id, false, rejected(), now).unwrap_err();
            }
        }
        assert_eq!(requests, FAILURE_BURST);
        assert!(cache.get(Number(1000), true, now).is_none());
        assert!(cache.get(Number(1000), false, now + FAILURE_INTERVAL).is_none());
    }

    #[test]
    fn the_cache_evicts_the_least_recently_used_entries_at_its_limits() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut cache = Cache::new(start);
        cache.insert(Number(1), true, found(TEXT_BYTES_MAX / 2), at(1)).unwrap();
        cache.insert(Number(2), true, found(TEXT_BYTES_MAX / 2), at(2)).unwrap();
        cache.get(Number(1), true, at(3)).unwrap().unwrap();
        cache.insert(Number(3), true, found(1), at(4)).unwrap();
        let is_cached = [1, 2, 3].map(|id| cache.get(Number(id), true, at(5)).is_some());
        assert_eq!(is_cached, [true, false, true]);
        for id in (10..1100).map(Number) {
            cache.insert(id, true, rejected(), at(6)).unwrap_err();
        }
        assert_eq!(cache.failures.len(), FAILURES_MAX);
    }
}
