//! Divides a node's memory limit among its caches and buffers.
//!
//! Each cache and buffer gets a number of 64ths of the limit, up to a size beyond which more does
//! not help. Replicas and connections divide what these and a reserve leave.
//!
//! Invariant: unless a setting raises one, the budgets that hold different bytes fit the limit
//! together.

use crate::config::{Config, ConfigError, DECOMPRESSED_BATCH_BYTES_MAX};
use crate::process::{container_memory, machine_memory};
use raft::transport::Limits;
use std::fmt;
use std::sync::LazyLock;
use storage::StoreMemory;

const MIB: usize = 1 << 20;
/// The memory use of a replica: its Raft core, its queues and tasks, and its log's metadata. See
/// `docs/reference/resources.md` for the measurement.
pub const REPLICA_BYTES: usize = 64 << 10;
/// The memory use of an idle client connection with TLS.
const CONNECTION_BYTES: usize = 32 << 10;
/// The 64ths of the limit that no budget gets. They are for replicated state and the allocator.
const RESERVED_PARTS: usize = 2;
/// The limit on a system that does not report its memory.
const ASSUMED_BYTES: usize = 2048 * MIB;
/// The largest request that the limits of one client address admit.
const REQUEST_BYTES_MAX: usize = 256 * MIB;

/// The memory that a node may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimit {
    pub bytes: usize,
    pub source: LimitSource,
}

/// The origin of a memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitSource {
    Setting,
    Cgroup,
    Machine,
    /// The system does not report its memory.
    Assumed,
}

impl LimitSource {
    /// Returns the label in the metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Setting => "setting",
            Self::Cgroup => "cgroup",
            Self::Machine => "machine",
            Self::Assumed => "assumed",
        }
    }
}

impl MemoryLimit {
    /// The smallest limit with which a node starts.
    pub const BYTES_MIN: usize = 256 * MIB;

    /// Returns the limit that the operating system imposes. It is read once, so that all parts of a
    /// node use the same.
    pub fn of_system() -> Self {
        static LIMIT: LazyLock<MemoryLimit> = LazyLock::new(|| {
            let limits = [
                (machine_memory(), LimitSource::Machine),
                (container_memory(), LimitSource::Cgroup),
            ];
            let known = limits.into_iter().filter_map(|(bytes, source)| {
                Some(MemoryLimit { bytes: usize::try_from(bytes?).ok()?, source })
            });
            let assumed = MemoryLimit { bytes: ASSUMED_BYTES, source: LimitSource::Assumed };
            known.min_by_key(|limit| limit.bytes).unwrap_or(assumed)
        });
        *LIMIT
    }

    /// Returns whether a setting is above a limit that is known.
    pub fn is_exceeded_by(self, bytes: usize) -> bool {
        bytes > self.bytes && self.source != LimitSource::Assumed
    }

    /// Applies the setting. It cannot exceed a limit at which the kernel kills the process.
    fn with_setting(self, setting: Option<usize>) -> Result<Self, ConfigError> {
        match setting {
            None => Ok(self),
            Some(bytes) if self.is_exceeded_by(bytes) => Err(ConfigError(format!(
                "memory-limit-bytes is {} MiB, but this node can use only {self}: lower the \
                 setting, or remove it",
                bytes.div_ceil(MIB)
            ))),
            Some(bytes) => Ok(Self { bytes, source: LimitSource::Setting }),
        }
    }
}

impl fmt::Display for MemoryLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let source = if self.source == LimitSource::Setting {
            "memory-limit-bytes"
        } else {
            self.source.name()
        };
        write!(f, "{} MiB ({source})", self.bytes / MIB)
    }
}

/// The limits that follow from a node's memory and its settings. Sizes are in bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemoryBudgets {
    pub limit: MemoryLimit,
    /// All requests of clients.
    pub incoming: usize,
    /// All reads and responses.
    pub outgoing: usize,
    /// The part of `outgoing` that reads may hold.
    pub reads: usize,
    /// One request.
    pub request: usize,
    /// One request or new batch after decompression.
    pub decompressed_request: usize,
    pub decompression: usize,
    pub produce: usize,
    pub proposals: usize,
    pub tail_cache: usize,
    pub store: StoreMemory,
    pub transport: Limits,
    pub fetch_sessions: usize,
    pub compaction: usize,
    pub key_indexes: usize,
    pub record_keys: usize,
    pub queue_caches: usize,
    pub tier_caches: usize,
    pub tier_uploads: usize,
    pub replicas_max: usize,
    pub http_connections_max: usize,
    pub kafka_connections_max: usize,
}

impl MemoryBudgets {
    /// Returns the budgets of a node on this system, or fails if its limit is too small.
    pub fn of(config: &Config) -> Result<Self, ConfigError> {
        Self::within(MemoryLimit::of_system().with_setting(config.memory_limit_bytes)?, config)
    }

    /// Returns the part of `decompression` that keeps the batches in which HTTP pages have ended.
    pub fn unfinished_batches(&self) -> usize {
        (self.decompression / 8).min(32 * MIB)
    }

    fn within(limit: MemoryLimit, config: &Config) -> Result<Self, ConfigError> {
        let defaults = Config::default();
        let explicit = |name: &str, field: fn(&Config) -> usize| {
            let is_set = config.explicit.0.contains(name) || field(config) != field(&defaults);
            is_set.then(|| field(config))
        };
        let tail_cache = explicit("tail-cache-bytes", |config| config.tail_cache_bytes);
        let request = explicit("http-body-bytes-max", |config| config.http_body_bytes_max);
        // A request is held twice while it is converted.
        let two_requests = request.map_or(0, |bytes| 2 * bytes.min(REQUEST_BYTES_MAX));
        let part = shared_bytes(limit, tail_cache.unwrap_or(0), two_requests)? / 64;
        let share = |parts: usize, bytes_max: usize| (parts * part).min(bytes_max);
        let setting = |name, field: fn(&Config) -> usize, derived: usize| {
            explicit(name, field).unwrap_or(field(config).min(derived))
        };

        let mut store = StoreMemory::MAX;
        store.database_cache = share(1, store.database_cache);
        store.sealed_indexes = share(2, store.sealed_indexes);
        let proposals = setting("proposal-bytes-max", |config| config.proposal_bytes_max, 8 * part);
        // A full queue blocks threads, so the limits of proposals and peers must apply before it.
        store.write_queue = (proposals + 8 * part).min(store.write_queue);
        let outgoing = share(12, 1024 * MIB).max(2 * two_requests);
        let buffers = Self {
            limit,
            incoming: share(6, 1024 * MIB).max(two_requests),
            outgoing,
            reads: config.read_memory_bytes.unwrap_or(outgoing),
            request: request.unwrap_or(share(3, config.http_body_bytes_max)),
            decompressed_request: (3 * part)
                .max(two_requests / 2)
                .min(DECOMPRESSED_BATCH_BYTES_MAX),
            decompression: share(4, 1024 * MIB),
            // These two budgets count bytes that `incoming` also counts. They are larger, so that
            // `incoming` slows a producer down before they reject it.
            produce: setting("produce-bytes-max", |config| config.produce_bytes_max, 8 * part),
            proposals,
            tail_cache: tail_cache.unwrap_or(share(4, config.tail_cache_bytes)),
            store,
            transport: transport_limits(part),
            fetch_sessions: share(1, 128 * MIB),
            compaction: share(3, 800 * MIB),
            key_indexes: part,
            record_keys: share(1, 256 * MIB),
            queue_caches: share(2, 208 * MIB),
            tier_caches: share(4, 304 * MIB),
            tier_uploads: share(4, 128 * MIB),
            replicas_max: 0,
            http_connections_max: 0,
            kafka_connections_max: 0,
        };

        let has_tier = config.tier_location.as_deref().is_some_and(|it| !it.is_empty());
        let left =
            limit.bytes.saturating_sub(buffers.buffer_bytes(has_tier) + RESERVED_PARTS * part);
        let replicas = config.replicas_max.min(left / 2 / REPLICA_BYTES);
        let connections = (left - replicas * REPLICA_BYTES) / 2 / CONNECTION_BYTES;
        Ok(Self {
            replicas_max: setting("replicas-max", |config| config.replicas_max, replicas),
            http_connections_max: setting(
                "http-connections-max",
                |config| config.http_connections_max,
                connections,
            ),
            kafka_connections_max: setting(
                "kafka-connections-max",
                |config| config.kafka_connections_max,
                connections,
            ),
            ..buffers
        })
    }

    /// Returns the total of the caches and buffers, without those that hold the bytes of others.
    fn buffer_bytes(&self, has_tier: bool) -> usize {
        let peers = &self.transport.request_bytes_max;
        let clients = self.incoming + self.outgoing + self.decompression + self.fetch_sessions;
        // The database cache counts twice: for the state store, and for the `sled` log engine.
        let store = self.tail_cache + 2 * self.store.database_cache + self.store.sealed_indexes;
        let features = self.compaction + self.key_indexes + self.record_keys + self.queue_caches;
        let tier = if has_tier { self.tier_caches + self.tier_uploads } else { 0 };
        clients + peers.data + peers.call + peers.catch_up + store + features + tier
    }
}

/// Returns the memory that is divided into shares. Explicit sizes are deducted first, as far as
/// they exceed their shares of the smallest limit.
fn shared_bytes(
    limit: MemoryLimit,
    tail_cache: usize,
    two_requests: usize,
) -> Result<usize, ConfigError> {
    let part = MemoryLimit::BYTES_MIN / 64;
    let for_cache = tail_cache.saturating_sub(4 * part);
    // A record that is accepted must be readable, which takes twice as much as its request.
    let for_requests = 3 * two_requests.saturating_sub(6 * part);
    let deducted = for_cache.saturating_add(for_requests);
    let needed = deducted.saturating_add(MemoryLimit::BYTES_MIN);
    if limit.bytes >= needed {
        return Ok(limit.bytes - deducted);
    }
    let remedy = match (for_cache, for_requests) {
        (0, 0) => "",
        (_, 0) => ", or lower tail-cache-bytes",
        (0, _) => ", or lower http-body-bytes-max",
        (_, _) => ", or lower tail-cache-bytes and http-body-bytes-max",
    };
    Err(ConfigError(format!(
        "the memory limit is {limit}, but this node needs at least {} MiB: raise the limit{remedy}",
        needed.div_ceil(MIB)
    )))
}

/// Returns the limits of the transport, given a 64th of the memory.
fn transport_limits(part: usize) -> Limits {
    let mut limits = Limits::default();
    for (bytes_max, parts) in [
        // The first two queues hold proposals and produce requests, which other budgets count.
        (&mut limits.queue_bytes_max.data, 8),
        (&mut limits.queue_bytes_max.call, 8),
        (&mut limits.queue_bytes_max.catch_up, 1),
        (&mut limits.request_bytes_max.data, 2),
        (&mut limits.request_bytes_max.call, 2),
        (&mut limits.request_bytes_max.catch_up, 1),
        (&mut limits.frame_bytes_max, 4),
    ] {
        *bytes_max = (parts * part).min(*bytes_max);
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, Command, FromArgMatches};

    fn budgets(mib: usize, flags: &str) -> Result<MemoryBudgets, ConfigError> {
        let command = Config::augment_args(Command::new("ottla").no_binary_name(true));
        let config =
            Config::from_arg_matches(&command.get_matches_from(flags.split_whitespace())).unwrap();
        let system = MemoryLimit { bytes: mib * MIB, source: LimitSource::Cgroup };
        MemoryBudgets::within(system.with_setting(config.memory_limit_bytes)?, &config)
    }

    #[test]
    fn defaults_follow_the_limit_and_explicit_settings_do_not() {
        for (mib, flags, expected) in [
            (256, "", (16, 12, 32, 608)),
            (512, "", (32, 24, 64, 1216)),
            (2048, "", (64, 64, 128, 4000)),
            (65_536, "", (64, 64, 128, 4000)),
            (65_536, "--memory-limit-bytes 512MiB", (32, 24, 64, 1216)),
            (512, "--produce-bytes-max 128MiB --replicas-max 4000", (32, 24, 128, 4000)),
            (512, "--tail-cache-bytes 64MiB", (64, 21, 58, 1206)),
            (512, "--tail-cache-bytes 1MiB", (1, 24, 64, 1464)),
            (1024, "--http-body-bytes-max 64MiB", (44, 64, 89, 2717)),
        ] {
            let actual = budgets(mib, flags).unwrap();
            let found = (
                actual.tail_cache / MIB,
                actual.request / MIB,
                actual.produce / MIB,
                actual.replicas_max,
            );
            assert_eq!(found, expected, "{mib} MiB {flags}");
        }
    }

    #[test]
    fn a_refusal_names_the_smallest_limit_that_is_accepted() {
        for (flags, needed) in
            [("", 256), ("--tail-cache-bytes 1GiB", 1264), ("--http-body-bytes-max 64MiB", 568)]
        {
            let error = budgets(needed - 1, flags).unwrap_err().0;
            assert!(error.contains(&format!("needs at least {needed} MiB")), "{error}");
            budgets(needed, flags).unwrap();
        }
        let error = budgets(512, "--memory-limit-bytes 1GiB").unwrap_err().0;
        assert!(error.contains("only 512 MiB (cgroup)"), "{error}");
    }

    #[test]
    fn replicas_and_connections_divide_what_the_buffers_leave() {
        for (mib, without_tier, with_tier) in [
            (256, (608, 608), (352, 352)),
            (512, (1216, 1216), (704, 704)),
            (1024, (2432, 2432), (1408, 1408)),
            (2048, (4000, 7008), (3456, 3456)),
            (4096, (4000, 8192), (4000, 8192)),
        ] {
            for (flags, expected) in [("", without_tier), ("--tier-location /tier", with_tier)] {
                let actual = budgets(mib, flags).unwrap();
                assert_eq!(
                    (actual.replicas_max, actual.http_connections_max),
                    expected,
                    "{mib} {flags}"
                );
                assert_eq!(actual.kafka_connections_max, actual.http_connections_max);
            }
        }
    }

    #[test]
    fn all_budgets_together_fit_any_limit() {
        for (mib_min, flags) in [
            (256, ""),
            (256, "--tier-location /tier"),
            (568, "--tier-location /tier --http-body-bytes-max 64MiB"),
            (1264, "--tier-location /tier --tail-cache-bytes 1GiB"),
        ] {
            for mib in [mib_min, mib_min + 44, 2 * mib_min, 1907, 2048, 4096, 1 << 20] {
                let actual = budgets(mib, flags).unwrap();
                let peers = actual.transport.request_bytes_max;
                let has_tier = flags.contains("tier");
                let parts = [
                    actual.incoming,
                    actual.outgoing,
                    actual.decompression,
                    peers.data + peers.call + peers.catch_up,
                    actual.tail_cache,
                    2 * actual.store.database_cache + actual.store.sealed_indexes,
                    actual.fetch_sessions,
                    actual.key_indexes,
                    actual.record_keys,
                    actual.compaction,
                    actual.queue_caches,
                    usize::from(has_tier) * (actual.tier_caches + actual.tier_uploads),
                    actual.replicas_max * REPLICA_BYTES,
                    (actual.http_connections_max + actual.kafka_connections_max) * CONNECTION_BYTES,
                ];
                assert!(parts.iter().sum::<usize>() + 8 * MIB <= mib * MIB, "{flags}: {actual:?}");
                assert!(
                    actual.replicas_max.min(actual.http_connections_max) >= 352,
                    "{flags}: {actual:?}"
                );
            }
        }
    }
}
