//! The result of `ottla cluster compare`.

use cli::exit::Exit;
use copy::text::{first_names, pluralize};
use protocol::api::{ComparisonPage, ReplicaDifference, UncheckedReplica};
use serde::Serialize;
use std::collections::BTreeMap;

/// The maximum number of differences that the text shows for one log.
const SHOWN_MAX: usize = 10;

/// The result for one log.
#[derive(Debug, Default, Serialize)]
pub(super) struct LogResult {
    pub(super) log: String,
    pub(super) records: u64,
    pub(super) differences: Vec<ReplicaDifference>,
    pub(super) unchecked: Vec<UncheckedReplica>,
    /// The brokers whose replicas a repair has replaced.
    pub(super) replaced: Vec<u64>,
    /// The reason why the comparison or the repair has failed.
    pub(super) error: Option<String>,
}

impl LogResult {
    pub(super) fn add(&mut self, page: ComparisonPage) {
        self.records += page.records;
        self.differences.extend(page.differences);
        for replica in page.unchecked {
            if !self.unchecked.iter().any(|known| known.broker == replica.broker) {
                self.unchecked.push(replica);
            }
        }
    }
}

/// The results for all logs.
#[derive(Serialize)]
pub(super) struct Report {
    /// The number of logs whose replicas differ.
    differing: usize,
    /// The number of other logs with a replica that was not compared.
    unchecked: usize,
    logs: Vec<LogResult>,
}

impl Report {
    pub(super) fn new(logs: Vec<LogResult>) -> Self {
        let others = logs.iter().filter(|log| log.differences.is_empty());
        let differing = logs.len() - others.clone().count();
        let unchecked =
            others.filter(|log| log.error.is_some() || !log.unchecked.is_empty()).count();
        Self { differing, unchecked, logs }
    }

    pub(super) fn exit(&self) -> Exit {
        match (self.differing, self.unchecked) {
            (0, 0) => Exit::Done,
            (0, _) => Exit::Unavailable,
            _ => Exit::Unhealthy,
        }
    }

    pub(super) fn render(&self) -> String {
        let mut lines = Vec::new();
        let mut unchecked_logs: BTreeMap<(u64, &str), Vec<String>> = BTreeMap::new();
        for LogResult { log, differences, unchecked, replaced, error, .. } in &self.logs {
            lines.extend(
                replaced.iter().map(|it| format!("{log}: replaced the replica of broker {it}")),
            );
            if !differences.is_empty() {
                lines.push(format!("{log}: the replicas differ"));
            } else if error.is_some() {
                lines.push(format!("{log}: not compared"));
            }
            lines.extend(differences.iter().take(SHOWN_MAX).map(|it| format!("  {it}")));
            if differences.len() > SHOWN_MAX {
                lines.push(format!(
                    "  and {} more, which the JSON output lists",
                    differences.len() - SHOWN_MAX
                ));
            }
            lines.extend(error.iter().map(|error| format!("  {error}")));
            for replica in unchecked {
                unchecked_logs
                    .entry((replica.broker, &replica.reason))
                    .or_default()
                    .push(log.clone());
            }
        }
        for ((broker, reason), logs) in unchecked_logs {
            lines.push(format!(
                "broker {broker} was not fully compared in {}: {reason}",
                first_names(&logs)
            ));
        }
        lines.push(self.summary());
        lines.join("\n")
    }

    fn summary(&self) -> String {
        let logs = pluralize(self.logs.len(), "log");
        let records = pluralize(self.logs.iter().map(|log| log.records).sum::<u64>(), "record");
        match (self.differing, self.unchecked) {
            _ if self.logs.is_empty() => {
                "nothing to compare: no log has more than one replica".to_owned()
            }
            (0, 0) => format!("the replicas agree: {logs}, {records}"),
            (0, unchecked) => format!(
                "no difference found, but {unchecked} of {logs} could not be fully compared"
            ),
            (differing, _) => format!(
                "the replicas of {differing} of {logs} differ; to keep one broker's version, run \
                 `ottla cluster compare LOG --repair-from BROKER`"
            ),
        }
    }
}
