//! Client quotas: rate limits on produced bytes, fetched bytes, request time, partition mutations
//! and connections. Each limit is a token bucket that can go into debt, so a request larger than
//! one second's allowance is accepted, and the client is throttled afterwards.

use super::user::UserName;
use crate::error::{Error, ErrorKind};
use protocol::api::QuotaLimit;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The name of a default quota, which applies to every client that has no quota of its own.
pub const DEFAULT_ENTITY: &str = "*";
/// The maximum length of the user name or client id in a quota, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// The minimum byte rate. A lower rate would effectively block a client permanently.
const BYTE_RATE_MIN: u64 = 1024;
/// The amount that one partition costs in a quota of mutations, whose rate may have a fraction.
pub const MUTATION_COST: usize = 1000;
/// The burst window for partition mutations, in seconds. It matches Kafka's default.
const MUTATION_BURST_SECONDS: u32 = 11;

/// A quantity that a quota can limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum QuotaKind {
    /// Bytes that a client produces.
    Produced,
    /// Bytes that a client fetches.
    Fetched,
    /// Microseconds of thread time that a client's requests use.
    Busy,
    /// Partitions that a client creates or deletes, each of which costs [`MUTATION_COST`].
    Mutations,
    /// New connections from an IP address.
    Connections,
}

/// The entity that a quota applies to: a user, a client id, both, or an IP address. `*` is the
/// default for every entity that has no quota of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct QuotaOwner {
    /// The user that the quota applies to.
    #[cfg_attr(feature = "openapi", schema(example = "alice"))]
    pub user: Option<String>,
    /// The Kafka client id. Clients choose it freely, so it is not authenticated.
    pub client_id: Option<String>,
    /// The source IP address of connections. It cannot be combined with a user or client id.
    pub ip: Option<String>,
}

/// The rate limits of a client. Each node enforces them separately.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct Quota {
    /// The maximum produce rate, in bytes per second.
    #[cfg_attr(feature = "openapi", schema(example = 10_485_760))]
    pub produce_bytes_per_second: Option<u64>,
    /// The maximum fetch rate, in bytes per second.
    pub fetch_bytes_per_second: Option<u64>,
    /// The maximum request time, as a percentage of one thread; 200 is two full threads.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<f64>))]
    pub request_percentage: Option<QuotaLimit>,
    /// The maximum number of partitions created or deleted per second.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<f64>))]
    pub controller_mutation_rate: Option<QuotaLimit>,
    /// The maximum number of new connections per second from an IP address.
    pub connection_creation_rate: Option<u64>,
}

/// The refill rate and burst size of a token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The amount added to the bucket per second.
    pub per_second: u64,
    /// The capacity of the bucket, in seconds of refill.
    pub seconds: u32,
}

impl QuotaKind {
    /// All quantities that a quota can limit.
    pub const ALL: [Self; 5] =
        [Self::Produced, Self::Fetched, Self::Busy, Self::Mutations, Self::Connections];

    /// Returns Kafka's name for the quota.
    pub fn kafka_name(self) -> &'static str {
        match self {
            Self::Produced => "producer_byte_rate",
            Self::Fetched => "consumer_byte_rate",
            Self::Busy => "request_percentage",
            Self::Mutations => "controller_mutation_rate",
            Self::Connections => "connection_creation_rate",
        }
    }

    /// Returns the lowest limit, in thousandths.
    fn thousandths_min(self) -> u64 {
        match self {
            Self::Produced | Self::Fetched => BYTE_RATE_MIN * 1000,
            Self::Connections => 1000,
            Self::Busy | Self::Mutations => 1,
        }
    }
}

impl QuotaOwner {
    /// Returns the entities whose quotas can apply to a client, most specific first, in Kafka's
    /// order of precedence.
    pub fn of(user: &str, client_id: &str) -> [Self; 8] {
        let owner = |user: Option<&str>, client_id: Option<&str>| Self {
            user: user.map(str::to_owned),
            client_id: client_id.map(str::to_owned),
            ip: None,
        };
        let user = Some(user);
        let client = Some(client_id);
        let default = Some(DEFAULT_ENTITY);
        [
            owner(user, client),
            owner(user, default),
            owner(user, None),
            owner(default, client),
            owner(default, default),
            owner(default, None),
            owner(None, client),
            owner(None, default),
        ]
    }

    /// Returns the entities whose quotas can apply to an IP address, most specific first.
    pub fn of_address(ip: IpAddr) -> [Self; 2] {
        [ip.to_canonical().to_string(), DEFAULT_ENTITY.to_owned()]
            .map(|ip| Self { ip: Some(ip), ..Self::default() })
    }

    /// Validates the entity, and converts its IP address to canonical form.
    pub fn checked(mut self) -> Result<Self, Error> {
        let reject = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
        let names = [&self.user, &self.client_id];
        if let Some(ip) = &mut self.ip {
            if names.iter().any(|name| name.is_some()) {
                return reject(
                    "a quota applies to an ip, or to a user and client_id, not both".into(),
                );
            }
            match ip.parse::<IpAddr>() {
                Ok(address) => *ip = address.to_canonical().to_string(),
                Err(_no_address) if *ip == DEFAULT_ENTITY => {}
                Err(_no_address) => {
                    return reject(format!("ip {ip:?} is not an IP address or {DEFAULT_ENTITY}"));
                }
            }
            return Ok(self);
        }
        let is_valid_name = |name: &String| (1..=NAME_BYTES_MAX).contains(&name.len());
        if names.iter().all(|name| name.is_none())
            || !names.iter().copied().flatten().all(is_valid_name)
        {
            return reject(format!(
                "a quota requires an ip, or a user, a client_id or both, of 1 to {NAME_BYTES_MAX} bytes each"
            ));
        }
        Ok(self)
    }

    /// Returns an upper bound on the encoded size of the entity and its limits.
    pub fn bytes(&self) -> usize {
        let names = [&self.user, &self.client_id, &self.ip].into_iter().flatten();
        names.map(String::len).sum::<usize>() + 14 * 9
    }
}

impl Quota {
    /// Returns the limit on one quantity, if it is set.
    pub fn of(&self, kind: QuotaKind) -> Option<QuotaLimit> {
        match kind {
            QuotaKind::Produced => self.produce_bytes_per_second.map(QuotaLimit::from),
            QuotaKind::Fetched => self.fetch_bytes_per_second.map(QuotaLimit::from),
            QuotaKind::Busy => self.request_percentage,
            QuotaKind::Mutations => self.controller_mutation_rate,
            QuotaKind::Connections => self.connection_creation_rate.map(QuotaLimit::from),
        }
    }

    /// Sets or removes the limit on one quantity. Fails for a fraction of bytes or connections.
    pub fn set(&mut self, kind: QuotaKind, limit: Option<QuotaLimit>) -> Result<(), Error> {
        let whole = |limit: QuotaLimit| {
            limit.whole().ok_or_else(|| {
                let message = format!("{} {limit}: expected a whole number", kind.kafka_name());
                Error::new(ErrorKind::InvalidRequest, message)
            })
        };
        match kind {
            QuotaKind::Produced => self.produce_bytes_per_second = limit.map(whole).transpose()?,
            QuotaKind::Fetched => self.fetch_bytes_per_second = limit.map(whole).transpose()?,
            QuotaKind::Busy => self.request_percentage = limit,
            QuotaKind::Mutations => self.controller_mutation_rate = limit,
            QuotaKind::Connections => {
                self.connection_creation_rate = limit.map(whole).transpose()?;
            }
        }
        Ok(())
    }

    /// Returns whether a limit has a fraction.
    pub fn has_fraction(&self) -> bool {
        QuotaKind::ALL.into_iter().filter_map(|kind| self.of(kind)).any(|it| it.whole().is_none())
    }

    /// Returns the token bucket rate for one quantity, if it is limited.
    pub fn rate(&self, kind: QuotaKind) -> Option<Rate> {
        let thousandths = self.of(kind)?.thousandths();
        Some(match kind {
            QuotaKind::Produced | QuotaKind::Fetched | QuotaKind::Connections => {
                Rate { per_second: thousandths / 1000, seconds: 1 }
            }
            // A thousandth of a percent of a second is ten microseconds.
            QuotaKind::Busy => Rate { per_second: thousandths.saturating_mul(10), seconds: 1 },
            QuotaKind::Mutations => {
                Rate { per_second: thousandths, seconds: MUTATION_BURST_SECONDS }
            }
        })
    }

    /// Rejects limits that are below the minimum or do not apply to this type of entity.
    pub fn check(&self, owner: &QuotaOwner) -> Result<(), Error> {
        let reject = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
        // Removing a quota stays possible under any name.
        if let Some(user) = owner.user.as_deref().filter(|user| *user != DEFAULT_ENTITY)
            && *self != Self::default()
        {
            UserName::referenced(user)?;
        }
        for kind in QuotaKind::ALL {
            let Some(limit) = self.of(kind) else { continue };
            let name = kind.kafka_name();
            let min = kind.thousandths_min();
            if limit.thousandths() < min {
                let min = if min < 1000 { "0.001".to_owned() } else { (min / 1000).to_string() };
                return reject(format!("{name} {limit}: the minimum is {min}"));
            }
            if (kind == QuotaKind::Connections) != owner.ip.is_some() {
                let rule = "connection_creation_rate applies only to an ip, and the other limits only to users and client ids";
                return reject(format!("{name}: {rule}"));
            }
        }
        Ok(())
    }
}

/// A token bucket that holds a client's remaining allowance.
#[derive(Debug, Clone, Copy)]
pub struct Bucket {
    /// The remaining allowance. The client is throttled while it is negative.
    tokens: f64,
    refilled_at: Instant,
}

impl Rate {
    fn capacity(self) -> f64 {
        to_f64(self.per_second) * f64::from(self.seconds)
    }
}

impl Bucket {
    /// Creates a full bucket.
    pub fn full(rate: Rate, now: Instant) -> Self {
        Self { tokens: rate.capacity(), refilled_at: now }
    }

    /// Deducts `amount`, going into debt if necessary.
    pub fn take(&mut self, amount: usize, rate: Rate, now: Instant) {
        self.refill(rate, now);
        self.tokens -= to_f64(u64::try_from(amount).unwrap_or(u64::MAX));
    }

    /// Deducts `amount` unless the bucket is in debt, in which case it returns the time until the
    /// debt is repaid.
    pub fn claim(&mut self, amount: usize, rate: Rate, now: Instant) -> Result<(), Duration> {
        let debt = self.throttle_time(rate, now);
        if !debt.is_zero() {
            return Err(debt);
        }
        self.take(amount, rate, now);
        Ok(())
    }

    /// Refunds an amount that was deducted but not used.
    pub fn refund(&mut self, amount: usize, rate: Rate, now: Instant) {
        self.refill(rate, now);
        let amount = to_f64(u64::try_from(amount).unwrap_or(u64::MAX));
        self.tokens = (self.tokens + amount).min(rate.capacity());
    }

    /// Returns the time until the debt is repaid, capped at one hour.
    pub fn throttle_time(&mut self, rate: Rate, now: Instant) -> Duration {
        self.refill(rate, now);
        Duration::from_secs_f64((-self.tokens / to_f64(rate.per_second)).clamp(0.0, 3600.0))
    }

    /// Returns whether the bucket is full, and therefore equivalent to a new one.
    pub fn is_full(&mut self, rate: Rate, now: Instant) -> bool {
        self.refill(rate, now);
        self.tokens >= rate.capacity()
    }

    fn refill(&mut self, rate: Rate, now: Instant) {
        let elapsed = now.saturating_duration_since(self.refilled_at).as_secs_f64();
        let filled = self.tokens + elapsed * to_f64(rate.per_second);
        (self.tokens, self.refilled_at) = (filled.min(rate.capacity()), now);
    }
}

#[expect(clippy::as_conversions, clippy::cast_precision_loss, reason = "53 bits suffice for rates")]
fn to_f64(amount: u64) -> f64 {
    amount as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_over_one_second_of_quota_is_admitted_then_throttled() {
        let start = Instant::now();
        let rate = Rate { per_second: 1000, seconds: 1 };
        let after = |ms| start + Duration::from_millis(ms);
        let mut bucket = Bucket::full(rate, start);
        assert_eq!(bucket.throttle_time(rate, start), Duration::ZERO);
        bucket.take(5000, rate, start);
        assert_eq!(bucket.throttle_time(rate, start), Duration::from_secs(4));
        assert_eq!(bucket.throttle_time(rate, after(3000)), Duration::from_secs(1));
        assert!(!bucket.is_full(rate, after(4500)) && bucket.is_full(rate, after(9000)));
        // Unused allowance accumulates for at most one second.
        bucket.take(1000, rate, after(60_000));
        assert_eq!(bucket.throttle_time(rate, after(60_000)), Duration::ZERO);
        bucket.take(500, rate, after(60_000));
        assert_eq!(bucket.throttle_time(rate, after(60_000)), Duration::from_millis(500));
        bucket.refund(500, rate, after(60_000));
        assert_eq!(bucket.throttle_time(rate, after(60_000)), Duration::ZERO);
    }

    #[test]
    fn a_quota_requires_a_valid_owner_and_a_positive_limit() {
        let text = |name: Option<&str>| name.map(str::to_owned);
        let owner = |user, client_id, ip| {
            let owner = QuotaOwner { user: text(user), client_id: text(client_id), ip: text(ip) };
            owner.checked().map_err(|error| error.message)
        };
        assert!(owner(Some("*"), None, None).is_ok() && owner(None, None, None).is_err());
        assert!(owner(Some(""), None, None).is_err());
        assert!(owner(Some("a"), None, Some("10.0.0.1")).unwrap_err().contains("not both"));
        assert!(owner(None, None, Some("a.example")).unwrap_err().contains("not an IP address"));
        let address = owner(None, None, Some("::ffff:10.0.0.1")).unwrap();
        assert_eq!(address, QuotaOwner::of_address("10.0.0.1".parse().unwrap())[0]);
        assert_eq!(
            owner(None, None, Some("*")),
            Ok(QuotaOwner::of_address([1; 4].into())[1].clone())
        );

        let user = owner(Some("a"), None, None).unwrap();
        let quota_with = |kind, limit: u64| {
            let mut quota = Quota::default();
            quota.set(kind, Some(limit.into())).unwrap();
            quota
        };
        assert!(Quota::default().check(&user).is_ok());
        for kind in QuotaKind::ALL {
            let min = kind.thousandths_min().div_ceil(1000);
            let is_per_address = kind == QuotaKind::Connections;
            assert_eq!(quota_with(kind, min).check(&user).is_ok(), !is_per_address, "{kind:?}");
            assert_eq!(quota_with(kind, min).check(&address).is_ok(), is_per_address, "{kind:?}");
            assert!(quota_with(kind, min - 1).check(&user).is_err(), "{kind:?}");
        }
    }
}
