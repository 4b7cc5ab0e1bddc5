//! A link stalls while a broker forwards a change of a group's offset, and later delivers what it
//! has held back.
//!
//! Meanwhile a second client alternately commits a new offset and reads it. The history is
//! linearizable if that client sees the change at most once, and not after it was answered.

use super::{CHANGE_TIMEOUT, Cluster};
use crate::faults::State;
use protocol::{PartitionId, TopicName, TopicPartition, WriteOutcome};
use raft::NodeId;
use rand::RngExt;
use server_admin::Broker;
use server_broker::{CommitOffsets, NewOffset, ResetOffsets, ResetTo};
use server_core::coordinator::{Committer, GroupName};
use server_core::error::Error;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time between the second client's commit and its read.
const PAUSE: Duration = Duration::from_millis(100);
/// Longer than a restored link needs to deliver a call.
const DELIVERY_TIME: Duration = Duration::from_secs(1);
const TRIALS: usize = 12;

#[derive(Debug, Clone, Copy)]
enum Change {
    Commit(u64),
    Reset,
    DeleteOffsets,
    DeleteGroup,
}

impl Change {
    /// Each change with the offset that it leaves, and the usual milliseconds until it is answered.
    const ALL: [(Self, Option<u64>, u64); 4] = [
        (Self::Commit(1), Some(1), 16),
        (Self::Reset, Some(0), 36),
        (Self::DeleteOffsets, None, 16),
        (Self::DeleteGroup, None, 16),
    ];
}

/// One committed offset.
struct Register {
    group: GroupName,
    at: TopicPartition,
    /// The offset that the second client has committed last.
    last: Cell<u64>,
}

impl Register {
    async fn change(&self, broker: &Broker, change: Change) -> Result<(), Error> {
        let (groups, deadline) = (broker.groups(), Instant::now() + CHANGE_TIMEOUT);
        let (group, at) = (self.group.clone(), self.at.clone());
        match change {
            Change::Commit(offset) => {
                let offsets =
                    vec![NewOffset { at, offset, metadata: String::new(), leader_epoch: None }];
                groups
                    .commit_offsets(
                        CommitOffsets { group, by: Committer::Nobody, offsets },
                        deadline,
                    )
                    .await
            }
            Change::Reset => {
                let (topics, to) = (Vec::new(), ResetTo::Earliest);
                let reset =
                    ResetOffsets { group, topics, partitions: vec![at], to, dry_run: false };
                groups.reset_offsets(reset, deadline).await.map(drop)
            }
            Change::DeleteOffsets => groups.delete_offsets(&group, vec![at], deadline).await,
            Change::DeleteGroup => groups.delete(&group, deadline).await,
        }
    }

    async fn commit_next(&self, broker: &Broker) -> Result<(), Error> {
        self.last.set(self.last.get() + 1);
        self.change(broker, Change::Commit(self.last.get())).await
    }

    async fn read(&self, broker: &Broker) -> Result<Option<u64>, Error> {
        Ok(broker.groups().committed_offsets(&self.group, Some(vec![self.at.clone()])).await?[0]
            .offset)
    }
}

/// Returns whether the environment replaces the rounds of a run by this drill.
pub fn runs_late_calls() -> bool {
    std::env::var_os("SIM_LATE_CALLS").is_some()
}

impl Cluster {
    /// Runs the drill on a healthy cluster. `number` makes its topic and its groups unique.
    pub async fn late_call_drill(&mut self, number: u64) {
        let topic = TopicName::new(&format!("late-{number}")).unwrap();
        self.create_topic(&topic, 1, None).await;
        self.coverage.record("late-calls", &[State::Calm.name()]);
        let mut judged = 0;
        for (trial, (change, result, duration_ms)) in
            Change::ALL.into_iter().cycle().take(TRIALS).enumerate()
        {
            let register = Register {
                group: GroupName::new(&format!("{topic}-{trial}")).unwrap(),
                at: TopicPartition::new(topic.clone(), PartitionId(0)),
                last: Cell::new(100),
            };
            let stall_after = Duration::from_millis(self.rng.random_range(0..duration_ms));
            // Some trials have no verdict, because an election can leave the outcome of the second
            // client's commit unknown.
            judged += usize::from(self.stall(&register, change, result, stall_after).await.is_ok());
            self.settle().await;
        }
        assert!(judged > TRIALS / 2, "the second client has finished only {judged} trials");
        self.delete_topic(&topic).await;
    }

    async fn stall(
        &self,
        register: &Register,
        change: Change,
        result: Option<u64>,
        after: Duration,
    ) -> Result<(), Error> {
        let (_, any) = self.brokers().next().unwrap();
        register.commit_next(&any).await?;
        let leader = NodeId(any.groups().describe(&register.group).await?.coordinator);
        let mut others = self.brokers().filter(|(node, _)| *node != leader);
        let ((sender, first), (_, second)) = (others.next().unwrap(), others.next().unwrap());
        let cut = |is_cut| {
            self.wires.cut(sender, leader, is_cut);
            self.wires.cut(leader, sender, is_cut);
        };
        self.trace.record_node_event(sender, format!("drill: {change:?} stalls after {after:?}"));

        let is_answered = Cell::new(false);
        let changing = async {
            let answer = register.change(&first, change).await;
            is_answered.set(true);
            answer
        };
        let observing = async {
            sleep(after).await;
            cut(true);
            let mut seen = Vec::new();
            loop {
                let is_last = is_answered.get();
                sleep(PAUSE).await;
                let offset = register.read(&second).await?;
                seen.extend((offset != Some(register.last.get())).then_some(offset));
                register.commit_next(&second).await?;
                if is_last {
                    return Ok::<_, Error>(seen);
                }
            }
        };
        let (answer, seen) = tokio::join!(changing, observing);
        cut(false);
        let mut seen = seen?;
        sleep(DELIVERY_TIME).await;

        let offset = register.read(&second).await?;
        let is_late = offset != Some(register.last.get());
        seen.extend(is_late.then_some(offset));
        let is_linearizable = seen.is_empty()
            || match answer.as_ref().map_err(|error| error.row().outcome) {
                Ok(()) => seen == [result] && !is_late,
                Err(WriteOutcome::Unknown) => seen == [result],
                Err(WriteOutcome::NotAppended) => false,
            };
        assert!(
            is_linearizable,
            "{change:?} is not linearizable: {answer:?}, {seen:?}, late: {is_late}"
        );
        Ok(())
    }
}
