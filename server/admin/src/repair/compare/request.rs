//! Compares a log for an operator. Each request covers one page, so that no broker keeps any state
//! between them and a comparison survives a change of the leader.

use super::calls::{ComparePage, Page};
use super::is_leading;
use super::session::{Effort, Session};
use crate::census::{METADATA_LOG, difference_view};
use crate::repair::Repairs;
use protocol::TopicName;
use protocol::api::{ComparableLogs, ComparisonPage, RaftGroupName, UncheckedReplica};
use raft::{Group, Subject};
use server_broker::routing::{NotServed, Serve, Target};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Placement;
use server_core::tasks::boxed;
use std::ops::Range;
use tokio::time::{Instant, timeout_at};

impl Repairs {
    /// Lists the logs with more than one replica: those of a topic, or all.
    pub fn logs(&self, topic: Option<&TopicName>) -> Result<ComparableLogs, Error> {
        let image = self.router.image();
        let mut list = ComparableLogs::default();
        let placements: Vec<&Placement> = if let Some(topic) = topic {
            image.topic(topic)?.partitions.iter().collect()
        } else {
            if image.brokers().count() > 1 {
                list.logs.push(METADATA_LOG.to_owned());
            }
            let partitions = image.topics().flat_map(|(_, topic)| &topic.partitions);
            image.coordinators().map(|(_, placement)| placement).chain(partitions).collect()
        };
        let replicated = placements.into_iter().filter(|it| it.replicas.len() > 1);
        list.logs.extend(replicated.map(|it| image.name_of(it.group)));
        Ok(list)
    }

    /// Compares one page of a log. The first has no `from`, and includes the state.
    #[boxed]
    pub async fn compare(
        &self,
        log: &str,
        from: Option<u64>,
        until: Option<u64>,
        deadline: Instant,
    ) -> Result<ComparisonPage, Error> {
        let target = self.target_named(log)?;
        if from.zip(until).is_some_and(|(from, until)| from > until) {
            return Err(Error::new(ErrorKind::InvalidRequest, "`from` is beyond `until`"));
        }
        let page = self.router.route(self, &target, ComparePage { from, until }, deadline).await?;
        let mut view = ComparisonPage::default();
        view.records = page.records;
        view.differences = page.differences.iter().map(difference_view).collect();
        for (node, reason) in page.unchecked {
            let mut replica = UncheckedReplica::default();
            replica.broker = node.0;
            replica.reason = reason;
            view.unchecked.push(replica);
        }
        view.next = (!page.rest.is_empty()).then_some(page.rest.start);
        view.until = page.rest.end;
        Ok(view)
    }

    pub(in crate::repair) fn target_named(&self, log: &str) -> Result<Target, Error> {
        let image = self.router.image();
        if log == METADATA_LOG {
            return Ok(Target::metadata(image.brokers().map(|broker| broker.id).collect()));
        }
        let name = RaftGroupName::from(log.to_owned());
        if let Some(at) = name.partition() {
            return self.router.partition(&at.topic, at.partition);
        }
        let coordinator = name.coordinator().and_then(|index| image.coordinators().nth(index));
        coordinator.map(|(name, placement)| Target::from_placement(name, placement)).ok_or_else(
            || {
                let message = format!(
                    "there is no log {log:?}; a log is named like `orders-0`, `coordinator 0` or \
                 `metadata`"
                );
                Error::new(ErrorKind::NotFound, message)
            },
        )
    }

    /// Returns the local replica if it leads and has a quorum.
    pub(super) fn led_group(&self, target: &Target) -> Result<Group, NotServed> {
        let group = self.router.node().group(target.group).ok_or_else(NotServed::no_leader)?;
        if is_leading(&group) && group.has_quorum() {
            Ok(group)
        } else {
            Err(self.router.not_leader(group.leader()))
        }
    }

    async fn compare_page(&self, group: &Group, call: ComparePage) -> Option<Page> {
        let mut session = Session::begin(self, group, Effort::FOREGROUND).await?;
        let mut differences = Vec::new();
        if call.from.is_none() {
            differences.extend(session.compare_state().await);
        }
        session.leave_out_lagging().await;
        let until = session.stable_end().min(call.until.unwrap_or(u64::MAX));
        let from = call.from.unwrap_or(0).min(until);
        let scan = session.scan(from..until).await;
        differences.extend(scan.differences);
        for known in group.differences().found {
            if !begins_in(&known.subject, call.from.is_none(), &(from..scan.end)) {
                continue;
            }
            if known.members().any(|member| session.unchecked.contains_key(&member.node)) {
                // Keep reporting a known difference while one of its replicas is unchecked, because
                // nothing shows that it was resolved.
                if !differences.iter().any(|it| known.subject.covers(&it.subject)) {
                    differences.push(known);
                }
            } else if let Subject::Records(offsets) = known.subject
                && differences.is_empty()
            {
                // Verify the whole range, because one page cannot clear a difference that spans
                // several.
                session.verify(offsets).await;
            }
        }
        let Session { unchecked, members, .. } = session;
        let next = if members.len() > 1 { scan.end } else { until };
        Some(Page { records: scan.digest.records, differences, unchecked, rest: next..until })
    }
}

fn begins_in(subject: &Subject, is_first_page: bool, page: &Range<u64>) -> bool {
    match subject {
        Subject::State => is_first_page,
        Subject::Records(offsets) => page.contains(&offsets.start),
    }
}

impl Serve<ComparePage> for Repairs {
    async fn serve(
        &self,
        target: &Target,
        call: ComparePage,
        deadline: Instant,
    ) -> Result<Page, NotServed> {
        let group = self.led_group(target)?;
        let Ok(page) = timeout_at(deadline, Box::pin(self.compare_page(&group, call))).await else {
            let message = format!("the comparison of {} has timed out", target.name);
            return Err(Error::new(ErrorKind::ReadTimedOut, message).into());
        };
        page.ok_or_else(NotServed::no_leader)
    }
}
