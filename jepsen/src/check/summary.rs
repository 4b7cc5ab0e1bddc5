//! The summary and verdict of a run.
//!
//! | anomalies | evidence | verdict |
//! |---|---|---|
//! | one that a correct system never exhibits | any | invalid |
//! | only allowed ones, or none | a record was acknowledged, every injected and every required fault had an effect, every planned final read was made, every linearizability search finished, and the history file is complete | valid |
//! | only allowed ones, or none | anything less | unknown, with the reasons |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::anomaly::{Anomaly, Findings, Name};
use super::outcomes::Outcomes;
use super::zombie_write::count_fenced;
use super::{keys, queues, schemas, transactions};
use crate::history::{FaultStage, Header, Key, Outcome, Tail};
use crate::index::{FINAL_PROCESS_FIRST, Index, OpKind, Source};

/// The verdict on a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The run showed that the system behaved correctly.
    Valid,
    /// The system behaved incorrectly.
    Invalid,
    /// The run was inconclusive. This never counts as a pass.
    Unknown,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Valid => "valid",
            Verdict::Invalid => "invalid",
            Verdict::Unknown => "unknown",
        })
    }
}

/// Statistics for one kind of fault over the whole run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FaultCoverage {
    /// The number of injections.
    pub injected: u64,
    /// The number of injections that had a measurable effect.
    pub effective: u64,
    /// The number of skipped injections.
    pub skipped: u64,
    /// The total of each measured effect.
    pub effect: BTreeMap<String, u64>,
    /// The distinct reasons for skipping the fault.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub reasons: BTreeSet<String>,
}

/// The result of checking a history.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// The verdict on the run.
    pub verdict: Verdict,
    /// The reasons why the run is inconclusive.
    pub reasons: Vec<String>,
    /// The count of each kind of anomaly that makes the run invalid.
    pub anomalies: BTreeMap<Name, u64>,
    /// The count of each kind of anomaly that a correct system may exhibit.
    pub allowed: BTreeMap<Name, u64>,
    /// The first few anomalies of each kind, with their details.
    pub shown: Vec<Anomaly>,
    /// The run's seed.
    pub seed: u64,
    /// The name of the workload.
    pub workload: String,
    /// The number of events in the history.
    pub events: u64,
    /// The duration of the run, in seconds.
    pub seconds: f64,
    /// The outcomes of client operations, by kind of operation.
    pub operations: BTreeMap<&'static str, Outcomes>,
    /// The number of acknowledged records.
    pub acknowledged: u64,
    /// The number of acknowledged records that are missing from the final log or were never read.
    pub lost: u64,
    /// The number of writes with an old producer epoch that failed after a newer epoch had been
    /// acknowledged.
    pub fenced: u64,
    /// The number of records that compaction removed.
    pub compacted_away: u64,
    /// The injected faults and their effects, by fault name.
    pub faults: BTreeMap<String, FaultCoverage>,
}

impl Summary {
    /// Builds the summary and decides the verdict from the anomalies in `found`. `undecided`
    /// describes the registers whose linearizability search was abandoned.
    pub(super) fn new(index: &Index, found: Findings, undecided: &[String]) -> Summary {
        let header = &index.header;
        let (allowed, anomalies): (BTreeMap<_, _>, BTreeMap<_, _>) =
            found.counts.into_iter().partition(|(name, _)| name.is_allowed(header));
        let faults = coverage(index);
        let acknowledged = acknowledged(index);
        let mut reasons = inconclusive_reasons(index, &faults, acknowledged);
        reasons.extend(
            undecided
                .iter()
                .map(|it| format!("{it} are too concurrent to check for linearizability")),
        );
        let verdict = match (anomalies.is_empty(), reasons.is_empty()) {
            (false, _) => Verdict::Invalid,
            (true, true) => Verdict::Valid,
            (true, false) => Verdict::Unknown,
        };
        let lost = [Name::LostWrite, Name::Unseen, Name::MissingAcked];
        let lost = lost.iter().filter_map(|name| anomalies.get(name)).max().copied();
        Summary {
            verdict,
            reasons,
            lost: lost.unwrap_or_default(),
            anomalies,
            allowed,
            shown: found.shown,
            seed: header.seed,
            workload: header.workload.clone(),
            events: index.events,
            seconds: std::time::Duration::from_nanos(index.ended).as_secs_f64(),
            operations: operations(index),
            acknowledged,
            fenced: count_fenced(index),
            compacted_away: compacted_away(index),
            faults,
        }
    }

    /// Returns whether an anomaly of this kind was found, whether or not it is allowed.
    pub fn has(&self, name: Name) -> bool {
        self.anomalies.contains_key(&name) || self.allowed.contains_key(&name)
    }

    /// Returns the `jepsen.tests.kafka` names of all anomalies found, including allowed ones.
    /// Anomalies that Jepsen does not detect are omitted.
    pub fn original_names(&self) -> BTreeSet<&'static str> {
        let found = self.anomalies.keys().chain(self.allowed.keys());
        found.filter_map(|name| name.jepsen_name()).collect()
    }
}

fn operations(index: &Index) -> BTreeMap<&'static str, Outcomes> {
    let mut operations: BTreeMap<&'static str, Outcomes> = transactions::outcomes(index);
    operations.extend(queues::outcomes(index));
    operations.extend(schemas::outcomes(index));
    operations.extend(keys::outcomes(index));
    for op in index.ops.iter().filter(|op| op.process < FINAL_PROCESS_FIRST) {
        let name = match op.act {
            OpKind::Send => "send",
            OpKind::Poll => "poll",
            OpKind::Txn => "txn",
            OpKind::Assign => "assign",
            OpKind::Subscribe => "subscribe",
            OpKind::Latest => "latest",
            OpKind::Group => "group",
            OpKind::Metadata => "metadata",
            OpKind::Other => continue,
        };
        let outcomes = operations.entry(name).or_default();
        match op.outcome {
            Outcome::Ok => outcomes.ok += 1,
            Outcome::Fail => outcomes.fail += 1,
            Outcome::Info => outcomes.info += 1,
        }
    }
    operations
}

fn acknowledged(index: &Index) -> u64 {
    let succeeded = index.ops.iter().filter(|op| op.outcome == Outcome::Ok);
    let records: usize = succeeded.map(|op| index.sends(op).len()).sum();
    u64::try_from(records).unwrap_or(u64::MAX)
}

/// Counts the records of a compacted topic that were once in the log but are not in the final log.
fn compacted_away(index: &Index) -> u64 {
    if index.header.compacted.is_none() {
        return 0;
    }
    let removed = index.logs().filter_map(|(key, log)| {
        let final_log = index.final_copy(key)?;
        Some(log.slots().filter(|slot| final_log.value_at(log, slot.offset).is_none()).count())
    });
    u64::try_from(removed.sum::<usize>()).unwrap_or(u64::MAX)
}

fn coverage(index: &Index) -> BTreeMap<String, FaultCoverage> {
    let mut faults: BTreeMap<String, FaultCoverage> = BTreeMap::new();
    // An effect may be recorded when the fault is injected and when it is healed. Count each
    // injection once.
    let mut effective = BTreeSet::new();
    for (_, _, fault) in &index.faults {
        let coverage = faults.entry(fault.name.clone()).or_default();
        match fault.stage {
            FaultStage::Inject | FaultStage::Once => coverage.injected += 1,
            FaultStage::Skip => coverage.skipped += 1,
            FaultStage::Heal => {}
        }
        if !fault.why.is_empty() {
            coverage.reasons.insert(fault.why.clone());
        }
        let has_effect = fault.effect.values().any(|amount| *amount > 0);
        if has_effect
            && (fault.stage == FaultStage::Once || effective.insert((&fault.name, fault.id)))
        {
            coverage.effective += 1;
        }
        for (name, amount) in &fault.effect {
            *coverage.effect.entry(name.clone()).or_default() += amount;
        }
    }
    faults
}

/// Returns the reasons why the run is inconclusive.
fn inconclusive_reasons(
    index: &Index,
    faults: &BTreeMap<String, FaultCoverage>,
    acknowledged: u64,
) -> Vec<String> {
    let mut reasons = Vec::new();
    if let Tail::Torn { bytes } = index.tail {
        reasons.push(format!("the history ends with {bytes} bytes of an incomplete line"));
    }
    if acknowledged == 0 {
        reasons.push("nothing was acknowledged".to_owned());
    }
    for (name, coverage) in faults {
        if coverage.injected > 0 && coverage.effective == 0 {
            let injected = coverage.injected;
            reasons.push(format!("{name} was injected {injected} times and never had an effect"));
        }
    }
    let header = &index.header;
    if header.compacted.is_some() && header.final_replicas > 0 && compacted_away(index) == 0 {
        reasons.push("compaction removed no records".to_owned());
    }
    for name in &header.required_faults {
        if faults.get(name).is_none_or(|coverage| coverage.injected == 0) {
            reasons.push(format!("{name} was required and never injected"));
        }
    }
    reasons.extend(transactions::inconclusive_reason(index));
    reasons.extend(queues::inconclusive_reason(index));
    reasons.extend(schemas::inconclusive_reason(index));
    reasons.extend(keys::inconclusive_reason(index));
    reasons.extend(missing_final_reads(index, header));
    reasons
}

/// Returns a reason for each partition that had fewer final reads than planned.
fn missing_final_reads(index: &Index, header: &Header) -> Vec<String> {
    if header.final_replicas == 0 {
        return Vec::new();
    }
    let mut copies: BTreeMap<Key, BTreeSet<u32>> = BTreeMap::new();
    for (key, _) in index.logs() {
        copies.entry(key).or_default();
    }
    for copy in index.copies.iter().filter(|copy| copy.complete && copy.source == Source::Served) {
        copies.entry(copy.key).or_default().insert(copy.node);
    }
    let planned = usize::try_from(header.final_replicas).unwrap_or(usize::MAX);
    let incomplete = copies.into_iter().filter(|(_, nodes)| nodes.len() < planned);
    incomplete
        .map(|(key, nodes)| {
            let name = header.name_of(key);
            format!("{name}: {} of {planned} replicas were read at the end", nodes.len())
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Kind::{Info, Ok};
    use crate::history::{Fault, Operation, Process, ReadRecord, Replica};
    use crate::model::builder::{HistoryBuilder, X, none};

    fn clean_history() -> HistoryBuilder {
        HistoryBuilder::new().send(0, Ok, &[(X, 0, 1)]).poll(1, Ok, &[(X, 0, 1)])
    }

    fn with_fault(history: HistoryBuilder, stage: FaultStage, effect: u64) -> HistoryBuilder {
        let effect = [("terms_advanced".to_owned(), effect)].into_iter().collect();
        let name = "kill-leader".to_owned();
        let fault = Fault { name, id: 1, stage, effect, ..Fault::default() };
        history.info_event(Process::Nemesis, Operation::Fault(fault))
    }

    #[test]
    fn a_run_without_anomalies_is_valid() {
        assert_eq!(clean_history().summary().verdict, Verdict::Valid);
        assert_eq!(clean_history().summary().acknowledged, 1);
    }

    #[test]
    fn a_run_that_acknowledged_nothing_is_unknown() {
        let summary = HistoryBuilder::new()
            .send(0, Info, &[(X, none(), 1)])
            .poll(1, Ok, &[(X, 0, 1)])
            .summary();
        assert_eq!(
            (summary.verdict, summary.reasons),
            (Verdict::Unknown, vec!["nothing was acknowledged".into()])
        );
    }

    #[test]
    fn a_fault_without_effect_makes_a_run_unknown() {
        let summary = with_fault(clean_history(), FaultStage::Once, 0).summary();
        assert_eq!(summary.reasons, ["kill-leader was injected 1 times and never had an effect"]);
        assert_eq!(summary.verdict, Verdict::Unknown);
        assert_eq!(
            with_fault(clean_history(), FaultStage::Once, 1).summary().verdict,
            Verdict::Valid
        );
    }

    #[test]
    fn fault_effect_may_be_reported_when_the_fault_heals() {
        let history =
            with_fault(with_fault(clean_history(), FaultStage::Inject, 0), FaultStage::Heal, 3);
        let summary = history.summary();
        assert_eq!(summary.verdict, Verdict::Valid);
        let coverage = summary.faults.get("kill-leader").unwrap();
        assert_eq!((coverage.injected, coverage.effective), (1, 1));
    }

    #[test]
    fn required_fault_never_injected_makes_a_run_unknown() {
        let mut history = clean_history();
        history.header.required_faults.push("power-cut".into());
        assert_eq!(history.summary().reasons, ["power-cut was required and never injected"]);
    }

    #[test]
    fn a_planned_final_read_that_is_missing_makes_a_run_unknown() {
        let mut history = clean_history();
        history.header.final_replicas = 1;
        assert_eq!(
            history.summary().reasons,
            ["partition 0: 0 of 1 replicas were read at the end"]
        );
        let replica = Replica {
            node: "n1".into(),
            key: X,
            high_watermark: 1,
            records: vec![ReadRecord { offset: 0, value: 1, crc: None }],
            complete: true,
            ..Replica::default()
        };
        assert_eq!(
            history.op(9, Ok, Operation::FinalRead(replica)).summary().verdict,
            Verdict::Valid
        );
    }

    #[test]
    fn any_anomaly_makes_a_run_invalid() {
        let history = with_fault(clean_history().send(2, Ok, &[(X, 0, 2)]), FaultStage::Once, 0);
        assert_eq!(history.summary().verdict, Verdict::Invalid);
    }
}
