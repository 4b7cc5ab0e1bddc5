//! Client quotas, enforced per node. The most specific quota that matches a client applies.

use parking_lot::Mutex;
use server_core::client_limits::network;
use server_core::metadata::AccessTable;
use server_core::security::quota::{
    Bucket, DEFAULT_ENTITY, NAME_BYTES_MAX, QuotaKind, QuotaOwner, Rate,
};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::planted;

/// The maximum number of clients that have their own token bucket. Full buckets are evicted first.
/// If none can be evicted, further clients share one bucket.
const BUCKETS_MAX: usize = 10_000;
/// The minimum interval between eviction passes, each of which scans all buckets.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);

/// A quota owner and the measured quantity.
type BucketKey = (QuotaOwner, QuotaKind);

/// The remaining quota of each client.
#[derive(Debug, Default)]
pub(super) struct Quotas(Mutex<QuotaBuckets>);

#[derive(Debug, Default)]
struct QuotaBuckets {
    buckets: HashMap<BucketKey, (Bucket, Rate)>,
    /// When the last eviction pass ran.
    last_eviction: Option<Instant>,
}

/// Tracks one client's usage of one quota.
#[derive(Debug, Clone)]
pub struct Meter {
    quotas: Arc<Quotas>,
    key: BucketKey,
    rate: Rate,
}

impl Quotas {
    /// Returns the meter for a user and client ID, or `None` if no quota applies to them.
    pub(super) fn meter(
        self: &Arc<Self>,
        table: &AccessTable,
        user: &str,
        client_id: &str,
        measured: QuotaKind,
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
        let resolve = |entity: Option<String>, name: &str| {
            entity.map(|entity| if entity == DEFAULT_ENTITY { name.to_owned() } else { entity })
        };
        let mut user = resolve(owner.user, user);
        if planted!(QuotaByClientId) {
            user = None;
        }
        let owner = QuotaOwner { user, client_id: resolve(owner.client_id, client_id), ip: None };
        Some(Meter { quotas: Arc::clone(self), key: (owner, measured), rate })
    }

    /// Returns the meter for the connection rate of an address, or `None` if it is unlimited.
    pub(super) fn connection_meter(
        self: &Arc<Self>,
        table: &AccessTable,
        ip: IpAddr,
    ) -> Option<Meter> {
        if !table.has_quotas() {
            return None;
        }
        let measured = QuotaKind::Connections;
        let rate = |owner: &QuotaOwner| table.quota(owner)?.rate(measured);
        let [specific, default] = QuotaOwner::of_address(ip);
        let (rate, owner) = match rate(&specific) {
            Some(rate) => (rate, specific),
            None => (rate(&default)?, QuotaOwner::of_address(network(ip))[0].clone()),
        };
        Some(Meter { quotas: Arc::clone(self), key: (owner, measured), rate })
    }
}

impl QuotaBuckets {
    /// Returns the bucket of a client, and creates a full one if the client has none.
    fn bucket_mut(&mut self, key: &BucketKey, rate: Rate, now: Instant) -> &mut Bucket {
        if self.buckets.len() >= BUCKETS_MAX
            && self
                .last_eviction
                .is_none_or(|at| now.saturating_duration_since(at) >= EVICTION_INTERVAL)
        {
            self.buckets.retain(|_, (bucket, rate)| !bucket.is_full(*rate, now));
            self.last_eviction = Some(now);
        }
        let has_capacity = self.buckets.len() < BUCKETS_MAX || self.buckets.contains_key(key);
        let key = if has_capacity { key.clone() } else { (QuotaOwner::default(), key.1) };
        let (bucket, stored_rate) =
            self.buckets.entry(key).or_insert_with(|| (Bucket::full(rate, now), rate));
        *stored_rate = rate;
        bucket
    }
}

impl Meter {
    /// Returns the Kafka name of the quota.
    pub fn quota_name(&self) -> &'static str {
        self.key.1.kafka_name()
    }

    /// Charges `amount` to the quota, even if that exceeds it.
    pub fn charge(&self, amount: usize) {
        self.with_bucket(|bucket, now| bucket.take(amount, self.rate, now));
    }

    /// Charges `amount` to the quota, or fails with the throttle time if the client must wait.
    pub fn try_charge(&self, amount: usize) -> Result<(), Duration> {
        self.with_bucket(|bucket, now| bucket.claim(amount, self.rate, now))
    }

    /// Refunds `amount` that was charged but not used.
    pub fn refund(&self, amount: usize) {
        self.with_bucket(|bucket, now| bucket.refund(amount, self.rate, now));
    }

    /// Returns how long the client must wait before its next request.
    pub fn throttle_time(&self) -> Duration {
        self.with_bucket(|bucket, now| bucket.throttle_time(self.rate, now))
    }

    fn with_bucket<T>(&self, action: impl FnOnce(&mut Bucket, Instant) -> T) -> T {
        let now = Instant::now();
        action(self.quotas.0.lock().bucket_mut(&self.key, self.rate, now), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::metadata::{Command, Image};
    use server_core::security::quota::Quota;

    const RATE: Rate = Rate { per_second: 1000, seconds: 1 };

    fn key(name: usize) -> BucketKey {
        let owner = QuotaOwner { client_id: Some(name.to_string()), ..QuotaOwner::default() };
        (owner, QuotaKind::Produced)
    }

    #[test]
    fn users_with_the_same_client_id_have_separate_quotas() {
        let mut image = Image::default();
        let mut set_quota = |owner: QuotaOwner, measured, limit| {
            let mut quota = Quota::default();
            quota.set(measured, Some(u64::into(limit))).unwrap();
            image.apply(Command::SetQuota { owner, quota }).unwrap();
        };
        let name = |name: &str| Some(name.to_owned());
        let default_owner = QuotaOwner { user: name("*"), client_id: name("*"), ip: None };
        set_quota(default_owner, QuotaKind::Produced, 1024);
        set_quota(QuotaOwner::of_address([9; 4].into())[1].clone(), QuotaKind::Connections, 1);
        let quotas = Arc::new(Quotas::default());
        let table = image.access();
        let meter = |user| quotas.meter(table, user, "app", QuotaKind::Produced).unwrap();
        meter("greedy").charge(1 << 20);
        assert!(meter("greedy").try_charge(1).is_err());
        assert_eq!(meter("modest").try_charge(1), Ok(()));
        assert!(quotas.meter(table, "greedy", "app", QuotaKind::Fetched).is_none());

        // An IPv6 client controls its whole network, so the network shares one quota.
        let connect =
            |ip: &str| quotas.connection_meter(table, ip.parse().unwrap()).unwrap().try_charge(2);
        assert_eq!(connect("fd00::1"), Ok(()));
        assert!(connect("fd00::2").is_err());
        assert_eq!((connect("10.0.0.1"), connect("10.0.0.2")), (Ok(()), Ok(())));
    }

    #[test]
    fn quota_bucket_count_is_bounded_for_any_number_of_clients() {
        let mut buckets = QuotaBuckets::default();
        let start = Instant::now();
        for name in 0..BUCKETS_MAX {
            buckets.bucket_mut(&key(name), RATE, start).take(10_000, RATE, start);
        }
        // No bucket can be evicted, so new clients share one and existing buckets are unaffected.
        for name in BUCKETS_MAX..3 * BUCKETS_MAX {
            buckets.bucket_mut(&key(name), RATE, start).take(1, RATE, start);
        }
        assert_eq!(buckets.buckets.len(), BUCKETS_MAX + 1);
        let throttle_time = |buckets: &mut QuotaBuckets, name| {
            buckets.bucket_mut(&key(name), RATE, start).throttle_time(RATE, start)
        };
        assert_eq!(throttle_time(&mut buckets, 0), Duration::from_secs(9));
        assert_eq!(throttle_time(&mut buckets, BUCKETS_MAX), Duration::from_secs(19));
        // Buckets that have refilled are evicted, which frees capacity.
        buckets.bucket_mut(&key(3 * BUCKETS_MAX), RATE, start + Duration::from_mins(1));
        assert_eq!(buckets.buckets.len(), 1);
    }
}
