use super::file::{Line, Stored};
use super::log::{FILE_LINES_MAX, FREQUENT_EVENTS_MAX};
use super::record::Reports;
use super::*;
use protocol::api::ActivitySample;
use server_core::event_gaps::GapReason;
use std::collections::BTreeMap;
use std::fs;

/// The logs of three nodes that started at time 0.
struct Nodes(BTreeMap<u64, EventLog>);

fn plain(kind: &'static str) -> Observation {
    Observation { kind, text: String::new(), fact: Fact::Plain }
}

impl Nodes {
    fn new() -> Self {
        Self((1..=3).map(|node| (node, EventLog::restore(node, Stored::default(), 0))).collect())
    }

    /// Runs steps of the form `TIME OBSERVER ACTION [NODE]`.
    fn run(&mut self, script: &'static str) {
        for step in script.split(", ") {
            let words: Vec<&str> = step.split(' ').collect();
            let (at_ms, observer) = (words[0].parse().unwrap(), words[1].parse().unwrap());
            let node = words.get(3).map_or(0, |node| node.parse().unwrap());
            let log = self.0.get_mut(&observer).unwrap();
            let mut add = |fact| log.add(Observation::of(fact, observer), at_ms, at_ms);
            match words[2] {
                "down" => add(Fact::Down { node, is_confirmed: true }),
                "doubts" => add(Fact::Down { node, is_confirmed: false }),
                "up" => add(Fact::Up { node }),
                "removes" => add(Fact::Removed { node }),
                "stops" => log.stop(at_ms),
                "restarts" => {
                    log.require_rewrite();
                    let lines = log.take_batch().unwrap().lines.into_iter().map(Some).collect();
                    *log = EventLog::restore(observer, Stored(lines), at_ms);
                }
                kind => log.add(plain(kind), at_ms, at_ms),
            }
        }
    }

    fn reports(&self, position: &EventPosition) -> Reports {
        let report = |node: u64| Some(self.0.get(&node)?.report(position.select(node, EVENTS_MAX)));
        (1..=3).map(|node| (node, report(node))).collect()
    }

    /// Summarizes the history after `position`, and advances it.
    fn follow(&self, position: &mut EventPosition) -> String {
        let timeline = merge(&self.reports(position), position.clone(), EVENTS_MAX, 99);
        *position = EventPosition::parse(&timeline.position.to_string()).unwrap();
        summarize(&timeline)
    }
}

/// Omits the gap that precedes every crash, which has its own test.
fn summarize(timeline: &Timeline) -> String {
    let events = timeline.events.iter().map(|it| format!("{} {}", it.at_ms, it.kind));
    let gap = |gap: &EventGap| {
        let reason = serde_json::to_value(gap.reason).unwrap();
        format!("{}..{} {}", gap.from_ms.unwrap_or(0), gap.at_ms, reason.as_str().unwrap())
    };
    let gaps = timeline.gaps.iter().filter(|it| it.reason != GapReason::Unsaved);
    let all: Vec<String> = events.chain(gaps.map(gap)).collect();
    all.join(", ").replace("broker-", "")
}

#[test]
fn each_fault_and_each_gap_is_listed_once() {
    for (name, script, expected) in [
        (
            "two observers",
            "10 1 down 3, 11 2 down 3, 12 2 leader, 20 3 restarts, 21 2 up 3, 22 1 up 3",
            "10 silent, 12 leader, 20 started, 21 back",
        ),
        ("an isolated observer", "10 3 doubts 1, 10 3 doubts 2, 20 3 up 1, 20 3 up 2", ""),
        ("a doubt does not backdate a fault", "10 3 doubts 1, 50 2 down 1", "50 silent"),
        ("a fast restart", "10 1 doubts 3, 20 3 restarts", "10 silent, 20 started"),
        ("a slow clock", "10 1 down 3, 19 1 up 3, 20 3 restarts", "10 silent, 19 back, 20 started"),
        (
            "a late report of the previous outage's end",
            "10 1 down 3, 10 2 down 3, 20 1 up 3, 30 1 down 3, 31 2 up 3, 32 2 down 3",
            "10 silent, 20 back, 30 silent",
        ),
        ("a pause", "12 1 down 3, 10 3 down 3, 20 3 up 3, 21 1 up 3", "10 silent, 20 back"),
        ("a stale first contact", "10 1 down 3, 11 2 up 3, 12 2 down 3", "10 silent"),
        ("another observer ends it", "10 1 down 3, 5000 2 up 3", "10 silent, 5000 back"),
        (
            "the whole cluster stops",
            "10 1 stops, 11 2 stops, 20 1 restarts, 20 2 restarts, 22 3 restarts",
            "20 started, 20 started, 22 crashed, 22 started, 11..20 unobserved",
        ),
        (
            "a run of an older version",
            "9 3 stops, 10 1 down 3, 20 1 up 3, 4000 1 down 3, 5000 3 restarts",
            "10 silent, 20 back, 4000 silent, 5000 started, 9..5000 lost",
        ),
        ("a removal", "10 1 removes 4, 11 2 removes 4", "0..10 removed"),
    ] {
        let mut nodes = Nodes::new();
        nodes.run(script);
        let mut position = EventPosition::since(1);
        assert_eq!(nodes.follow(&mut position), expected, "{name}");
        assert_eq!(nodes.follow(&mut position), "", "{name}");
    }
}

#[test]
fn the_time_from_the_last_saved_event_to_a_crash_is_a_gap() {
    let mut nodes = Nodes::new();
    nodes.run("5 3 leader, 10 1 down 3, 20 3 restarts, 30 3 stops, 31 1 down 3, 40 3 restarts");
    let position = EventPosition::since(1);
    let gaps = merge(&nodes.reports(&position), position, 99, 0).gaps;
    let gaps: Vec<_> =
        gaps.iter().map(|gap| (gap.reason, gap.node, gap.from_ms, gap.at_ms)).collect();
    assert_eq!(gaps, [(GapReason::Unsaved, 3, Some(5), 10)]);
}

#[test]
fn a_follower_receives_each_event_once_whenever_it_is_reported() {
    let mut nodes = Nodes::new();
    let mut position = EventPosition::since(1);
    for (script, expected) in [
        ("11 2 down 3", "11 silent"),
        ("10 1 down 3, 20 3 restarts, 22 1 up 3", "20 started, 22 back"),
        ("21 2 up 3, 30 1 doubts 2", ""),
        ("40 2 restarts", "30 silent, 40 started"),
        ("5 1 disk", "5 disk"),
    ] {
        nodes.run(script);
        assert_eq!(nodes.follow(&mut position), expected, "{script}");
    }
    nodes.run("50 3 disk, 50 3 leader");
    let away = nodes.0.remove(&3).unwrap();
    assert_eq!(nodes.follow(&mut position), "0..99 unreachable");
    nodes.0.insert(3, away);
    assert_eq!(nodes.follow(&mut position), "50 disk, 50 leader");
    let reports = nodes.reports(&EventPosition::since(0));
    assert_eq!(nodes.follow(&mut position_after(&reports, "3:4").unwrap()), "50 leader");
    assert_eq!(position_after(&reports, "3:9"), None);
    // The node loses its file, and its clock goes back.
    nodes.0.insert(3, EventLog::restore(3, Stored(vec![None]), 2));
    assert_eq!(nodes.follow(&mut position), "2 started, 0..2 lost");
}

#[test]
fn a_flood_of_elections_evicts_only_elections_and_leaves_a_gap() {
    let mut nodes = Nodes::new();
    let log = nodes.0.get_mut(&1).unwrap();
    log.take_batch().unwrap();
    assert!(log.take_batch().is_none(), "an idle node writes nothing");
    nodes.run("5 1 disk, 10 1 down 3");
    (0..FILE_LINES_MAX).for_each(|_| nodes.run("20 1 leader"));
    let batch = nodes.0.get_mut(&1).unwrap().take_batch().unwrap();
    assert_eq!((batch.is_rewrite, batch.lines.len()), (true, FREQUENT_EVENTS_MAX + 4));
    nodes.run("25 1 stops, 30 1 restarts");
    let position = EventPosition::since(1);
    let summary = nodes.follow(&mut position.clone()).replace("20 leader, ", "");
    assert_eq!(summary, "5 disk, 10 silent, 30 started, 0..20 evicted");
    let newest = merge(&nodes.reports(&position), position, 1, 0);
    assert_eq!(summarize(&newest), "30 started, 0..20 evicted, 0..20 truncated");
}

#[test]
fn damage_at_any_byte_is_a_gap_that_covers_the_lost_events() {
    let dir = tempfile::tempdir().unwrap();
    let (file, path) = (HistoryFile::in_dir(dir.path()), dir.path().join("events"));
    assert_eq!((file.read(false).0, file.read(true).0), (vec![], vec![None]));
    let mut nodes = Nodes::new();
    nodes.run("10 1 disk, 20 1 disk, 30 1 disk");
    file.write(&nodes.0.get_mut(&1).unwrap().take_batch().unwrap(), false).unwrap();
    let intact = fs::read(&path).unwrap();
    for index in 0..intact.len() {
        let mut bytes = intact.clone();
        bytes[index] ^= 1;
        fs::write(&path, bytes).unwrap();
        nodes.0.insert(1, EventLog::restore(1, file.read(true), 40));
        nodes.run("50 1 restarts");
        let position = EventPosition::since(0);
        let Timeline { events, mut gaps, .. } = merge(&nodes.reports(&position), position, 99, 0);
        gaps.retain(|gap| gap.reason != GapReason::Unsaved);
        assert_eq!((gaps.len(), gaps[0].reason), (1, GapReason::Lost), "{index}");
        for at_ms in [10, 20, 30] {
            let is_in_gap = gaps[0].from_ms < Some(at_ms) && at_ms < gaps[0].at_ms;
            assert_ne!(events.iter().any(|it| it.at_ms == at_ms), is_in_gap, "{index}");
        }
    }
}

#[test]
fn a_failed_write_is_a_gap_until_a_rewrite_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    let file = HistoryFile::in_dir(dir.path());
    let batch = EventLog::restore(1, Stored::default(), 0).take_batch().unwrap();
    file.write(&batch, false).unwrap();
    file.write(&batch, true).unwrap_err();
    assert!(matches!(file.read(true).0[..], [Some(Line::Record(_)), None]));
    file.write(&batch, false).unwrap();
    assert!(matches!(file.read(true).0[..], [Some(Line::Record(_))]));
}

#[test]
fn thinning_keeps_the_samples_around_a_restart() {
    let mut log = EventLog::default();
    for (second, produced_bytes) in (0..).zip([0, 1, 2, 3, 4, 5, 6, 7, 0, 1, 2]) {
        let at_ms = second * 1000;
        log.add_sample(at_ms, ActivitySample { at_ms, produced_bytes, ..Default::default() });
    }
    let totals: Vec<u64> = log.samples().iter().map(|it| it.produced_bytes).collect();
    assert_eq!(totals, [0, 5, 7, 0, 2]);
}
