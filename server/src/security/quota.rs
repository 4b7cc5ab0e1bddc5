//! How much a caller may do in a second: write, read, keep a node busy, create and delete partitions, connect. A limit is a
//! bucket that can go into debt: what is larger than a second's worth passes once, and is waited for after.

use super::user::UserName;
use crate::error::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::{Duration, Instant};
use utoipa::ToSchema;

/// Stands for each that has no limit of its own.
pub const EACH: &str = "*";
/// The longest name of a user or of a client that has a limit of its own.
pub const NAME_BYTES_MAX: usize = 255;
/// The least limit of bytes: less would stop a caller for good.
const BYTES_MIN: u64 = 1024;
/// Seconds whose partitions may be created at once after a pause. Kafka has as many by default.
const MUTATION_SECONDS: u32 = 11;

/// What is limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Measured {
    /// Bytes that a caller writes.
    Produced,
    /// Bytes that a caller reads.
    Fetched,
    /// Microseconds for which his requests keep a thread busy.
    Busy,
    /// Partitions that he creates or deletes.
    Mutations,
    /// Connections that come from an address.
    Connections,
}

/// Whose limit it is: a user, the software that calls itself so, or both; or an address. `*` is each that has none of its own.
#[derive(
    Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(default)]
pub struct QuotaOwner {
    /// The user that the quota applies to.
    #[schema(example = "alice")]
    pub user: Option<String>,
    /// The client id of Kafka's protocol. Anybody can call himself so.
    pub client_id: Option<String>,
    /// The address that connections come from. It stands alone.
    pub ip: Option<String>,
}

/// The limits of a caller, of one node each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Quota {
    /// Bytes a second that he may write.
    #[schema(example = 10_485_760)]
    pub produce_bytes_per_second: Option<u64>,
    /// Bytes a second that he may read.
    pub fetch_bytes_per_second: Option<u64>,
    /// How much of one thread's time his requests may take, in percent; 200 is all of two threads.
    pub request_percentage: Option<u64>,
    /// Partitions a second that he may create or delete.
    pub controller_mutation_rate: Option<u64>,
    /// Connections a second that may come from an address.
    pub connection_creation_rate: Option<u64>,
}

/// How fast a caller gets back what he has used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// So much each second.
    pub per_second: u64,
    /// Of so many seconds it is saved up.
    pub seconds: u32,
}

impl Measured {
    /// Everything that is limited.
    pub const ALL: [Self; 5] =
        [Self::Produced, Self::Fetched, Self::Busy, Self::Mutations, Self::Connections];

    /// What Kafka calls the limit.
    pub fn kafka_name(self) -> &'static str {
        match self {
            Self::Produced => "producer_byte_rate",
            Self::Fetched => "consumer_byte_rate",
            Self::Busy => "request_percentage",
            Self::Mutations => "controller_mutation_rate",
            Self::Connections => "connection_creation_rate",
        }
    }

    fn least(self) -> u64 {
        match self {
            Self::Produced | Self::Fetched => BYTES_MIN,
            Self::Busy | Self::Mutations | Self::Connections => 1,
        }
    }
}

impl QuotaOwner {
    /// Those whose limits count for a caller, the most special first, as Kafka has it.
    pub fn of(user: &str, client_id: &str) -> [Self; 8] {
        let owner = |user: Option<&str>, client_id: Option<&str>| Self {
            user: user.map(str::to_owned),
            client_id: client_id.map(str::to_owned),
            ip: None,
        };
        let (user, client, each) = (Some(user), Some(client_id), Some(EACH));
        [
            owner(user, client),
            owner(user, each),
            owner(user, None),
            owner(each, client),
            owner(each, each),
            owner(each, None),
            owner(None, client),
            owner(None, each),
        ]
    }

    /// Those whose limits count for an address, the most special first.
    pub fn of_address(ip: IpAddr) -> [Self; 2] {
        [ip.to_canonical().to_string(), EACH.to_owned()]
            .map(|ip| Self { ip: Some(ip), ..Self::default() })
    }

    /// Refuses who is nobody. An address is given as it is written most briefly.
    pub fn checked(mut self) -> Result<Self, Error> {
        let refuse = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
        let names = [&self.user, &self.client_id];
        if let Some(ip) = &mut self.ip {
            if names.iter().any(|name| name.is_some()) {
                return refuse("a quota is of an ip, or of a user and client_id, not both".into());
            }
            match ip.parse::<IpAddr>() {
                Ok(address) => *ip = address.to_canonical().to_string(),
                Err(_no_address) if *ip == EACH => {}
                Err(_no_address) => {
                    return refuse(format!("ip {ip:?} is no address, nor {EACH} for each"));
                }
            }
            return Ok(self);
        }
        let is_name = |name: &String| (1..=NAME_BYTES_MAX).contains(&name.len());
        if names.iter().all(|name| name.is_none()) || !names.iter().copied().flatten().all(is_name)
        {
            return refuse(format!(
                "a quota is of a user, of a client_id, or of both, with 1 to {NAME_BYTES_MAX} bytes each, or of an ip"
            ));
        }
        Ok(self)
    }

    /// The bytes that it takes at most as the codec writes it, with its limits.
    pub fn bytes(&self) -> usize {
        let names = [&self.user, &self.client_id, &self.ip].into_iter().flatten();
        names.map(String::len).sum::<usize>() + 14 * 9
    }
}

impl Quota {
    /// The limit of one of them.
    pub fn of(&self, measured: Measured) -> Option<u64> {
        match measured {
            Measured::Produced => self.produce_bytes_per_second,
            Measured::Fetched => self.fetch_bytes_per_second,
            Measured::Busy => self.request_percentage,
            Measured::Mutations => self.controller_mutation_rate,
            Measured::Connections => self.connection_creation_rate,
        }
    }

    /// Sets one of them, or removes it.
    pub fn set(&mut self, measured: Measured, limit: Option<u64>) {
        *match measured {
            Measured::Produced => &mut self.produce_bytes_per_second,
            Measured::Fetched => &mut self.fetch_bytes_per_second,
            Measured::Busy => &mut self.request_percentage,
            Measured::Mutations => &mut self.controller_mutation_rate,
            Measured::Connections => &mut self.connection_creation_rate,
        } = limit;
    }

    /// How fast a caller gets back what he has used of one of them.
    pub fn rate(&self, measured: Measured) -> Option<Rate> {
        let limit = self.of(measured)?;
        Some(match measured {
            Measured::Produced | Measured::Fetched | Measured::Connections => {
                Rate { per_second: limit, seconds: 1 }
            }
            // A hundredth of a second is 10,000 microseconds.
            Measured::Busy => Rate { per_second: limit.saturating_mul(10_000), seconds: 1 },
            Measured::Mutations => Rate { per_second: limit, seconds: MUTATION_SECONDS },
        })
    }

    /// Refuses limits that nobody could live with, and those that its owner does not have.
    pub fn check(&self, owner: &QuotaOwner) -> Result<(), Error> {
        let refuse = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
        // Removing a quota stays possible under any name.
        if let Some(user) = owner.user.as_deref().filter(|user| *user != EACH)
            && *self != Self::default()
        {
            UserName::referenced(user)?;
        }
        for measured in Measured::ALL {
            let Some(limit) = self.of(measured) else { continue };
            let (name, least) = (measured.kafka_name(), measured.least());
            if limit < least {
                return refuse(format!("{name} {limit}: the least is {least}"));
            }
            if (measured == Measured::Connections) != owner.ip.is_some() {
                let rule = "an ip has a connection_creation_rate, and users and client ids have the other limits";
                return refuse(format!("{name}: {rule}"));
            }
        }
        Ok(())
    }
}

/// What a caller has left.
#[derive(Debug, Clone, Copy)]
pub struct Bucket {
    /// Below 0 he waits.
    left: f64,
    at: Instant,
}

impl Rate {
    fn most(self) -> f64 {
        number(self.per_second) * f64::from(self.seconds)
    }
}

impl Bucket {
    /// One that nothing was taken of.
    pub fn full(rate: Rate, now: Instant) -> Self {
        Self { left: rate.most(), at: now }
    }

    /// Takes so much out, however much is left.
    pub fn take(&mut self, amount: usize, rate: Rate, now: Instant) {
        self.fill(rate, now);
        self.left -= number(u64::try_from(amount).unwrap_or(u64::MAX));
    }

    /// Takes so much out if anything is left; else says how long that takes.
    pub fn claim(&mut self, amount: usize, rate: Rate, now: Instant) -> Result<(), Duration> {
        let owed = self.owed(rate, now);
        if !owed.is_zero() {
            return Err(owed);
        }
        self.take(amount, rate, now);
        Ok(())
    }

    /// Puts back what was taken and not used.
    pub fn put_back(&mut self, amount: usize, rate: Rate, now: Instant) {
        self.fill(rate, now);
        let amount = number(u64::try_from(amount).unwrap_or(u64::MAX));
        self.left = (self.left + amount).min(rate.most());
    }

    /// How long until something is left again.
    pub fn owed(&mut self, rate: Rate, now: Instant) -> Duration {
        self.fill(rate, now);
        Duration::from_secs_f64((-self.left / number(rate.per_second)).clamp(0.0, 3600.0))
    }

    /// Whether it is as good as a new one.
    pub fn is_full(&mut self, rate: Rate, now: Instant) -> bool {
        self.fill(rate, now);
        self.left >= rate.most()
    }

    fn fill(&mut self, rate: Rate, now: Instant) {
        let since = now.saturating_duration_since(self.at).as_secs_f64();
        let filled = self.left + since * number(rate.per_second);
        (self.left, self.at) = (filled.min(rate.most()), now);
    }
}

#[expect(clippy::as_conversions, clippy::cast_precision_loss, reason = "rates need no 53 bits")]
fn number(amount: u64) -> f64 {
    amount as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_larger_than_a_seconds_worth_passes_and_is_waited_for() {
        let (start, rate) = (Instant::now(), Rate { per_second: 1000, seconds: 1 });
        let after = |ms| start + Duration::from_millis(ms);
        let mut bucket = Bucket::full(rate, start);
        assert_eq!(bucket.owed(rate, start), Duration::ZERO);
        bucket.take(5000, rate, start);
        assert_eq!(bucket.owed(rate, start), Duration::from_secs(4));
        assert_eq!(bucket.owed(rate, after(3000)), Duration::from_secs(1));
        assert!(!bucket.is_full(rate, after(4500)) && bucket.is_full(rate, after(9000)));
        // What was not used is not saved up for more than a second.
        bucket.take(1000, rate, after(60_000));
        assert_eq!(bucket.owed(rate, after(60_000)), Duration::ZERO);
        bucket.take(500, rate, after(60_000));
        assert_eq!(bucket.owed(rate, after(60_000)), Duration::from_millis(500));
        bucket.put_back(500, rate, after(60_000));
        assert_eq!(bucket.owed(rate, after(60_000)), Duration::ZERO);
    }

    #[test]
    fn a_quota_is_somebodys_and_leaves_something() {
        let text = |name: Option<&str>| name.map(str::to_owned);
        let owner = |user, client_id, ip| {
            let owner = QuotaOwner { user: text(user), client_id: text(client_id), ip: text(ip) };
            owner.checked().map_err(|error| error.message)
        };
        assert!(owner(Some("*"), None, None).is_ok() && owner(None, None, None).is_err());
        assert!(owner(Some(""), None, None).is_err());
        assert!(owner(Some("a"), None, Some("10.0.0.1")).unwrap_err().contains("not both"));
        assert!(owner(None, None, Some("a.example")).unwrap_err().contains("no address"));
        let address = owner(None, None, Some("::ffff:10.0.0.1")).unwrap();
        assert_eq!(address, QuotaOwner::of_address("10.0.0.1".parse().unwrap())[0]);
        assert_eq!(
            owner(None, None, Some("*")),
            Ok(QuotaOwner::of_address([1; 4].into())[1].clone())
        );

        let user = owner(Some("a"), None, None).unwrap();
        let one = |measured, limit| {
            let mut quota = Quota::default();
            quota.set(measured, Some(limit));
            quota
        };
        assert!(Quota::default().check(&user).is_ok());
        for measured in Measured::ALL {
            let least = measured.least();
            let is_of_address = measured == Measured::Connections;
            assert_eq!(one(measured, least).check(&user).is_ok(), !is_of_address, "{measured:?}");
            assert_eq!(one(measured, least).check(&address).is_ok(), is_of_address, "{measured:?}");
            assert!(one(measured, least - 1).check(&user).is_err(), "{measured:?}");
        }
    }
}
