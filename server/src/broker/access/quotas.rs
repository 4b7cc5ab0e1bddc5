//! Client quotas, enforced per node. The most specific quota that matches a client applies.

use crate::client_limits::network;
use crate::metadata::AccessTable;
use crate::security::quota::{Bucket, EACH, Measured, NAME_BYTES_MAX, QuotaOwner, Rate};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::planted;

/// The maximum number of clients that have their own token bucket. Full buckets are evicted first. If none can be
/// evicted, further clients share one bucket.
const ACCOUNTS_MAX: usize = 10_000;
/// The minimum interval between eviction passes, each of which scans all buckets.
const FORGET_EVERY: Duration = Duration::from_secs(1);

/// A quota owner and the measured quantity.
type Key = (QuotaOwner, Measured);

/// The remaining quota of each client.
#[derive(Debug, Default)]
pub(super) struct Quotas(Mutex<QuotaBuckets>);

#[derive(Debug, Default)]
struct QuotaBuckets {
    buckets: HashMap<Key, (Bucket, Rate)>,
    /// When the last eviction pass ran.
    cleaned: Option<Instant>,
}

/// Tracks one client's usage of one quota.
#[derive(Debug, Clone)]
pub struct Meter {
    quotas: Arc<Quotas>,
    key: Key,
    rate: Rate,
}

impl Quotas {
    /// Returns the meter for a user and client ID, or `None` if no quota applies to them.
    pub(super) fn meter(
        self: &Arc<Self>,
        table: &AccessTable,
        user: &str,
        client_id: &str,
        measured: Measured,
    ) -> Option<Meter> {
        if !table.has_quotas() {
            return None;
        }
        // The client chooses its ID, so truncate it to bound memory use.
        let client_id = &client_id[..client_id.floor_char_boundary(NAME_BYTES_MAX)];
        let owners = QuotaOwner::of(user, client_id).into_iter();
        let mut limits = owners.filter_map(|it| Some((table.quota(&it)?.rate(measured)?, it)));
        let (rate, owner) = limits.next()?;
        // A default quota applies to each matching client separately.
        let own = |of: Option<String>, name: &str| {
            of.map(|of| if of == EACH { name.to_owned() } else { of })
        };
        let user = own(owner.user, user).filter(|_| !planted!(QuotaByClientId));
        let owner = QuotaOwner { user, client_id: own(owner.client_id, client_id), ip: None };
        Some(Meter { quotas: Arc::clone(self), key: (owner, measured), rate })
    }

    /// Returns the meter for the connection rate of an address, or `None` if it is unlimited.
    pub(super) fn of_address(self: &Arc<Self>, table: &AccessTable, ip: IpAddr) -> Option<Meter> {
        if !table.has_quotas() {
            return None;
        }
        let measured = Measured::Connections;
        let rate = |owner: &QuotaOwner| table.quota(owner)?.rate(measured);
        let [own, each] = QuotaOwner::of_address(ip);
        let (rate, owner) = match rate(&own) {
            Some(rate) => (rate, own),
            None => (rate(&each)?, QuotaOwner::of_address(network(ip))[0].clone()),
        };
        Some(Meter { quotas: Arc::clone(self), key: (owner, measured), rate })
    }
}

impl QuotaBuckets {
    /// Returns the bucket of a client, and creates a full one if the client has none.
    fn of(&mut self, key: &Key, rate: Rate, now: Instant) -> &mut Bucket {
        if self.buckets.len() >= ACCOUNTS_MAX
            && self.cleaned.is_none_or(|at| now.saturating_duration_since(at) >= FORGET_EVERY)
        {
            self.buckets.retain(|_, (bucket, rate)| !bucket.is_full(*rate, now));
            self.cleaned = Some(now);
        }
        let has_place = self.buckets.len() < ACCOUNTS_MAX || self.buckets.contains_key(key);
        let key = if has_place { key.clone() } else { (QuotaOwner::default(), key.1) };
        let (bucket, known) =
            self.buckets.entry(key).or_insert_with(|| (Bucket::full(rate, now), rate));
        *known = rate;
        bucket
    }
}

impl Meter {
    /// Returns the Kafka name of the quota.
    pub fn limit(&self) -> &'static str {
        self.key.1.kafka_name()
    }

    /// Charges `amount` to the quota, even if that exceeds it.
    pub fn take(&self, amount: usize) {
        self.with(|bucket, now| bucket.take(amount, self.rate, now));
    }

    /// Charges `amount` to the quota, or fails with the throttle time if the client must wait.
    pub fn claim(&self, amount: usize) -> Result<(), Duration> {
        self.with(|bucket, now| bucket.claim(amount, self.rate, now))
    }

    /// Refunds `amount` that was charged but not used.
    pub fn put_back(&self, amount: usize) {
        self.with(|bucket, now| bucket.put_back(amount, self.rate, now));
    }

    /// Returns how long the client must wait before its next request.
    pub fn owed(&self) -> Duration {
        self.with(|bucket, now| bucket.owed(self.rate, now))
    }

    fn with<T>(&self, act: impl FnOnce(&mut Bucket, Instant) -> T) -> T {
        let now = Instant::now();
        act(self.quotas.0.lock().of(&self.key, self.rate, now), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Command, Image};
    use crate::security::quota::Quota;

    const RATE: Rate = Rate { per_second: 1000, seconds: 1 };

    fn key(name: usize) -> Key {
        let owner = QuotaOwner { client_id: Some(name.to_string()), ..QuotaOwner::default() };
        (owner, Measured::Produced)
    }

    #[test]
    fn users_with_the_same_client_id_have_separate_quotas() {
        let mut image = Image::default();
        let mut set = |owner: QuotaOwner, measured, limit| {
            let mut quota = Quota::default();
            quota.set(measured, Some(limit));
            image.apply(Command::SetQuota { owner, quota }).unwrap();
        };
        let name = |name: &str| Some(name.to_owned());
        let of_users = QuotaOwner { user: name("*"), client_id: name("*"), ip: None };
        set(of_users, Measured::Produced, 1024);
        set(QuotaOwner::of_address([9; 4].into())[1].clone(), Measured::Connections, 1);
        let (quotas, table) = (Arc::new(Quotas::default()), image.access());
        let meter = |user| quotas.meter(table, user, "app", Measured::Produced).unwrap();
        meter("greedy").take(1 << 20);
        assert!(meter("greedy").claim(1).is_err());
        assert_eq!(meter("modest").claim(1), Ok(()));
        assert!(quotas.meter(table, "greedy", "app", Measured::Fetched).is_none());

        // An IPv6 client controls its whole network, so the network shares one quota.
        let connect = |ip: &str| quotas.of_address(table, ip.parse().unwrap()).unwrap().claim(2);
        assert_eq!(connect("fd00::1"), Ok(()));
        assert!(connect("fd00::2").is_err());
        assert_eq!((connect("10.0.0.1"), connect("10.0.0.2")), (Ok(()), Ok(())));
    }

    #[test]
    fn quota_bucket_count_is_bounded_for_any_number_of_clients() {
        let (mut accounts, start) = (QuotaBuckets::default(), Instant::now());
        for name in 0..ACCOUNTS_MAX {
            accounts.of(&key(name), RATE, start).take(10_000, RATE, start);
        }
        // No bucket can be evicted, so new clients share one and existing buckets are unaffected.
        for name in ACCOUNTS_MAX..3 * ACCOUNTS_MAX {
            accounts.of(&key(name), RATE, start).take(1, RATE, start);
        }
        assert_eq!(accounts.buckets.len(), ACCOUNTS_MAX + 1);
        let owed = |accounts: &mut QuotaBuckets, name| {
            accounts.of(&key(name), RATE, start).owed(RATE, start)
        };
        assert_eq!(owed(&mut accounts, 0), Duration::from_secs(9));
        assert_eq!(owed(&mut accounts, ACCOUNTS_MAX), Duration::from_secs(19));
        // Buckets that have refilled are evicted, which frees capacity.
        accounts.of(&key(3 * ACCOUNTS_MAX), RATE, start + Duration::from_mins(1));
        assert_eq!(accounts.buckets.len(), 1);
    }
}
