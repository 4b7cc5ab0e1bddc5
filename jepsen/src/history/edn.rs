//! Exports a history as EDN, one operation per line, so that Jepsen's own checker,
//! `jepsen.tests.kafka`, can give a second verdict.
//!
//! | in the history | in the export |
//! |---|---|
//! | `assign`, `subscribe`, `send`, `poll`, `txn`, `crash`, `debug-topic-partitions` | unchanged |
//! | a send | `[:send k [offset v]]` if the offset is known, otherwise `[:send k v]` |
//! | `final-read` | a separate process that runs `:assign … :seek-to-beginning? true` and then polls |
//! | a fault | an `:info` operation of `:nemesis` |
//! | CRCs, groups, registers, dumps | omitted, because Jepsen's checker does not use them |
//!
//! Events are renumbered consecutively from 0, as Jepsen requires. The first line is a comment with
//! the test options that Jepsen needs and the anomalies `found` by this crate, under Jepsen's
//! names. `second-verdict/run` compares the two results.
//!
//! Jepsen's checker does not model trims or retention, so it reports deleted records as lost.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{self, BufRead, Write};

use super::header::SubscribedBy;
use super::{
    Event, Header, Key, Kind, Micro, Operation, Process, ReadRecord, Reader, ReaderError, Replica,
};

/// The first process number used for final reads.
const FINAL_PROCESS_FIRST: u32 = 1_000_000_000;

/// An error during an export.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The history cannot be read.
    #[error(transparent)]
    Read(#[from] ReaderError),
    /// The export cannot be written.
    #[error("writing the export: {0}")]
    Write(#[from] io::Error),
}

/// Exports the remaining events of `reader` and the anomaly names in `found`. Returns the number of
/// operations written.
pub fn export<R: BufRead, W: Write>(
    reader: Reader<R>,
    found: &BTreeSet<&str>,
    out: W,
) -> Result<u64, ExportError> {
    let mut exporter =
        Exporter { out, next: 0, final_processes: BTreeMap::new(), buffer: String::new() };
    exporter.write_header(reader.header(), found)?;
    for event in reader {
        exporter.write_event(&event?)?;
    }
    exporter.out.flush()?;
    Ok(exporter.next)
}

struct Exporter<W> {
    out: W,
    next: u64,
    /// The process number assigned to each replica's final read.
    final_processes: BTreeMap<(String, Key, u32), u32>,
    buffer: String,
}

/// The fields at the start of every exported line.
struct EdnLineHeader<'a> {
    time: u64,
    process: &'a str,
    kind: Kind,
    f: &'a str,
}

impl<W: Write> Exporter<W> {
    fn write_header(&mut self, header: &Header, found: &BTreeSet<&str>) -> io::Result<()> {
        let sub_via = match header.subscribed_by {
            SubscribedBy::Assign => ":assign",
            SubscribedBy::Subscribe => ":subscribe",
        };
        let Header { ww_deps, seed, .. } = header;
        let found: Vec<String> = found.iter().map(|name| format!(":{name}")).collect();
        let found = found.join(" ");
        writeln!(
            self.out,
            "; {{:sub-via #{{{sub_via}}} :ww-deps {ww_deps} :seed {seed} :found #{{{found}}}}}"
        )
    }

    fn write_event(&mut self, event: &Event) -> io::Result<()> {
        if let Operation::FinalRead(replica) = &event.operation {
            return self.write_final_read(event, replica);
        }
        let mut value = std::mem::take(&mut self.buffer);
        value.clear();
        let f = event.operation.name();
        let is_exported = match (&event.operation, event.process) {
            (Operation::Fault(fault), _) => {
                write_fault(&mut value, fault);
                true
            }
            (
                Operation::Assign(keys)
                | Operation::Subscribe(keys)
                | Operation::DebugTopicPartitions(keys),
                Process::Client(_),
            ) => {
                write_keys(&mut value, keys);
                true
            }
            (Operation::Crash, Process::Client(_)) => {
                value.push_str("nil");
                true
            }
            (operation, Process::Client(_)) => {
                operation.micros().inspect(|micros| write_micros(&mut value, micros)).is_some()
            }
            _ => false,
        };
        if is_exported {
            write_extras(&mut value, event);
            let process = match event.process {
                Process::Client(number) => number.to_string(),
                Process::Nemesis | Process::Observer => ":nemesis".to_owned(),
            };
            let header = EdnLineHeader { time: event.time, process: &process, kind: event.kind, f };
            self.write_line(&header, &value)?;
        }
        self.buffer = value;
        Ok(())
    }

    /// Exports a final read as a dedicated process that seeks to the beginning of the partition and
    /// polls.
    fn write_final_read(&mut self, event: &Event, replica: &Replica) -> io::Result<()> {
        if event.kind != Kind::Ok {
            return Ok(());
        }
        let count = u32::try_from(self.final_processes.len()).unwrap_or(u32::MAX);
        let replica_key = (replica.node.clone(), replica.key, replica.round);
        let known = self.final_processes.contains_key(&replica_key);
        let process = *self
            .final_processes
            .entry(replica_key)
            .or_insert(FINAL_PROCESS_FIRST.saturating_add(count));
        let process = process.to_string();
        let line = |kind, f| EdnLineHeader { time: event.time, process: &process, kind, f };
        if !known {
            let assigned = format!("[{}] :seek-to-beginning? true", replica.key);
            self.write_line(&line(Kind::Invoke, "assign"), &assigned)?;
            self.write_line(&line(Kind::Ok, "assign"), &assigned)?;
        }
        self.write_line(&line(Kind::Invoke, "poll"), "[[:poll]]")?;
        let mut value = "[[:poll {".to_owned();
        write_records(&mut value, replica.key, &replica.records);
        value.push_str("}]]");
        self.write_line(&line(Kind::Ok, "poll"), &value)
    }

    fn write_line(&mut self, header: &EdnLineHeader<'_>, value: &str) -> io::Result<()> {
        let EdnLineHeader { time, process, kind, f } = header;
        let index = self.next;
        let kind = kind.name();
        self.next += 1;
        writeln!(
            self.out,
            "{{:index {index} :time {time} :process {process} :type :{kind} :f :{f} :value {value}}}"
        )
    }
}

/// Appends to a string, which cannot fail.
macro_rules! put {
    ($text:expr, $($arguments:tt)*) => {
        write!($text, $($arguments)*).expect("writing to a string cannot fail")
    };
}

fn write_keys(text: &mut String, keys: &[Key]) {
    text.push('[');
    for (index, key) in keys.iter().enumerate() {
        put!(text, "{}{key}", if index == 0 { "" } else { " " });
    }
    text.push(']');
}

fn write_micros(text: &mut String, micros: &[Micro]) {
    text.push('[');
    for (index, micro) in micros.iter().enumerate() {
        if index > 0 {
            text.push(' ');
        }
        match micro {
            Micro::Send(key, sent) => match sent.offset {
                Some(offset) => put!(text, "[:send {key} [{offset} {}]]", sent.value),
                None => put!(text, "[:send {key} {}]", sent.value),
            },
            Micro::Poll(None) => text.push_str("[:poll]"),
            Micro::Poll(Some(polled)) => {
                text.push_str("[:poll {");
                for (index, (key, records)) in polled.iter().enumerate() {
                    if index > 0 {
                        text.push_str(", ");
                    }
                    write_records(text, *key, records);
                }
                text.push_str("}]");
            }
        }
    }
    text.push(']');
}

fn write_records(text: &mut String, key: Key, records: &[ReadRecord]) {
    put!(text, "{key} [");
    for (index, record) in records.iter().enumerate() {
        let space = if index == 0 { "" } else { " " };
        put!(text, "{space}[{} {}]", record.offset, record.value);
    }
    text.push(']');
}

fn write_fault(text: &mut String, fault: &super::Fault) {
    text.push_str("{:nodes [");
    for (index, node) in fault.nodes.iter().enumerate() {
        put!(text, "{}{}", if index == 0 { "" } else { " " }, quoted(node));
    }
    text.push(']');
    for (name, amount) in &fault.effect {
        put!(text, ", {} {amount}", quoted(name));
    }
    text.push('}');
}

fn write_extras(text: &mut String, event: &Event) {
    let detail = &event.detail;
    if detail.seek_to_beginning {
        text.push_str(" :seek-to-beginning? true");
    }
    if !detail.rebalanced.is_empty() {
        text.push_str(" :rebalance-log [{:keys ");
        write_keys(text, &detail.rebalanced);
        text.push_str("}]");
    }
    if let Some(error) = &detail.error {
        put!(text, " :error {}", quoted(error));
    }
}

/// Returns an EDN string literal, with `"`, `\` and control characters escaped.
fn quoted(raw: &str) -> String {
    let mut text = String::with_capacity(raw.len() + 2);
    text.push('"');
    for character in raw.chars() {
        match character {
            '"' => text.push_str("\\\""),
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            '\r' => text.push_str("\\r"),
            '\t' => text.push_str("\\t"),
            other if other.is_control() => put!(text, "\\u{:04x}", u32::from(other)),
            other => text.push(other),
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exported(history: &str, found: &[&str]) -> Vec<String> {
        let mut out = Vec::new();
        let found = found.iter().copied().collect();
        export(Reader::open(history.as_bytes()).unwrap(), &found, &mut out).unwrap();
        String::from_utf8(out).unwrap().lines().map(str::to_owned).collect()
    }

    #[test]
    fn sends_and_polls_are_exported_in_the_jepsen_edn_format() {
        let history = concat!(
            r#"{"history":1,"seed":7}"#,
            "\n",
            r#"{"i":3,"t":10,"p":0,"type":"invoke","f":"send","v":[["send",3,1007]]}"#,
            "\n",
            r#"{"i":4,"t":20,"p":0,"type":"ok","f":"send","v":[["send",3,[41,1007,99]]]}"#,
            "\n",
            r#"{"i":5,"t":30,"p":1,"type":"ok","f":"poll","v":[["poll",{"3":[[41,1007],[42,5]],"4":[]}]],"rebalanced":[3]}"#,
            "\n",
            r#"{"i":6,"t":30,"p":1,"type":"info","f":"send","v":[["send",3,9]],"error":"a \"b\""}"#,
            "\n",
        );
        assert_eq!(
            exported(history, &["lost-write", "G1a"]),
            [
                "; {:sub-via #{:assign} :ww-deps true :seed 7 :found #{:G1a :lost-write}}",
                "{:index 0 :time 10 :process 0 :type :invoke :f :send :value [[:send 3 1007]]}",
                "{:index 1 :time 20 :process 0 :type :ok :f :send :value [[:send 3 [41 1007]]]}",
                "{:index 2 :time 30 :process 1 :type :ok :f :poll :value [[:poll {3 [[41 1007] [42 5]], 4 []}]] :rebalance-log [{:keys [3]}]}",
                "{:index 3 :time 30 :process 1 :type :info :f :send :value [[:send 3 9]] :error \"a \\\"b\\\"\"}",
            ]
        );
    }

    #[test]
    fn final_read_is_exported_as_assign_seek_to_beginning_and_polls() {
        let history = concat!(
            r#"{"history":1,"subscribed_by":"subscribe","ww_deps":false}"#,
            "\n",
            r#"{"i":0,"t":1,"p":5,"type":"ok","f":"final-read","v":{"node":"n1","key":2,"high_watermark":2,"records":[[0,7]]}}"#,
            "\n",
            r#"{"i":1,"t":2,"p":5,"type":"ok","f":"final-read","v":{"node":"n1","key":2,"high_watermark":2,"records":[[1,8]],"complete":true}}"#,
            "\n",
            r#"{"i":2,"t":3,"p":"nemesis","type":"info","f":"kill","v":{"stage":"once","nodes":["n1"],"effect":{"terms_advanced":1}}}"#,
            "\n",
        );
        assert_eq!(
            exported(history, &[]),
            [
                "; {:sub-via #{:subscribe} :ww-deps false :seed 0 :found #{}}",
                "{:index 0 :time 1 :process 1000000000 :type :invoke :f :assign :value [2] :seek-to-beginning? true}",
                "{:index 1 :time 1 :process 1000000000 :type :ok :f :assign :value [2] :seek-to-beginning? true}",
                "{:index 2 :time 1 :process 1000000000 :type :invoke :f :poll :value [[:poll]]}",
                "{:index 3 :time 1 :process 1000000000 :type :ok :f :poll :value [[:poll {2 [[0 7]]}]]}",
                "{:index 4 :time 2 :process 1000000000 :type :invoke :f :poll :value [[:poll]]}",
                "{:index 5 :time 2 :process 1000000000 :type :ok :f :poll :value [[:poll {2 [[1 8]]}]]}",
                "{:index 6 :time 3 :process :nemesis :type :info :f :kill :value {:nodes [\"n1\"], \"terms_advanced\" 1}}",
            ]
        );
    }
}
