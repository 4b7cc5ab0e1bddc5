use super::WaitsFor::{Everybody, Nobody, Queues};
use super::*;
use crate::compaction::Goal;
use crate::maps::CollectMap;
use crate::metadata::settings::TABLE;
use std::collections::BTreeSet;
use storage::{Index, Marker, Position, SealedEnd, Term};

const DAY_MS: i64 = 86_400_000;
const WEEK_MS: Option<u64> = Some(604_800_000);
const NOW_MS: i64 = 100 * DAY_MS;
const COMPACT: &str = "cleanup.policy=compact";

fn rules(text: &str) -> Rules {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    Rules::of(&Settings::of(pairs.map(|(name, value)| (name.into(), value.into())).collect_map()))
}

/// Returns four sealed segments of ten records and 100 bytes, which are ten to seven days old.
fn segments() -> [SealedEnd; 4] {
    [(10, 10), (20, 9), (30, 8), (40, 7)].map(|(next, days)| SealedEnd {
        marker: Marker {
            position: Position::new(Term::new(1), Index::new(next)),
            next_offset: Offset::new(next),
        },
        max_timestamp: 0,
        appended_ms: Some(NOW_MS - days * DAY_MS),
        bytes: 100,
    })
}

fn extent(sealed: &[SealedEnd]) -> Extent<'_> {
    Extent { sealed, active: None, log_start: Offset::ZERO, high_watermark: Offset::new(40) }
}

fn queue(offset: u64) -> Needed {
    Needed { by_queues: Some(Offset::new(offset)), ..group(offset) }
}

fn group(offset: u64) -> Needed {
    Needed { by_queues: None, by_anybody: Some(Offset::new(offset)) }
}

#[test]
fn only_a_chosen_retention_removes_records_that_a_reader_needs() {
    for (settings, needed, expected) in [
        ("", Needed::default(), 30),
        ("", group(0), 0),
        ("", group(19), 10),
        ("", queue(20), 20),
        ("", queue(40), 30),
        ("retention.ms=604800000", queue(0), 30),
        ("retention.bytes=200", queue(0), 20),
        ("retention.bytes=300", queue(20), 20),
        (COMPACT, Needed::default(), 0),
    ] {
        let start = rules(settings).log_start(extent(&segments()), needed, NOW_MS);
        assert_eq!(start.get(), expected, "{settings} {needed:?}");
    }
}

#[test]
fn only_a_chosen_time_removes_parked_jobs() {
    for (settings, expected) in [
        ("", i64::MIN),
        (COMPACT, i64::MIN),
        ("retention.bytes=1", i64::MIN),
        ("max.compaction.lag.ms=1", i64::MIN),
        ("retention.ms=5", NOW_MS - 5),
        ("cleanup.policy=compact retention.ms=5", i64::MIN),
        ("cleanup.policy=compact max.compaction.lag.ms=1", i64::MAX),
    ] {
        assert_eq!(rules(settings).parked_expire_by(NOW_MS), expected, "{settings}");
    }
}

#[test]
fn an_untrusted_clock_removes_nothing_by_age() {
    let rules = rules("retention.ms=1 retention.bytes=300").without_age_limit();
    assert_eq!(rules.log_start(extent(&segments()), Needed::default(), NOW_MS).get(), 10);
}

#[test]
fn only_a_chosen_lag_compacts_the_jobs_of_a_queue() {
    for (needed, overdue, expected) in [
        (Needed::default(), None, Some(40)),
        (group(0), None, Some(40)),
        (queue(0), None, None),
        (queue(8), None, None),
        (queue(9), None, Some(10)),
        (queue(28), None, Some(20)),
        (queue(40), None, Some(40)),
        (queue(0), Some(15), Some(15)),
        (queue(28), Some(15), Some(20)),
    ] {
        let sealed = segments();
        let state = Compactable {
            log: extent(&sealed),
            decided: &Compactions::default(),
            overdue: overdue.map(Offset::new),
            expirable_below: Offset::ZERO,
        };
        let due = rules(COMPACT).compaction(state, needed, NOW_MS);
        assert_eq!(due.map(|it| it.goal.upto.get()), expected, "{needed:?} {overdue:?}");
    }
}

#[test]
fn only_a_chosen_time_removes_tombstones_that_a_reader_needs() {
    let mut decided = Compactions::default();
    for upto in [20, 40] {
        let goal = Goal { upto: Offset::new(upto), tombstones_below: Offset::ZERO };
        decided.apply(Compact { goal, at_ms: NOW_MS - 2 * DAY_MS });
    }
    let chosen = "cleanup.policy=compact delete.retention.ms=86400000";
    for (settings, needed, expirable_below, expected) in [
        (COMPACT, Needed::default(), 40, Some(40)),
        (COMPACT, group(39), 40, Some(20)),
        (COMPACT, queue(19), 40, None),
        (chosen, group(0), 40, Some(40)),
        (chosen, group(0), 39, Some(20)),
    ] {
        let sealed = segments();
        let expirable_below = Offset::new(expirable_below);
        let state =
            Compactable { log: extent(&sealed), decided: &decided, overdue: None, expirable_below };
        let due = rules(settings).compaction(state, needed, NOW_MS);
        assert_eq!(due.map(|it| it.goal.tombstones_below.get()), expected, "{settings} {needed:?}");
    }
}

#[test]
fn only_settings_that_remove_records_sooner_reach_any() {
    let limit =
        |ms, bytes, waits_for| Some(Reach { limits: Some(Retention { ms, bytes }), waits_for });
    let any = |waits_for| Some(Reach { limits: None, waits_for });
    for (current, planned, expected) in [
        ("retention.ms=1000", "retention.ms=2000", None),
        ("retention.ms=1000", "", None),
        ("", "retention.ms=1000", limit(Some(1000), None, Nobody)),
        ("", "retention.ms=604800000", limit(WEEK_MS, None, Nobody)),
        ("", "retention.bytes=5", limit(None, Some(5), Nobody)),
        ("retention.ms=-1", "", limit(WEEK_MS, None, Everybody)),
        (COMPACT, "", limit(WEEK_MS, None, Everybody)),
        ("min.compaction.lag.ms=9", "", None),
        ("", "max.compaction.lag.ms=9", None),
        ("", COMPACT, any(Queues)),
        ("", "cleanup.policy=compact delete.retention.ms=9", any(Nobody)),
        ("", "cleanup.policy=compact max.compaction.lag.ms=9", any(Nobody)),
        ("", "cleanup.policy=compact,delete retention.ms=9", any(Nobody)),
        ("remote.storage.enable=true", "", any(Nobody)),
    ] {
        let found = rules(planned).reach_beyond(&rules(current));
        assert_eq!(found, expected, "from {current:?} to {planned:?}");
    }
    for (current, planned, expected) in [
        ("", "retention.ms=1", None),
        ("", "min.compaction.lag.ms=9", None),
        ("min.compaction.lag.ms=9", "", any(Queues)),
        ("min.compaction.lag.ms=9 max.compaction.lag.ms=9", "max.compaction.lag.ms=9", any(Nobody)),
        ("", "max.compaction.lag.ms=9", any(Nobody)),
        ("max.compaction.lag.ms=9", "max.compaction.lag.ms=8", any(Nobody)),
        ("max.compaction.lag.ms=9", "", None),
        ("", "delete.retention.ms=9", any(Nobody)),
        ("", "delete.retention.ms=86400000", any(Nobody)),
        ("delete.retention.ms=9", "", None),
        ("delete.retention.ms=86400001", "", any(Everybody)),
    ] {
        let [before, after] = [current, planned].map(|it| rules(&format!("{COMPACT} {it}")));
        assert_eq!(after.reach_beyond(&before), expected, "from {current:?} to {planned:?}");
    }
}

/// Every topic setting must be classified here, so that previews cover all that remove records.
#[test]
fn every_setting_of_a_topic_is_classified() {
    // Each row has a value and a stricter one, which a preview must notice.
    let removing = [
        ("cleanup.policy", "delete", "compact"),
        ("delete.retention.ms", "2", "1"),
        ("max.compaction.lag.ms", "2", "1"),
        ("min.compaction.lag.ms", "2", "1"),
        ("remote.storage.enable", "true", "false"),
        ("retention.bytes", "2", "1"),
        ("retention.ms", "2", "1"),
    ];
    // These affect only the timing of removals that the settings above allow.
    let timing = ["min.cleanable.dirty.ratio", "segment.bytes", "segment.ms"];
    // These move records, or restrict the changes of the settings above.
    let tiering = [
        "local.retention.bytes",
        "local.retention.ms",
        "remote.log.copy.disable",
        "remote.log.delete.on.disable",
        "schema.registry.builtin",
    ];
    // These affect only writes, indexing and leader placement.
    let harmless = [
        "acks.one.policy",
        "compression.type",
        "confluent.key.schema.validation",
        "confluent.value.schema.validation",
        "flush.messages",
        "flush.ms",
        "flush.policy",
        "idempotency.window.ms",
        "key.index",
        "leader.rack",
        "max.decompressed.message.bytes",
        "max.message.bytes",
        "message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms",
        "message.timestamp.type",
        "min.insync.replicas",
    ];
    for (name, value, stricter) in removing {
        let policy = if name.starts_with("remote") { "delete" } else { "compact,delete" };
        let [current, planned] =
            [value, stricter].map(|it| rules(&format!("cleanup.policy={policy} {name}={it}")));
        assert!(planned.reach_beyond(&current).is_some(), "a preview ignores {name}");
    }
    let names = removing.map(|(name, ..)| name).into_iter();
    let classified: BTreeSet<_> = names.chain(timing).chain(tiering).chain(harmless).collect();
    assert_eq!(classified, TABLE.iter().map(|it| it.name).collect::<BTreeSet<_>>());
}
