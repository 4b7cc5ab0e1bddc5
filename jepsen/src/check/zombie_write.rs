//! `zombie-write`: once a log contains a record with a given producer epoch, no later record may
//! have an older epoch of that producer.
//!
//! The check uses log order, not the order that clients observe. A batch with an older epoch may be
//! in flight for a long time, and is legal if it is appended before the first batch of the newer
//! epoch. The check covers acknowledged sends, and sends with an unknown outcome whose records were
//! read.

use std::collections::HashMap;

use super::anomaly::{Evidence, Findings, Name};
use super::running_maxima::RunningMaxima;
use crate::history::{Key, Outcome};
use crate::index::{Index, OpId};

/// The position of a record that a producer's operation wrote.
struct WrittenPosition {
    key: Key,
    offset: u64,
    producer: u64,
    epoch: u32,
    op: OpId,
}

pub(super) fn check(index: &Index) -> Findings {
    let mut found = Findings::default();
    let mut written = Vec::new();
    for (id, detail) in index.send_details() {
        let Some(stamp) = detail.stamp else { continue };
        let op = index.op(*id);
        for sent in index.sends(op) {
            let acked = sent.offset.filter(|_| op.outcome == Outcome::Ok);
            let observed = || index.log(sent.key)?.value_info(sent.value)?.at;
            if let Some(offset) = acked.or_else(observed) {
                let producer = stamp.id;
                let epoch = stamp.epoch;
                written.push(WrittenPosition { key: sent.key, offset, producer, epoch, op: *id });
            }
        }
    }
    written.sort_unstable_by_key(|record| (record.key, record.offset, record.op));
    let mut newest: HashMap<(Key, u64), &WrittenPosition> = HashMap::new();
    let mut last_reported = None;
    for record in &written {
        let newest = newest.entry((record.key, record.producer)).or_insert(record);
        if record.epoch >= newest.epoch {
            *newest = record;
        } else if last_reported.replace(record.op) != Some(record.op) {
            // Report a batch once, however many records it has.
            let ops = [newest.op, record.op];
            found.add(index, Name::ZombieWrite, Some(record.key), &Evidence::ops(&ops), || {
                let WrittenPosition { offset, producer, epoch, .. } = record;
                format!(
                    "epoch {epoch} of producer {producer} wrote at offset {offset}, after epoch {} at {}",
                    newest.epoch, newest.offset
                )
            });
        }
    }
    found
}

/// Counts the fenced writes: failed writes with an older epoch that began after a newer epoch had
/// been acknowledged.
pub(super) fn count_fenced(index: &Index) -> u64 {
    let mut acknowledged: RunningMaxima<(Key, u64)> = RunningMaxima::new();
    let mut failed = Vec::new();
    for (id, detail) in index.send_details() {
        let (op, Some(stamp)) = (index.op(*id), detail.stamp) else { continue };
        let Some(key) = index.sends(op).first().map(|sent| sent.key) else { continue };
        let producer_key = (key, stamp.id);
        let epoch = u64::from(stamp.epoch);
        match (op.outcome, op.completed) {
            (Outcome::Ok, Some(completed)) => {
                acknowledged.record(producer_key, completed, epoch, *id);
            }
            (Outcome::Fail, _) => failed.push((producer_key, op.invoked, epoch)),
            (Outcome::Ok | Outcome::Info, _) => {}
        }
    }
    let acknowledged = acknowledged.finish();
    let is_fenced = |(producer_key, invoked, epoch): &((Key, u64), u32, u64)| {
        acknowledged.max_before(producer_key, *invoked).is_some_and(|(newest, _)| newest > *epoch)
    };
    let count = failed.iter().filter(|write| is_fenced(write)).count();
    u64::try_from(count).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{check, count_fenced};
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::history::{Kind, ProducerStamp};
    use crate::model::builder::{HistoryBuilder, Row, X, Y, none, send};

    fn send_with_epoch(
        history: HistoryBuilder,
        kind: Kind,
        epoch: u32,
        rows: &[Row],
    ) -> HistoryBuilder {
        history.begin(epoch, send(rows)).end_with(epoch, kind, send(rows), |detail| {
            detail.producer = Some(ProducerStamp { id: 4, epoch, seq: 0 });
        })
    }

    #[test]
    fn old_epoch_write_acked_after_a_newer_epoch_is_a_zombie() {
        let history = send_with_epoch(HistoryBuilder::new(), Ok, 1, &[(X, 3, 1), (X, 4, 2)]);
        let history = send_with_epoch(history, Ok, 0, &[(X, 5, 3), (X, 6, 4)]);
        assert_eq!(
            history.run_check(check),
            ["zombie-write 0: epoch 0 of producer 4 wrote at offset 5, after epoch 1 at 4"]
        );
    }

    #[test]
    fn indeterminate_old_epoch_write_that_is_read_is_a_zombie() {
        let history = send_with_epoch(HistoryBuilder::new(), Ok, 1, &[(X, 3, 1)]);
        let history = send_with_epoch(history, Info, 0, &[(X, none(), 2)]);
        assert!(history.clone().run_check(check).is_empty());
        assert_eq!(history.poll(9, Ok, &[(X, 3, 1), (X, 4, 2)]).run_check(check).len(), 1);
    }

    #[test]
    fn in_flight_old_epoch_write_may_precede_the_newer_epoch() {
        let history = HistoryBuilder::new().begin(0, send(&[(X, none(), 1)]));
        let history = send_with_epoch(history, Ok, 1, &[(X, 4, 2)]);
        let history = history.end_with(0, Info, send(&[(X, none(), 1)]), |detail| {
            detail.producer = Some(ProducerStamp { id: 4, epoch: 0, seq: 0 });
        });
        assert!(history.poll(9, Ok, &[(X, 3, 1), (X, 4, 2)]).run_check(check).is_empty());
    }

    #[test]
    fn rejected_old_epoch_write_is_not_a_zombie() {
        let history = send_with_epoch(HistoryBuilder::new(), Ok, 1, &[(X, 3, 1)]);
        let history = send_with_epoch(history, Fail, 1, &[(X, none(), 3)]);
        assert_eq!(
            count_fenced(&history.clone().index()),
            0,
            "the failed write has the current epoch"
        );
        let history = send_with_epoch(history, Fail, 0, &[(X, none(), 2)]);
        assert_eq!(count_fenced(&history.clone().index()), 1);
        assert!(history.run_check(check).is_empty());
    }

    #[test]
    fn producer_epochs_are_fenced_per_partition() {
        let history = send_with_epoch(HistoryBuilder::new(), Ok, 1, &[(X, 3, 1)]);
        assert!(send_with_epoch(history, Ok, 0, &[(Y, 5, 2)]).run_check(check).is_empty());
    }
}
