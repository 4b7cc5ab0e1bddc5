//! Decides which requests and responses the proxies drop.
//!
//! The schedule arms a kind of loss, which then hits the next suitable message of each topic, group
//! or queue once. A quiet topic is therefore tested as well as a busy one, and a retry succeeds.

use super::history::{Effect, FaultKind, Operation, OperationKind, Outcome, Reader};
use cli::size::pluralize;
use std::collections::{BTreeMap, BTreeSet};

/// The direction of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Message {
    Request,
    Response,
}

/// The armed kinds of loss, each with the subjects that it has already hit.
#[derive(Debug, Default)]
pub(super) struct Losses(BTreeMap<FaultKind, BTreeSet<String>>);

/// A loss that a message is suitable for.
#[derive(Debug)]
pub(super) struct Loss {
    pub(super) kind: FaultKind,
    pub(super) description: String,
    subject: String,
}

impl Losses {
    pub(super) fn arm(&mut self, kind: FaultKind) {
        self.0.insert(kind, BTreeSet::new());
    }

    /// Returns the loss that hits this message, if any.
    pub(super) fn take(&mut self, message: Message, operation: &Operation) -> Option<Loss> {
        let loss = suitable_loss(message, operation)?;
        let hit = self.0.get_mut(&loss.kind)?;
        if !hit.insert(loss.subject.clone()) {
            return None;
        }
        // Mark all topics of the write as hit, because a retry may list them in another order.
        hit.extend(operation.records.iter().map(|record| record.topic.to_string()));
        Some(loss)
    }
}

fn suitable_loss(message: Message, operation: &Operation) -> Option<Loss> {
    let reader = match &operation.reader {
        Reader::Unnamed => String::new(),
        Reader::Group(group) => format!(" for group {group}"),
        Reader::Queue(queue) => format!(" for queue {queue}"),
        Reader::Keys => " for a read by key".to_owned(),
    };
    match (message, operation.kind) {
        (Message::Request, OperationKind::Write) => {
            let topic = &operation.records.first()?.topic;
            let records = pluralize(operation.records.len(), "record");
            Some(Loss {
                kind: FaultKind::LoseWriteRequest,
                description: format!("dropped a write of {records} on its way to {topic}"),
                subject: topic.to_string(),
            })
        }
        (Message::Response, OperationKind::Write) => operation.records.iter().find_map(|record| {
            let Outcome::Appended(position) = record.outcome else { return None };
            let topic = &record.topic;
            let place =
                position.map_or(topic.to_string(), |it| format!("{topic}-{}", it.partition));
            Some(Loss {
                kind: FaultKind::LoseWriteResponse,
                description: format!("dropped the response to a write that was stored in {place}"),
                subject: topic.to_string(),
            })
        }),
        (Message::Response, OperationKind::Read) => {
            let span = operation.deliveries.first()?;
            let place = format!("{}-{}", span.topic, span.partition);
            Some(Loss {
                kind: FaultKind::LoseReadResponse,
                description: format!("dropped a response with records of {place}{reader}"),
                subject: format!("{}{reader}", span.topic),
            })
        }
        (Message::Response, OperationKind::Commit) if operation.error.is_none() => {
            let subject = match (&operation.effect, &operation.reader) {
                (Some(Effect::EndsTransaction { id, .. }), _) => {
                    format!("the end of transaction {id}")
                }
                (_, Reader::Queue(_)) => format!("an acknowledgement{reader}"),
                _ => format!("a commit{reader}"),
            };
            let description = format!("dropped the response to {subject}");
            Some(Loss { kind: FaultKind::LoseCommitResponse, description, subject })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::history::SentRecord;
    use super::*;

    #[test]
    fn an_armed_loss_hits_one_stored_write_of_each_topic() {
        let stored = Outcome::Appended(None);
        let mut losses = Losses::default();
        for (step, (arms, message, topic, outcome, is_lost)) in [
            (false, Message::Response, "a", stored, false),
            (true, Message::Request, "a", Outcome::Unknown, false),
            (false, Message::Response, "a", Outcome::Rejected, false),
            (false, Message::Response, "a", stored, true),
            (false, Message::Response, "a", stored, false),
            (false, Message::Response, "b", stored, true),
            (true, Message::Response, "a", stored, true),
        ]
        .into_iter()
        .enumerate()
        {
            if arms {
                losses.arm(FaultKind::LoseWriteResponse);
            }
            let mut write = Operation::new(OperationKind::Write, Reader::Unnamed);
            write
                .records
                .push(SentRecord { outcome, ..SentRecord::new(&topic.into(), None, None) });
            assert_eq!(losses.take(message, &write).is_some(), is_lost, "step {step}");
        }
    }
}
