//! The moments that a cluster stores in its location. Partitions upload independently, so a restore
//! needs one to end them with whole transactions.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use uuid::Uuid;

/// The maximum size of an encoded moment.
pub const MOMENT_BYTES_MAX: usize = 16 << 20;
/// The maximum number of moments that are listed. [`expired_moments`] leaves at most 217, so there
/// are more only while deletions fail.
pub const MOMENTS_LISTED_MAX: usize = 10_000;
/// The lengths of the periods by which moments are thinned, as powers of two milliseconds: from a
/// second to two years.
const PERIOD_EXPONENTS: Range<u32> = 10..37;
/// The number of periods of each length that keep a moment.
const PERIODS_KEPT: usize = 8;
const SUFFIX: &str = ".moment";

/// The state of a cluster while no transaction was committing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMoment {
    /// The partitions of all topics, because one may be tiered later. `None` if the leader did not
    /// respond.
    pub topics: BTreeMap<Uuid, Vec<Option<StoredEnds>>>,
    /// The offset and the metadata of each commit in a tiered topic, by group, topic and partition.
    pub offsets: BTreeMap<(String, Uuid, u32), (u64, String)>,
}

/// A partition at a [`StoredMoment`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredEnds {
    pub high_watermark: u64,
    pub last_stable_offset: u64,
    /// No commit marker lies between this offset and the high watermark.
    pub commits_end: u64,
    /// A record of a later epoch below the high watermark has replaced one that a recovery lost.
    pub leader_epoch: u64,
}

/// Returns the directory of a cluster's moments. Its name is no topic id, so sweeps ignore it.
pub fn moment_directory(cluster: Uuid) -> String {
    format!("{cluster}/moments")
}

/// Returns the path of the moment with this time, in milliseconds since the Unix epoch.
pub fn moment_path(cluster: Uuid, time_ms: i64) -> String {
    format!("{}/{time_ms}{SUFFIX}", moment_directory(cluster))
}

/// Returns the times of the moments among `paths`, oldest first.
pub fn moment_times<'a>(paths: impl IntoIterator<Item = &'a str>) -> Vec<i64> {
    let names = paths.into_iter().filter_map(|path| path.rsplit('/').next()?.strip_suffix(SUFFIX));
    let mut times: Vec<i64> = names.filter_map(|name| name.parse().ok()).collect();
    times.sort_unstable();
    times
}

/// Returns the moments to delete from `times`, which is sorted.
///
/// The newest one stays, and the first one in each of the last periods of every length that have
/// any. The gaps thus grow with the age, and one moment is old enough for any lag of the uploads.
pub fn expired_moments(times: &[i64]) -> Vec<i64> {
    let mut kept: BTreeSet<i64> = times.last().copied().into_iter().collect();
    for exponent in PERIOD_EXPONENTS {
        let periods = times.chunk_by(|a, b| (*a >> exponent) == (*b >> exponent));
        kept.extend(periods.rev().take(PERIODS_KEPT).filter_map(|it| it.first().copied()));
    }
    times.iter().copied().filter(|time| !kept.contains(time)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thinning_keeps_a_moment_that_is_a_little_older_than_any_lag() {
        const MINUTE_MS: i64 = 60_000;
        let (first, mut times) = (30_000_000, Vec::new());
        let last = first + 2000;
        for minute in first..=last {
            times.push(minute * MINUTE_MS);
            let expired = expired_moments(&times);
            times.retain(|time| !expired.contains(time));
        }
        assert!(times.len() < 64, "{times:?}");
        for lag in [0, 1, 10, 100, 1000, 2000] {
            let mut ages = times.iter().rev().map(|time| last - time / MINUTE_MS);
            let age = ages.find(|age| *age >= lag).unwrap();
            assert!(age <= lag + lag / 3, "{lag}: {age}");
        }
    }

    #[test]
    fn a_listing_is_sorted_by_time_and_ignores_other_files() {
        let paths = [moment_path(Uuid::nil(), 10), moment_path(Uuid::nil(), 9), "d/8.tmp".into()];
        assert_eq!(moment_times(paths.iter().map(String::as_str)), [9, 10]);
    }
}
