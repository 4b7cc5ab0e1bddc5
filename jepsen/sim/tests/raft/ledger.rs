//! The client-observed history of one group: the outcome of each proposal, and the value read at
//! each offset.

use raft::{Group, Offset, Outcome, Watermark};
use raft_testkit::invariants::acknowledged;
use std::io;

/// The size limit of one read.
const READ_BYTES: usize = 32 << 10;
/// The maximum decompressed size of a batch.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The client-observed history of a group.
#[derive(Default)]
pub struct ClientHistory {
    /// The value at each offset, once a client has read it.
    values: Vec<Option<String>>,
    /// Below this offset every value was read.
    first_unread: usize,
    /// Below this offset everything was checked.
    checked: usize,
    /// Each value proposed since the last check, with its reported outcome and offset.
    outcomes: Vec<(String, Outcome)>,
    /// The offset after the last record that was acknowledged.
    acknowledged: u64,
    /// The highest command count that the state machine has returned to any client.
    pub commands: u64,
}

impl ClientHistory {
    /// Records the outcome of a proposal of `values`.
    pub fn record_outcome(&mut self, values: Vec<String>, outcome: &Outcome) {
        for (delta, value) in (0..).zip(values) {
            let mut outcome = outcome.clone();
            if let Outcome::Appended(appended) = &mut outcome {
                appended.base_offset = Offset::new(appended.base_offset.get() + delta);
                self.acknowledged = self.acknowledged.max(appended.base_offset.get() + 1);
            }
            self.outcomes.push((value, outcome));
        }
    }

    /// Records the value read at an offset, and asserts that it matches every earlier read of that
    /// offset.
    pub fn record_read(&mut self, offset: u64, value: String) {
        let index = usize::try_from(offset).unwrap();
        if self.values.len() <= index {
            self.values.resize(index + 1, None);
        }
        match &self.values[index] {
            Some(previous) => assert_eq!(*previous, value, "offset {offset} was read before"),
            None => self.values[index] = Some(value),
        }
        while self.values.get(self.first_unread).is_some_and(Option::is_some) {
            self.first_unread += 1;
        }
    }

    /// Returns the offset after the last acknowledged record.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Returns the first offset that no client has read.
    pub fn first_unread(&self) -> u64 {
        u64::try_from(self.first_unread).unwrap()
    }

    /// Checks all reported outcomes against the log. Every committed record must have been read
    /// first.
    pub fn check(&mut self) {
        assert_eq!(self.first_unread, self.values.len(), "an offset was served after a hole");
        let log: Vec<String> = self.values[self.checked..].iter().flatten().cloned().collect();
        acknowledged::check(&self.outcomes, &log);
        for (value, outcome) in &self.outcomes {
            if let Outcome::Appended(appended) = outcome {
                let offset = usize::try_from(appended.base_offset.get()).unwrap();
                assert_eq!(
                    self.values[offset].as_ref(),
                    Some(value),
                    "acknowledged at offset {offset}"
                );
            }
        }
        self.checked = self.values.len();
        self.outcomes.clear();
    }
}

/// Reads one page of committed values from a replica, starting at `from`.
pub async fn read(group: &Group, from: u64) -> io::Result<Vec<(u64, String)>> {
    let mut values = Vec::new();
    for batch in group.read(Offset::new(from), READ_BYTES).await? {
        let base = u64::try_from(batch.base_offset()).unwrap();
        let records = batch.records(BATCH_BYTES_MAX).map_err(io::Error::other)?;
        for (offset, record) in (base..).zip(records) {
            let value = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            // The text after the name is only padding. Replicas are compared byte by byte
            // elsewhere.
            values.push((offset, value.split(' ').next().unwrap().to_owned()));
        }
    }
    values.retain(|(offset, _)| *offset >= from);
    Ok(values)
}

/// Returns a replica's watermark and all its committed values. The group must not change during the
/// call.
pub async fn read_all(group: &Group) -> io::Result<(Watermark, Vec<(u64, String)>)> {
    let watermark = group.watermark();
    let mut next = watermark.log_start.get();
    let mut values = Vec::new();
    while next < watermark.high_watermark.get() {
        let page = read(group, next).await?;
        let Some((last, _)) = page.last() else {
            let message =
                format!("group {}: nothing to read at offset {next} of {watermark:?}", group.id());
            return Err(io::Error::other(message));
        };
        next = last + 1;
        values.extend(page);
    }
    Ok((watermark, values))
}
