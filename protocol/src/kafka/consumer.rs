//! The subscriptions and assignments that members of a classic group with protocol type `consumer`
//! exchange. Brokers relay them unchanged, and parse them only to report which member consumes
//! which partitions.

use super::wire::{Field, Input, Malformed, Output};
use bytes::Bytes;

/// Decodes the subscribed topics from a member's metadata.
pub fn subscribed_topics(metadata: Bytes) -> Result<Vec<String>, Malformed> {
    let mut input = Input::new(metadata, 0, false);
    i16::read(&mut input)?;
    Vec::read(&mut input)
}

/// Encodes the metadata of a member that subscribes to `topics`.
pub fn encode_subscription(topics: &[String]) -> Bytes {
    let mut output = Output::new(0, false);
    0i16.write(&mut output);
    i32::try_from(topics.len()).expect("the count fits in an i32").write(&mut output);
    for topic in topics {
        topic.write(&mut output);
    }
    None::<Bytes>.write(&mut output);
    output.finish().concat().into()
}

/// Decodes an assignment into its partitions, grouped by topic.
pub fn assigned_partitions(assignment: Bytes) -> Result<Vec<(String, Vec<i32>)>, Malformed> {
    if assignment.is_empty() {
        return Ok(Vec::new());
    }
    let mut input = Input::new(assignment, 0, false);
    i16::read(&mut input)?;
    let count = i32::read(&mut input)?;
    (0..count).map(|_| Ok((String::read(&mut input)?, Vec::read(&mut input)?))).collect()
}

/// Encodes an assignment of `partitions`.
pub fn encode_assignment(partitions: &[(String, Vec<i32>)]) -> Bytes {
    let mut output = Output::new(0, false);
    0i16.write(&mut output);
    i32::try_from(partitions.len()).expect("the count fits in an i32").write(&mut output);
    for (topic, indexes) in partitions {
        topic.write(&mut output);
        indexes.write(&mut output);
    }
    None::<Bytes>.write(&mut output);
    output.finish().concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignment_and_subscription_round_trip() {
        let partitions = vec![("a".to_owned(), vec![0, 3]), ("b".to_owned(), Vec::new())];
        assert_eq!(assigned_partitions(encode_assignment(&partitions)), Ok(partitions));
        assert_eq!(assigned_partitions(Bytes::new()), Ok(Vec::new()));
        // As the Java client writes it: version 3, one topic, no user data, no owned partitions.
        let metadata = b"\0\x03\0\0\0\x01\0\x01t\xff\xff\xff\xff\0\0\0\0\xff\xff\xff\xff\0\0";
        let topics = vec!["t".to_owned()];
        assert_eq!(subscribed_topics(Bytes::from_static(metadata)), Ok(topics.clone()));
        assert_eq!(subscribed_topics(encode_subscription(&topics)), Ok(topics));
    }
}
