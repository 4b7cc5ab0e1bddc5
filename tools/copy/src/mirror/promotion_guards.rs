//! Decides from the status of a copy whether it can be promoted.

use crate::text::pluralize;
use protocol::api::{MirrorState, MirrorView};
use protocol::guard::Verdict;
use uuid::Uuid;

/// Checks that the Ottla cluster `source` is the origin of a copy, before a comparison. Another
/// copy of the same source would pass every check, however far behind it is.
pub(super) fn same_source(view: &MirrorView, source: Uuid) -> Verdict {
    match view.source_cluster_id {
        Some(id) if id != source => Verdict::Unknown(format!(
            "topic {} is a copy from cluster {id}, but --from names cluster {source}",
            view.topic
        )),
        // A topic that is not a copy is never promoted.
        Some(_) | None => Verdict::Safe,
    }
}

/// Judges whether a topic that is not promoted can be completed from the Kafka cluster `source`.
pub(super) fn cutover(view: &MirrorView, source: Uuid) -> Verdict<&str> {
    if MirrorState::of(view).has_failed_over() {
        return Verdict::Loses("another client has written to its copy");
    }
    match (view.source_cluster_id, &view.error) {
        (Some(id), _) if id == source => Verdict::Safe,
        (None, Some(error)) => Verdict::Loses(error),
        _ => Verdict::Unknown("it is not a copy from this source"),
    }
}

/// Judges a promotion whose source cannot be reached. A running mirror vouches for the topics that
/// it copies, but not for those that have failed over before.
pub(super) fn without_source(views: &[MirrorView]) -> Verdict {
    match views.iter().find(|view| MirrorState::of(view).has_failed_over()) {
        None => Verdict::Safe,
        Some(view) => Verdict::Unknown(format!(
            "topic {} has failed over before, and the source may have received records since",
            view.topic
        )),
    }
}

/// Judges whether a running mirror had all records and offsets of a topic less than
/// `lag_seconds_max` ago.
pub(super) fn caught_up(view: &MirrorView, lag_seconds_max: f64) -> Verdict {
    match (MirrorState::of(view), view.lag_seconds.zip(view.offsets_lag_seconds)) {
        (MirrorState::Mirroring, Some((records, offsets))) => {
            if records < lag_seconds_max && offsets < lag_seconds_max {
                Verdict::Safe
            } else {
                Verdict::Loses(describe_lag(view))
            }
        }
        _ => Verdict::Unknown(describe_lag(view)),
    }
}

/// Describes the records that a topic may lose if it is promoted now.
pub(super) fn describe_lag(view: &MirrorView) -> String {
    let topic = &view.topic;
    match (view.source_cluster_id, view.lag_records.zip(view.lag_seconds)) {
        (None, _) => format!("{topic} is not a copy, so it is not promoted"),
        (Some(_), None) => format!("{topic} may be missing records: its lag is unknown"),
        (Some(_), Some((records, seconds))) => format!(
            "{topic} may be missing records that the source accepted in the last {seconds:.1} s; {} known to be missing",
            pluralize(records, "record")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Verdict::{Loses, Safe, Unknown};

    const SOURCE: Uuid = Uuid::from_u128(1);
    const OTHER: Uuid = Uuid::from_u128(2);

    fn copy(state: &str) -> MirrorView {
        MirrorView {
            topic: "t".to_owned(),
            state: state.to_owned(),
            source_cluster_id: Some(SOURCE),
            lag_records: Some(0),
            lag_seconds: None,
            offsets_lag_seconds: None,
            missed_records: 0,
            error: None,
        }
    }

    #[test]
    fn only_a_healthy_mirror_with_known_lags_has_caught_up() {
        for (state, lag_seconds, offsets_lag_seconds, expected) in [
            ("mirroring", Some(0.5), Some(0.5), Safe),
            ("mirroring", Some(1.0), Some(0.5), Loses(())),
            ("mirroring", Some(0.5), Some(1.0), Loses(())),
            ("mirroring", None, Some(0.5), Unknown(())),
            ("mirroring", Some(0.5), None, Unknown(())),
            ("failing", Some(0.5), Some(0.5), Unknown(())),
            ("stopped", Some(0.5), Some(0.5), Unknown(())),
            ("of a later release", Some(0.5), Some(0.5), Unknown(())),
        ] {
            let view = MirrorView { lag_seconds, offsets_lag_seconds, ..copy(state) };
            assert_eq!(caught_up(&view, 1.0).map(drop), expected, "{view:?}");
        }
    }

    #[test]
    fn a_copy_is_checked_only_against_its_own_source() {
        for (state, source_cluster_id, error, from_ottla, from_kafka) in [
            ("mirroring", Some(SOURCE), None, Safe, Safe),
            ("stopped", Some(SOURCE), None, Safe, Safe),
            ("stopped", Some(OTHER), None, Unknown(()), Unknown(())),
            ("written", Some(SOURCE), None, Safe, Loses(())),
            ("failing", None, Some("rejected".to_owned()), Safe, Loses(())),
        ] {
            let view = MirrorView { source_cluster_id, error, ..copy(state) };
            assert_eq!(same_source(&view, SOURCE).map(drop), from_ottla, "{view:?}");
            assert_eq!(cutover(&view, SOURCE).map(drop), from_kafka, "{view:?}");
        }
    }

    #[test]
    fn only_the_source_can_vouch_for_an_earlier_failover() {
        for (state, expected) in
            [("mirroring", Safe), ("written", Unknown(())), ("promoted", Unknown(()))]
        {
            assert_eq!(without_source(&[copy("mirroring"), copy(state)]).map(drop), expected);
        }
    }
}
