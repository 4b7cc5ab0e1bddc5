//! Translates Kafka requests and responses into operations.

use super::batches;
use crate::history::{Effect, Name, Operation, OperationKind, Outcome, Position, Reader, Refusal};
use bytes::Bytes;
use client::Acks;
use kafka_client::frame::decode_response;
use parking_lot::Mutex;
use protocol::kafka::{
    ErrorCode, Request, RequestHeader, delete_groups, delete_topics, end_txn, fetch, metadata,
    offset_commit, produce, share_acknowledge, share_fetch, txn_offset_commit,
};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use uuid::Uuid;

/// The errors that no retry can overcome.
const PERMANENT_ERRORS: [ErrorCode; 9] = [
    ErrorCode::OFFSET_OUT_OF_RANGE,
    ErrorCode::MESSAGE_TOO_LARGE,
    ErrorCode::INVALID_TOPIC_EXCEPTION,
    ErrorCode::INVALID_REQUIRED_ACKS,
    ErrorCode::INVALID_TIMESTAMP,
    ErrorCode::INVALID_REQUEST,
    ErrorCode::POLICY_VIOLATION,
    ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
    ErrorCode::INVALID_RECORD,
];
const UNDECODED: Effect = Effect::Undecoded("Kafka messages that the test could not decode");

/// Decodes the messages of all connections.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    /// The topics of the metadata responses, from which clients learn the ids that they use.
    topics: Mutex<HashMap<Uuid, Name>>,
}

/// The parts of a request that are needed to interpret its response.
#[derive(Debug, Default)]
pub(super) struct Expected {
    /// The API key, unless the request is invalid.
    key: Option<i16>,
    version: i16,
    /// The indexes in [`Operation::records`] of each partition's records.
    batches: HashMap<(Name, i32), Range<usize>>,
    /// The offsets to commit.
    offsets: HashMap<(String, i32), i64>,
}

impl Decoder {
    /// Returns the operation of a request, and the response to expect if it gets one.
    pub(super) fn request(&self, frame: Bytes) -> (Operation, Option<Expected>) {
        self.decode_request(frame).unwrap_or_else(|| {
            (
                Operation { effect: Some(UNDECODED), ..Operation::default() },
                Some(Expected::default()),
            )
        })
    }

    /// Completes `operation` with the results in its response.
    pub(super) fn response(&self, expected: &Expected, frame: Bytes, operation: &mut Operation) {
        if self.decode_response(expected, frame, operation).is_none() {
            operation.effect = Some(UNDECODED);
        }
    }

    fn decode_request(&self, frame: Bytes) -> Option<(Operation, Option<Expected>)> {
        let (RequestHeader { key, version, .. }, body) = RequestHeader::decode(frame).ok()?;
        let mut expected = Expected { key: Some(key), version, ..Expected::default() };
        let operation = match key {
            produce::Request::KEY => {
                return self.write(produce::Request::decode(body, version).ok()?, expected);
            }
            fetch::Request::KEY => Operation::new(OperationKind::Read, Reader::Unnamed),
            share_fetch::Request::KEY => {
                let queue = share_fetch::Request::decode(body, version).ok()?.group_id?;
                Operation::new(OperationKind::Read, Reader::Queue(queue.into()))
            }
            share_acknowledge::Request::KEY => {
                let queue = share_acknowledge::Request::decode(body, version).ok()?.group_id?;
                Operation::new(OperationKind::Commit, Reader::Queue(queue.into()))
            }
            offset_commit::Request::KEY => {
                let request = offset_commit::Request::decode(body, version).ok()?;
                for topic in request.topics {
                    for commit in topic.partitions {
                        let partition = (topic.name.clone(), commit.partition_index);
                        expected.offsets.insert(partition, commit.committed_offset);
                    }
                }
                Operation::new(OperationKind::Commit, Reader::Group(request.group_id.into()))
            }
            txn_offset_commit::Request::KEY => {
                let request = txn_offset_commit::Request::decode(body, version).ok()?;
                for topic in request.topics {
                    for commit in topic.partitions {
                        let partition = (topic.name.clone(), commit.partition_index);
                        expected.offsets.insert(partition, commit.committed_offset);
                    }
                }
                Operation::new(OperationKind::Commit, Reader::Group(request.group_id.into()))
            }
            end_txn::Request::KEY => {
                let request = end_txn::Request::decode(body, version).ok()?;
                let effect = Some(Effect::EndsTransaction {
                    id: request.transactional_id.into(),
                    producer: (request.producer_id, request.producer_epoch),
                    commits: request.committed,
                });
                Operation { effect, ..Operation::new(OperationKind::Commit, Reader::Unnamed) }
            }
            delete_topics::Request::KEY => {
                let request = delete_topics::Request::decode(body, version).ok()?;
                let mut names: Vec<Name> =
                    request.topic_names.into_iter().map(Name::from).collect();
                for topic in request.topics {
                    names.push(self.topic(&topic.name.unwrap_or_default(), topic.topic_id)?);
                }
                Operation { effect: Some(Effect::DeletesTopics(names)), ..Operation::default() }
            }
            delete_groups::Request::KEY => {
                let groups = delete_groups::Request::decode(body, version).ok()?.groups_names;
                let names = groups.into_iter().map(Name::from).collect();
                Operation { effect: Some(Effect::ResetsGroups(names)), ..Operation::default() }
            }
            _ => Operation::default(),
        };
        Some((operation, Some(expected)))
    }

    fn write(
        &self,
        request: produce::Request,
        mut expected: Expected,
    ) -> Option<(Operation, Option<Expected>)> {
        let mut write = Operation::new(OperationKind::Write, Reader::Unnamed);
        for data in request.topic_data {
            let topic = self.topic(&data.name, data.topic_id)?;
            for produce::PartitionProduceData { index, records } in data.partition_data {
                let first = write.records.len();
                write.records.extend(batches::sent_records(
                    &topic,
                    index.cast_unsigned(),
                    records?,
                )?);
                expected.batches.insert((Arc::clone(&topic), index), first..write.records.len());
            }
        }
        for record in &mut write.records {
            record.acks = match request.acks {
                0 => Acks::None,
                1 => Acks::Leader,
                _ => Acks::Quorum,
            };
        }
        if request.acks == 0 {
            // With `acks=0` the producer gets no response, and assumes that the records are stored.
            write.set_outcome(Outcome::Appended(None));
            return Some((write, None));
        }
        Some((write, Some(expected)))
    }

    fn decode_response(
        &self,
        expected: &Expected,
        frame: Bytes,
        operation: &mut Operation,
    ) -> Option<()> {
        match expected.key? {
            // Tolerate a decoding error, because clients probe with versions that the node does not
            // support.
            metadata::Request::KEY => {
                let response = expected.decode::<metadata::Request>(frame).unwrap_or_default();
                let topics = response.topics.into_iter();
                let named = topics.filter_map(|it| Some((it.topic_id, it.name?.into())));
                self.topics.lock().extend(named);
            }
            produce::Request::KEY => {
                self.add_outcomes(
                    expected,
                    expected.decode::<produce::Request>(frame)?,
                    operation,
                )?;
            }
            fetch::Request::KEY => {
                self.add_fetched(expected.decode::<fetch::Request>(frame)?, operation)?;
            }
            share_fetch::Request::KEY => {
                self.add_acquired(expected.decode::<share_fetch::Request>(frame)?, operation)?;
            }
            share_acknowledge::Request::KEY => {
                add_error(
                    operation,
                    expected.decode::<share_acknowledge::Request>(frame)?.error_code,
                );
            }
            offset_commit::Request::KEY => {
                for topic in expected.decode::<offset_commit::Request>(frame)?.topics {
                    for commit in topic.partitions {
                        expected.add_commit(
                            operation,
                            &topic.name,
                            commit.partition_index,
                            commit.error_code,
                        );
                    }
                }
            }
            txn_offset_commit::Request::KEY => {
                for topic in expected.decode::<txn_offset_commit::Request>(frame)?.topics {
                    for commit in topic.partitions {
                        expected.add_commit(
                            operation,
                            &topic.name,
                            commit.partition_index,
                            commit.error_code,
                        );
                    }
                }
            }
            end_txn::Request::KEY => {
                add_error(operation, expected.decode::<end_txn::Request>(frame)?.error_code);
            }
            _ => {}
        }
        Some(())
    }

    fn add_outcomes(
        &self,
        expected: &Expected,
        response: produce::Response,
        write: &mut Operation,
    ) -> Option<()> {
        for results in response.responses {
            let topic = self.topic(&results.name, results.topic_id)?;
            for result in results.partition_responses {
                add_error(write, result.error_code);
                let failure = refusal(result.error_code).map(|error| error.outcome());
                let partition = result.index.cast_unsigned();
                let base = u64::try_from(result.base_offset).ok();
                let indexes = expected.batches.get(&(Arc::clone(&topic), result.index))?;
                for (delta, record) in (0..).zip(write.records.get_mut(indexes.clone())?) {
                    let position = base.map(|base| Position { partition, offset: base + delta });
                    record.outcome = failure.unwrap_or(Outcome::Appended(position));
                }
            }
        }
        Some(())
    }

    fn add_fetched(&self, response: fetch::Response, read: &mut Operation) -> Option<()> {
        add_error(read, response.error_code);
        for fetched in response.responses {
            let topic = self.topic(&fetched.topic, fetched.topic_id)?;
            for data in fetched.partitions {
                add_error(read, data.error_code);
                for bytes in data.records.chunks {
                    batches::deliver(read, &topic, data.partition_index.cast_unsigned(), bytes)?;
                }
            }
        }
        Some(())
    }

    fn add_acquired(&self, response: share_fetch::Response, read: &mut Operation) -> Option<()> {
        add_error(read, response.error_code);
        for fetched in response.responses {
            let topic = self.topic("", fetched.topic_id)?;
            for data in fetched.partitions {
                add_error(read, data.error_code);
                for acquired in data.acquired_records {
                    let offsets = acquired.first_offset.cast_unsigned()
                        ..acquired.last_offset.cast_unsigned() + 1;
                    read.deliver(&topic, data.partition_index.cast_unsigned(), offsets);
                }
            }
        }
        Some(())
    }

    /// Returns the topic of a message, which has a name or an id, depending on its version.
    fn topic(&self, name: &str, id: Uuid) -> Option<Name> {
        if name.is_empty() { self.topics.lock().get(&id).cloned() } else { Some(name.into()) }
    }
}

impl Expected {
    fn decode<R: Request>(&self, frame: Bytes) -> Option<R::Response> {
        decode_response::<R>(self.version, frame).ok().map(|(_correlation_id, response)| response)
    }

    fn add_commit(&self, operation: &mut Operation, topic: &str, partition: i32, code: i16) {
        add_error(operation, code);
        if ErrorCode(code) == ErrorCode::NONE
            && let Some(&offset) = self.offsets.get(&(topic.to_owned(), partition))
            && let Ok(offset) = u64::try_from(offset)
        {
            let position = Position { partition: partition.cast_unsigned(), offset };
            operation.commits.push((topic.into(), position));
        }
    }
}

fn add_error(operation: &mut Operation, code: i16) {
    if operation.error.is_none() {
        operation.error = refusal(code);
    }
}

fn refusal(code: i16) -> Option<Refusal> {
    let error = ErrorCode(code);
    (error != ErrorCode::NONE).then(|| Refusal {
        message: error.name().map_or_else(|| format!("Kafka error {code}"), str::to_owned),
        is_retriable: !PERMANENT_ERRORS.contains(&error),
    })
}
