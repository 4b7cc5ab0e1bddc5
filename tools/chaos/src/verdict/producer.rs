//! Judges a write in the light of the program's other traffic and of its restarts.

use super::attempts::Sent;
use super::fate::Status;
use crate::history::{FaultId, FaultKind, History};
use std::time::Duration;

/// The longest backoff before a retry that is assumed.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The longest time between the requests that a client makes for one call.
const SAME_CALL: Duration = Duration::from_secs(1);

/// The program as the producer of one topic.
pub(super) struct Producer {
    /// The faults that killed the program, with their times.
    kills: Vec<(FaultId, Duration)>,
    /// The times at which writes to the topic failed, in order, with the faults.
    failures: Vec<(Duration, FaultId)>,
    /// Whether it reads other topics. Redelivered input then explains repeated or changed output.
    is_consumer: bool,
}

impl Producer {
    pub(super) fn new(history: &History, sent: &[Sent<'_>], is_consumer: bool) -> Self {
        let kills = history
            .faults
            .iter()
            .enumerate()
            .filter(|(_, fault)| fault.kind == FaultKind::KillProgram);
        let mut failures: Vec<_> =
            sent.iter().filter_map(|it| Some((it.exchange.ended, it.exchange.cause?))).collect();
        failures.sort_unstable();
        Self { kills: kills.map(|(id, fault)| (id, fault.began)).collect(), failures, is_consumer }
    }

    /// Returns the first fault if each repetition of a record closely follows a failed write. A
    /// program that retries a whole batch repeats the records that were acknowledged.
    pub(super) fn batch_retry(&self, attempts: &[Sent<'_>]) -> Option<FaultId> {
        let pairs = attempts.iter().zip(attempts.iter().skip(1));
        let repetitions = pairs.filter(|(first, next)| first.attempt.write != next.attempt.write);
        let faults = repetitions.map(|(first, next)| {
            let earlier = self.failures.partition_point(|(time, _)| *time < next.exchange.sent);
            let &(time, fault) = self.failures.get(earlier.checked_sub(1)?)?;
            let is_close =
                first.exchange.sent <= time + SAME_CALL && next.exchange.sent <= time + BACKOFF_MAX;
            (is_close && !self.is_consumer && first.attempt.request != next.attempt.request)
                .then_some(fault)
        });
        faults.collect::<Option<Vec<_>>>()?.first().copied()
    }

    /// Returns the kill after which the program wrote a record again that it writes once per start.
    pub(super) fn replay(&self, attempts: &[Sent<'_>]) -> Option<FaultId> {
        let acknowledged = attempts.iter().filter(|it| it.attempt.status == Status::Acknowledged);
        let kills_before =
            |sent: &Sent<'_>| self.kills.partition_point(|kill| kill.1 < sent.exchange.sent);
        let starts: Vec<usize> = acknowledged.map(kills_before).collect();
        if self.is_consumer || !starts.is_sorted_by(|a, b| a < b) {
            return None;
        }
        self.kills.get(starts.get(1)? - 1).map(|(fault, _)| *fault)
    }

    /// Returns whether a kill may have kept the program from retrying an attempt.
    pub(super) fn was_killed_after(&self, sent: &Sent<'_>) -> bool {
        let retry_time = sent.exchange.sent..sent.exchange.ended + BACKOFF_MAX;
        self.kills
            .iter()
            .any(|(fault, time)| sent.cause == Some(*fault) || retry_time.contains(time))
    }

    /// Returns whether the program dropped a transaction because this attempt met a fault.
    pub(super) fn abandoned_transaction(&self, sent: &Sent<'_>) -> bool {
        sent.cause.is_some() && !self.is_consumer && !self.was_killed_after(sent)
    }
}
