//! Stores [moments](server_core::tier::StoredMoment) in the location while transactions commit to
//! tiered topics. The [keeper](super::ownership) does this, so a clone stores none.

use super::{Tiering, check_interval};
use crate::controller::has_tiered_topic;
use protocol::api::{Moment, MomentEnds};
use raft::GroupId;
use server_broker::transactions::Transactions;
use server_core::config::Config;
use server_core::metadata::Image;
use server_core::tier::{
    MOMENT_BYTES_MAX, MOMENTS_LISTED_MAX, ObjectError, StoredEnds, StoredMoment, encode_checked,
    expired_moments, moment_directory, moment_path, moment_times,
};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// The interval between moments, in checks of the location. That is a minute by default.
const CHECKS_PER_MOMENT: u32 = 6;

fn moment_interval(config: &Config) -> Duration {
    check_interval(config).saturating_mul(CHECKS_PER_MOMENT)
}

#[derive(Debug, thiserror::Error)]
enum MomentError {
    #[error("{0}")]
    NotTaken(server_core::error::Error),
    #[error("a tiered partition has no leader")]
    Incomplete,
    #[error("it has {0} bytes, and the limit is {MOMENT_BYTES_MAX}")]
    TooLarge(usize),
    #[error("{0}")]
    Location(ObjectError),
}

impl Tiering {
    pub(super) async fn keep_storing_moments(&self, transactions: &Transactions) {
        // The commits that this node's last moment is known to have.
        let mut stored = BTreeMap::new();
        let mut is_failing = false;
        loop {
            self.live.pause(moment_interval).await;
            if !self.is_location_usable() {
                // Forget the last moment, because a takeover of the location may follow and delete
                // it.
                stored.clear();
            }
            let image = self.router.image();
            if !(self.is_keeper() && has_tiered_topic(&image)) {
                continue;
            }
            // Check for new commits without a barrier first, so that a cluster without transactions
            // is never paused.
            let ends = Box::pin(transactions.gather_ends(&image)).await;
            let commits = tiered_commits(&image, &ends);
            let Some(commits) = commits.filter(|it| !it.is_empty() && *it != stored) else {
                continue;
            };
            match Box::pin(self.store_moment(transactions)).await {
                Ok(()) => (stored, is_failing) = (commits, false),
                Err(error) if is_failing => tracing::debug!(%error, "still cannot store a moment"),
                Err(error) => {
                    tracing::warn!(%error, "cannot store a moment in the tier's location");
                    is_failing = true;
                }
            }
        }
    }

    async fn store_moment(&self, transactions: &Transactions) -> Result<(), MomentError> {
        let moment = transactions.take_moment().await.map_err(MomentError::NotTaken)?;
        let image = self.router.image();
        let path = moment_path(image.cluster(), moment.taken_at_ms);
        let is_tiered =
            |id: Uuid| image.topic_of(id).is_some_and(|(_, topic)| topic.settings.is_tiered());
        let bytes = encode_checked(&to_stored(moment, is_tiered).ok_or(MomentError::Incomplete)?);
        if bytes.len() > MOMENT_BYTES_MAX {
            return Err(MomentError::TooLarge(bytes.len()));
        }
        if self.is_location_usable() {
            self.remote().put(&path, vec![bytes]).await.map_err(MomentError::Location)?;
            if let Err(error) = self.delete_moments(expired_moments).await {
                tracing::debug!(%error, "the next moment deletes the expired ones");
            }
        }
        Ok(())
    }

    /// Deletes the moments that `select` returns, given the times of all.
    pub(super) async fn delete_moments(
        &self,
        select: fn(&[i64]) -> Vec<i64>,
    ) -> Result<(), ObjectError> {
        let cluster = self.router.image().cluster();
        let listed = self.remote().list(&moment_directory(cluster), MOMENTS_LISTED_MAX).await?;
        let times = moment_times(listed.iter().map(|(path, _)| path.as_str()));
        for time in select(&times) {
            self.remote().delete(&moment_path(cluster, time)).await?;
        }
        Ok(())
    }
}

/// Returns the end of the commits in each tiered partition that has any, or `None` if the ends of
/// one are unknown.
fn tiered_commits(
    image: &Image,
    ends: &BTreeMap<GroupId, MomentEnds>,
) -> Option<BTreeMap<GroupId, u64>> {
    let mut commits = BTreeMap::new();
    for (_, topic) in image.topics().filter(|(_, topic)| topic.settings.is_tiered()) {
        for partition in &topic.partitions {
            let end = ends.get(&partition.group)?.commits_end;
            commits.extend((end > 0).then_some((partition.group, end)));
        }
    }
    Some(commits)
}

/// Returns `None` if the moment lacks a tiered partition, so that no restore could use it.
fn to_stored(moment: Moment, is_tiered: impl Fn(Uuid) -> bool) -> Option<StoredMoment> {
    let convert = |ends: MomentEnds| StoredEnds {
        high_watermark: ends.high_watermark,
        last_stable_offset: ends.last_stable_offset,
        commits_end: ends.commits_end.min(ends.high_watermark),
        leader_epoch: ends.leader_epoch,
    };
    let mut stored = StoredMoment { topics: BTreeMap::new(), offsets: BTreeMap::new() };
    for topic in moment.topics {
        if is_tiered(topic.id) && topic.partitions.contains(&None) {
            return None;
        }
        let partitions = topic.partitions.into_iter().map(|ends| ends.map(convert));
        stored.topics.insert(topic.id, partitions.collect());
    }
    for row in moment.offsets.into_iter().filter(|row| is_tiered(row.topic_id)) {
        stored.offsets.insert((row.group, row.topic_id, row.partition), (row.offset, row.metadata));
    }
    Some(stored)
}
