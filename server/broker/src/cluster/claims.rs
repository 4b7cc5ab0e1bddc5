//! Claims, releases and promotes the topics that mirrors and restores write.

use super::{Change, Cluster, Created, NewTopic};
use crate::copies::{TIMEOUT_MAX, TIMEOUT_MIN};
use protocol::api::{Claim, ClaimTarget, CopyState, ORIGIN_EPOCHS_MAX, TopicSummary};
use protocol::{PARTITIONS_MAX, TopicName};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Epochs, Origin, OriginChange};
use server_core::tasks::boxed;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

impl Cluster {
    /// Records the source of a topic, which it creates if asked to, and makes the claim's session
    /// its only writer.
    #[boxed]
    pub async fn claim_topic(
        &self,
        name: &TopicName,
        claim: Claim,
        deadline: Instant,
    ) -> Result<Created, Error> {
        let origin = origin_of(&claim)?;
        if !claim.validate_only {
            // Otherwise a session that has sent no heartbeat yet would count as expired.
            self.replicas.copies().heartbeat(claim.session, None, deadline).await?;
        }
        let id = match &claim.target {
            ClaimTarget::Existing(id) | ClaimTarget::Adopt(id) => *id,
            ClaimTarget::Create(shape) => {
                let topic = NewTopic {
                    name: name.clone(),
                    partitions: Some(shape.partitions),
                    replication_factor: Some(shape.replication_factor),
                    config: shape.config.clone(),
                    validate_only: claim.validate_only,
                };
                let change = Change::CreateCopy { topic, origin };
                let created = self.change_and_propagate(change, deadline).await?.created;
                let missing = || Error::new(ErrorKind::Internal, "no topic was created");
                return created.ok_or_else(missing);
            }
        };
        let topic = self.topic_with_id(name, id)?;
        let expected = self.router.image().origins().get(id).map(|it| (it.session, it.state));
        let conflict =
            |reason: &str| Err(Error::new(ErrorKind::IllegalState, format!("{name} {reason}")));
        match expected {
            Some((_, CopyState::Promoted)) if claim.target != ClaimTarget::Adopt(id) => {
                return conflict("was promoted");
            }
            Some((session, CopyState::Claimed)) if session != claim.session => {
                if self.replicas.copies().check_claim(id, false, deadline).await? {
                    return conflict("is being written by another mirror or restore");
                }
            }
            Some(_) | None => {}
        }
        if !claim.validate_only {
            self.change_origin(OriginChange::Claim { topic: id, expected, origin }, deadline)
                .await?;
        }
        Ok(Created::Existed(topic))
    }

    /// Records newer leader epochs of the source of a topic that `session` has claimed.
    #[boxed]
    pub async fn record_epochs(
        &self,
        name: &TopicName,
        (session, epochs): (Uuid, Epochs),
        deadline: Instant,
    ) -> Result<(), Error> {
        check_epochs(&epochs)?;
        let change = OriginChange::RecordEpochs { topic: self.lookup(name)?.id, session, epochs };
        self.change(Change::Origin(change), deadline).await.map(drop)
    }

    /// Ends all claims of a session.
    #[boxed]
    pub async fn release_claims(&self, session: Uuid, deadline: Instant) -> Result<(), Error> {
        self.change_origin(OriginChange::Release { session }, deadline).await
    }

    /// Opens copies to all writers, even while their mirror runs. A mirror does not claim them
    /// again.
    #[boxed]
    pub async fn promote(&self, topics: Vec<Uuid>, deadline: Instant) -> Result<(), Error> {
        self.change_origin(OriginChange::Promote { topics }, deadline).await
    }

    async fn change_origin(&self, change: OriginChange, deadline: Instant) -> Result<(), Error> {
        self.change_and_propagate(Change::Origin(change), deadline).await.map(drop)
    }

    fn topic_with_id(&self, name: &TopicName, id: Uuid) -> Result<TopicSummary, Error> {
        let topic = self.topic(name)?;
        if topic.id == id {
            return Ok(topic);
        }
        Err(Error::new(ErrorKind::UnknownTopic, format!("topic {name} was created again")))
    }
}

fn origin_of(claim: &Claim) -> Result<Origin, Error> {
    let timeout = Duration::from_millis(claim.session_timeout_ms.into());
    if !(TIMEOUT_MIN..=TIMEOUT_MAX).contains(&timeout) {
        let min_ms = TIMEOUT_MIN.as_millis();
        let max_ms = TIMEOUT_MAX.as_millis();
        let message = format!("session_timeout_ms must be from {min_ms} to {max_ms}");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    check_epochs(&claim.epochs)?;
    Ok(Origin {
        kind: claim.kind,
        state: CopyState::Claimed,
        session: claim.session,
        session_timeout_ms: claim.session_timeout_ms,
        source_cluster: claim.source_cluster_id,
        source_topic: claim.source_topic_id,
        epochs: claim.epochs.clone(),
    })
}

fn check_epochs(epochs: &Epochs) -> Result<(), Error> {
    for (partition, starts) in epochs {
        let is_sorted =
            starts.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset <= b.start_offset);
        if *partition >= PARTITIONS_MAX || starts.len() > ORIGIN_EPOCHS_MAX || !is_sorted {
            let message = format!(
                "partition {partition}: expected a partition below {PARTITIONS_MAX} with at most \
                 {ORIGIN_EPOCHS_MAX} epochs in ascending order"
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    }
    Ok(())
}
