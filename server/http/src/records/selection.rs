//! Parsing of the topics and partitions named in consumer group requests.

use protocol::api::PlaceView;
use protocol::{InvalidValue, PartitionId, TopicName, TopicPartition};
use server_core::coordinator::limits::SUBSCRIBED_MAX;
use server_core::coordinator::{Subscription, TopicPattern};
use server_core::error::{Error, ErrorKind};

/// Builds a subscription from topics, a pattern or partitions. Returns `None` if none of them is
/// given.
pub(crate) fn subscription(
    topics: Option<&[String]>,
    pattern: Option<&str>,
    partitions: Option<&[PlaceView]>,
) -> Result<Option<Subscription>, Error> {
    match (topics, pattern, partitions) {
        (None, None, None) => Ok(None),
        (Some(topics), None, None) => {
            let names: Result<_, InvalidValue> =
                topics.iter().map(|name| TopicName::new(name)).collect();
            Ok(Some(Subscription::Topics(names?)))
        }
        (None, Some(pattern), None) => {
            TopicPattern::new(pattern).map(|pattern| Some(Subscription::Pattern(pattern)))
        }
        (None, None, Some(partitions)) => {
            Ok(Some(Subscription::Manual(topic_partitions(partitions)?.into_iter().collect())))
        }
        _ => {
            let message = "specify only one of topics, topic_pattern and partitions";
            Err(Error::new(ErrorKind::InvalidRequest, message))
        }
    }
}

/// Removes the topics that match `exclude` from a pattern subscription.
pub(crate) fn apply_exclusion(
    requested: Option<Subscription>,
    exclude: Option<&str>,
) -> Result<Option<Subscription>, Error> {
    match (requested, exclude) {
        (requested, None) => Ok(requested),
        (Some(Subscription::Pattern(pattern)), Some(exclude)) => {
            let exclude = TopicPattern::new(exclude)?;
            Ok(Some(Subscription::PatternExcept(pattern, exclude)))
        }
        (_, Some(_)) => {
            let message = "exclude_pattern is allowed only together with topic_pattern";
            Err(Error::new(ErrorKind::InvalidRequest, message))
        }
    }
}

/// Rejects a request that names too many topics or partitions, because each may require a call to
/// its leader.
pub(crate) fn check_selection_size(count: usize) -> Result<(), Error> {
    if count <= SUBSCRIBED_MAX {
        return Ok(());
    }
    let message =
        format!("{count} topics or partitions; a request may name at most {SUBSCRIBED_MAX}");
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

/// Validates and converts the partitions listed in a request body.
pub(crate) fn topic_partitions(views: &[PlaceView]) -> Result<Vec<TopicPartition>, Error> {
    check_selection_size(views.len())?;
    views.iter().map(|view| topic_partition(&view.topic, view.partition)).collect()
}

/// Validates the topic name and returns the topic and partition.
pub(crate) fn topic_partition(topic: &str, partition: u32) -> Result<TopicPartition, Error> {
    Ok(TopicPartition::new(TopicName::new(topic)?, PartitionId(partition)))
}

/// Parses the partitions in a query parameter, such as `orders:0,orders:1`.
pub(crate) fn parse_partition_list(text: &str) -> Result<Vec<TopicPartition>, Error> {
    let pairs = text.split(',').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            let parsed = pair.rsplit_once(':');
            let parsed = parsed.and_then(|(topic, number)| Some((topic, number.parse().ok()?)));
            let (topic, partition) = parsed.ok_or_else(|| {
                let message = format!("partitions: {pair:?} is not topic:partition");
                Error::new(ErrorKind::InvalidRequest, message)
            })?;
            topic_partition(topic, partition)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_partition_list_in_a_query_is_parsed() {
        let parsed = parse_partition_list("orders:0,a.b-c:17").unwrap();
        assert_eq!(
            parsed,
            [topic_partition("orders", 0).unwrap(), topic_partition("a.b-c", 17).unwrap()]
        );
        assert_eq!(parse_partition_list("").unwrap(), []);
        for invalid in ["orders", "orders:", "orders:x", ":1", "orders:-1"] {
            assert!(parse_partition_list(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_member_subscribes_by_only_one_of_topics_pattern_or_partitions() {
        let topics = ["t".to_owned()];
        assert_eq!(subscription(None, None, None).unwrap(), None);
        assert!(subscription(Some(&topics), None, None).unwrap().is_some());
        assert!(subscription(None, Some("t.*"), None).unwrap().is_some());
        assert!(subscription(None, None, Some(&[])).unwrap().is_some());
        let both = subscription(Some(&topics), Some("t.*"), None).unwrap_err();
        assert_eq!(both.kind, ErrorKind::InvalidRequest);
    }

    #[test]
    fn topics_are_excluded_from_a_pattern_only() {
        let pattern = || subscription(None, Some("t.*"), None).unwrap();
        let actual = apply_exclusion(pattern(), Some("tt")).unwrap();
        assert!(matches!(actual, Some(Subscription::PatternExcept(..))), "{actual:?}");
        assert_eq!(apply_exclusion(pattern(), None).unwrap(), pattern());
        let topics = subscription(Some(&["t".to_owned()]), None, None).unwrap();
        for (requested, exclude) in [(topics, "tt"), (None, "tt"), (pattern(), "(")] {
            let error = apply_exclusion(requested, Some(exclude)).unwrap_err();
            assert_eq!(error.kind, ErrorKind::InvalidRequest);
        }
    }
}
