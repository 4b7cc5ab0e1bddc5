//! Extracts the attempts to write each record from the history, as the program experienced them.

use super::fate::{Attempt, Status};
use crate::final_state::TopicLog;
use crate::history::{
    Effect, End, Endpoint, Exchange, FaultId, History, Name, Outcome, Position, ProducerEpoch,
    SentRecord, hash,
};
use client::Acks;
use std::collections::{BTreeMap, HashMap};

/// The requests that end the transactions of each producer, in order, and whether each commits.
type TransactionEnds<'a> = HashMap<ProducerEpoch, Vec<(&'a Exchange, bool)>>;

/// One attempt to write a record, with its evidence.
pub(super) struct Sent<'a> {
    pub(super) exchange: &'a Exchange,
    pub(super) record: &'a SentRecord,
    /// The place of the record in its request.
    pub(super) index: usize,
    pub(super) attempt: Attempt,
    pub(super) cause: Option<FaultId>,
}

/// Returns the attempts of each topic, sorted by their content and then by time.
pub(super) fn by_topic(history: &History) -> BTreeMap<&Name, Vec<Sent<'_>>> {
    let mut ends = TransactionEnds::new();
    for exchange in &history.exchanges {
        if let Some(Effect::EndsTransaction { producer, commits, .. }) = exchange.operation.effect {
            ends.entry(producer).or_default().push((exchange, commits));
        }
    }
    for ends in ends.values_mut() {
        ends.sort_by_key(|(exchange, _)| exchange.sent);
    }
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (request, exchange) in history.exchanges.iter().enumerate() {
        for (index, record) in exchange.operation.records.iter().enumerate() {
            let (status, cause) = status(exchange, record, &ends);
            let write = record.retry_token.unwrap_or_else(|| hash((request, index)));
            let attempt = Attempt { status, write, request, met_fault: cause.is_some() };
            topics.entry(&record.topic).or_default().push(Sent {
                exchange,
                record,
                index,
                attempt,
                cause,
            });
        }
    }
    for sent in topics.values_mut() {
        sent.sort_by_key(|it| (it.record.content, it.exchange.sent));
    }
    topics
}

/// Returns the result of an attempt, and the fault that explains a failure.
fn status(
    exchange: &Exchange,
    record: &SentRecord,
    ends: &TransactionEnds<'_>,
) -> (Status, Option<FaultId>) {
    let status = match record.outcome {
        Outcome::Appended(_) if exchange.end == End::Answered => Status::Acknowledged,
        Outcome::Appended(_) | Outcome::Unknown => Status::Uncertain,
        Outcome::NotSent => Status::NotSent,
        Outcome::Rejected => Status::Withdrawn,
        Outcome::Conflict => Status::Conflict,
    };
    let Some(producer) = record.transaction else { return (status, exchange.cause) };
    // A transactional write keeps its status only if the program learned that the transaction
    // committed.
    let ends = ends.get(&producer).map_or_default(Vec::as_slice);
    let (_, later) = ends.split_at(ends.partition_point(|(end, _)| end.sent < exchange.sent));
    let decided =
        later.iter().find(|(end, _)| end.end == End::Answered && end.operation.error.is_none());
    match (decided, later.first()) {
        (Some((_, true)), _) => (status, exchange.cause),
        (None, Some((end, true))) => (Status::Uncertain, end.cause),
        _ => (Status::Withdrawn, exchange.cause),
    }
}

impl Sent<'_> {
    pub(super) fn position(&self) -> Option<Position> {
        if let Outcome::Appended(position) = self.record.outcome { position } else { None }
    }

    /// Returns whether this record is certainly stored before the other, if both are.
    pub(super) fn precedes(&self, other: &Sent<'_>) -> bool {
        match (self.position(), other.position()) {
            (Some(own), Some(theirs)) if own.partition == theirs.partition => own < theirs,
            _ if self.attempt.request == other.attempt.request => self.index < other.index,
            // Timing proves the order only for an acknowledged write, because a request without a
            // response may still be stored later.
            _ => {
                self.attempt.status == Status::Acknowledged
                    && self.exchange.ended <= other.exchange.sent
            }
        }
    }

    pub(super) fn is_kafka(&self) -> bool {
        matches!(self.exchange.endpoint, Endpoint::Kafka(_))
    }

    /// Returns whether the write waits for a majority of the replicas.
    pub(super) fn waits_for_quorum(&self, log: &TopicLog) -> bool {
        match self.record.acks {
            Acks::Quorum => true,
            Acks::Leader => self.is_kafka() && !log.has_leader_acks,
            Acks::None => false,
        }
    }

    /// Returns the attempt for judging retries. A program may resend a whole request after a part
    /// of it has failed, which duplicates the other records unless they are idempotent.
    pub(super) fn for_retries(&self) -> Attempt {
        if self.attempt.status == Status::Acknowledged && self.exchange.has_failed() {
            return Attempt { status: Status::Uncertain, met_fault: false, ..self.attempt };
        }
        self.attempt
    }
}
