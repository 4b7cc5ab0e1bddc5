//! The state machine and the proposals that the tests of Raft groups use.

use bytes::Bytes;
use protocol::batch::{Compression, HEADER_BYTES, Record, RecordBatch, summary};
use raft::{Acks, Machine, Offset, Payload, Position, Proposal};
use std::io;

/// A state machine that stores its commands and counts the records it observes.
#[derive(Debug, Default)]
pub struct RecordingMachine {
    commands: Vec<Vec<u8>>,
    records: u64,
}

/// A command that returns the number of records observed by the leader's state machine.
pub const COUNT_RECORDS: &str = "how many records?";

impl Machine for RecordingMachine {
    fn apply(&mut self, _at: Position, command: &[u8]) -> io::Result<Vec<u8>> {
        self.commands.push(command.to_vec());
        let response = if command == COUNT_RECORDS.as_bytes() {
            self.records
        } else {
            u64::try_from(self.commands.len()).unwrap()
        };
        Ok(response.to_string().into_bytes())
    }
    fn data(&mut self, _at: Position, base_offset: Offset, batch_header: &[u8]) {
        assert_eq!(base_offset.get(), self.records, "each batch is observed once, in order");
        assert_eq!(batch_header.len(), HEADER_BYTES);
        self.records += u64::from(summary(batch_header).unwrap().0);
    }
    fn checkpoint(&self) -> Vec<u8> {
        storage::codec::encode(&(&self.commands, self.records))
    }
    fn restore(&mut self, state: &[u8]) -> io::Result<()> {
        (self.commands, self.records) = storage::codec::decode(state)?;
        Ok(())
    }
}

/// Builds a proposal for one batch.
pub fn records(values: &[&str]) -> Proposal {
    let records: Vec<Record> = values
        .iter()
        .map(|value| Record {
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
            ..Record::default()
        })
        .collect();
    let payload = Payload::Batch(RecordBatch::build(&records, Compression::None));
    Proposal { payload, acks: Acks::Quorum, expected_end: None, merged_bytes_max: 0 }
}

/// Builds a proposal with `text` as its command.
pub fn command(text: &str) -> Proposal {
    Proposal::command(text.as_bytes().to_vec())
}
