//! The history lines that demonstrate the anomalies. They are read in a second pass, because the
//! index does not keep lines.

use std::collections::BTreeMap;
use std::io::BufRead;

use crate::check::Summary;
use crate::history::queue::QueueStep;
use crate::history::transaction::Step;
use crate::history::{Event, Kind, Micro, Operation, Reader, ReaderError};

/// The maximum number of anomalies of each kind that are shown with their history lines.
const ANOMALIES_MAX: usize = 4;
/// The maximum number of records that a line shows per partition.
const RECORDS_MAX: usize = 12;

/// Selected events of a history, formatted for display.
#[derive(Default)]
pub struct Excerpt {
    /// The lines, by event index.
    pub lines: BTreeMap<u64, Line>,
}

/// One event, formatted for display.
pub struct Line {
    /// The time of the event.
    pub time: u64,
    /// The process that recorded the event.
    pub process: String,
    /// The event type: `invoke`, `ok`, `fail` or `info`.
    pub kind: &'static str,
    /// The name of the operation.
    pub f: String,
    /// The operation's arguments or result, and its error message if any.
    pub value: String,
    /// The node that handled the request.
    pub node: String,
}

impl Excerpt {
    /// Reads the lines that the anomalies in `summary` refer to.
    pub fn read<R: BufRead>(summary: &Summary, reader: Reader<R>) -> Result<Excerpt, ReaderError> {
        let mut excerpt = Excerpt::default();
        let mut indices = std::collections::BTreeSet::new();
        for name in crate::check::Name::ALL {
            let shown = summary.shown.iter().filter(|anomaly| anomaly.name == *name);
            indices.extend(
                shown.take(ANOMALIES_MAX).flat_map(|anomaly| anomaly.events.iter().copied()),
            );
        }
        if indices.is_empty() {
            return Ok(excerpt);
        }
        for event in reader {
            let event = event?;
            if indices.contains(&event.index) {
                excerpt.lines.insert(event.index, to_line(&event));
            }
        }
        Ok(excerpt)
    }
}

fn to_line(event: &Event) -> Line {
    let error = event.detail.error.as_ref().map_or_default(|error| format!(" {error}"));
    Line {
        time: event.time,
        process: event.process.to_string(),
        kind: event.kind.name(),
        f: event.operation.name().to_owned(),
        value: describe_event(event) + &error,
        node: event.detail.node.clone().unwrap_or_default(),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "other operations use a generic format")]
fn describe_event(event: &Event) -> String {
    let mut text = match &event.operation {
        Operation::FinalRead(replica) | Operation::ReplicaDump(replica) => {
            let node = &replica.node;
            let key = replica.key;
            let round = replica.round;
            let count = replica.records.len();
            let start = replica.log_start;
            let end = replica.high_watermark;
            match event.kind {
                Kind::Invoke => format!("replica of partition {key} on {node}, round {round}"),
                Kind::Ok | Kind::Fail | Kind::Info => {
                    format!(
                        "{count} records of partition {key} on {node}, offsets {start}..{end}, round {round}"
                    )
                }
            }
        }
        Operation::Transaction(Step::Final(state)) => {
            format!("final read of the transaction topics; copiers at {:?}", state.offsets.values())
        }
        Operation::Queue(QueueStep::Final(state)) => {
            format!("final read of the queue; {} dead letters", state.dead_letters.len())
        }
        other => match other.micros() {
            Some(micros) => micros.iter().map(describe_micro).collect::<Vec<_>>().join("; "),
            None => format!("{other:?}"),
        },
    };
    if !event.detail.high_watermarks.is_empty() {
        text.push_str("; high watermarks (partition:offset)");
    }
    for (key, watermark) in &event.detail.high_watermarks {
        text.extend([" ".to_owned(), key.to_string(), ":".to_owned(), watermark.to_string()]);
    }
    text
}

fn describe_micro(micro: &Micro) -> String {
    match micro {
        Micro::Send(key, sent) => match sent.offset {
            Some(offset) => {
                format!("send value {} to partition {key} at offset {offset}", sent.value)
            }
            None => format!("send value {} to partition {key}", sent.value),
        },
        Micro::Poll(None) => "poll".to_owned(),
        Micro::Poll(Some(polled)) => {
            let keys = polled.iter().map(|(key, records)| {
                let shown = records.iter().take(RECORDS_MAX);
                let shown: Vec<String> =
                    shown.map(|seen| format!("{}:{}", seen.offset, seen.value)).collect();
                let more = records.len().saturating_sub(RECORDS_MAX);
                let more = if more > 0 { format!(" and {more} more") } else { String::new() };
                format!("partition {key} [{}{more}]", shown.join(" "))
            });
            format!("polled (offset:value) {}", keys.collect::<Vec<_>>().join(", "))
        }
    }
}
