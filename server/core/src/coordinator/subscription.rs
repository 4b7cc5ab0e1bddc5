//! Subscriptions: the topics, patterns or partitions that a member consumes.

use super::apply_limits::LENGTH_BYTES_MAX;
use super::limits::{PATTERN_BYTES_MAX, SUBSCRIBED_MAX, SUBSCRIPTION_BYTES_MAX};
use super::partitions::{Partitions, by_topic, encoded_bytes_max};
use crate::error::{Error, ErrorKind};
use protocol::TopicName;
use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum size of a compiled pattern, so that a pattern such as `(x{500}){500}` is rejected.
const COMPILED_BYTES_MAX: usize = 64 << 10;

/// A member's subscription. It is persisted in logs and checkpoints, so new variants must be added
/// at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subscription {
    /// The listed topics, whose partitions are balanced among their subscribers.
    Topics(BTreeSet<TopicName>),
    /// Every existing or future topic whose whole name matches the pattern.
    Pattern(TopicPattern),
    /// Exactly these partitions, like `assign` in Kafka and in the REST Proxy v2 API. They are
    /// excluded from balancing. If several members claim a partition, one owns it and the others
    /// wait.
    Manual(#[serde(with = "by_topic")] Partitions),
    /// Every existing or future topic whose whole name matches the first pattern but not the
    /// second.
    PatternExcept(TopicPattern, TopicPattern),
    /// These topics and every topic whose whole name matches (KIP-848).
    TopicsAndPattern(BTreeSet<TopicName>, TopicPattern),
}

/// A regular expression for whole topic names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TopicPattern(String);

impl TopicPattern {
    /// Validates a pattern. It uses the syntax of the `regex-lite` crate and is anchored at both
    /// ends.
    pub fn new(pattern: &str) -> Result<Self, Error> {
        let invalid = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
        if pattern.is_empty() || pattern.len() > PATTERN_BYTES_MAX {
            let bytes = pattern.len();
            return invalid(format!(
                "a topic pattern must have 1 to {PATTERN_BYTES_MAX} bytes, not {bytes}"
            ));
        }
        let pattern = Self(pattern.to_owned());
        pattern.to_regex()?;
        Ok(pattern)
    }

    /// Compiles the pattern into a regular expression that matches whole topic names.
    pub fn to_regex(&self) -> Result<Regex, Error> {
        compile(&self.0).map_err(|error| {
            Error::new(ErrorKind::InvalidRequest, format!("topic pattern {:?}: {error}", self.0))
        })
    }

    /// Returns the pattern as the client supplied it.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn compile(pattern: &str) -> Result<Regex, regex_lite::Error> {
    // Compile the bare pattern first: an unbalanced one such as `a)|(b` could otherwise escape the
    // anchoring group.
    RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build()?;
    RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(2 * COMPILED_BYTES_MAX).build()
}

impl Subscription {
    /// Returns the empty subscription of a member that has not subscribed yet.
    pub const fn empty() -> Self {
        Self::Topics(BTreeSet::new())
    }

    /// Returns the topics that the subscription names. Claimed partitions do not count.
    pub fn named(&self) -> Option<&BTreeSet<TopicName>> {
        match self {
            Self::Topics(topics) | Self::TopicsAndPattern(topics, _) => Some(topics),
            Self::Pattern(_) | Self::PatternExcept(..) | Self::Manual(_) => None,
        }
    }

    /// Returns the pattern that selects topics, if there is one.
    pub fn pattern(&self) -> Option<&TopicPattern> {
        match self {
            Self::Pattern(pattern)
            | Self::PatternExcept(pattern, _)
            | Self::TopicsAndPattern(_, pattern) => Some(pattern),
            Self::Topics(_) | Self::Manual(_) => None,
        }
    }

    /// Validates the subscription before it is proposed.
    pub fn check(&self) -> Result<(), Error> {
        let invalid = |message: String| Err(Error::new(ErrorKind::InvalidRequest, message));
        if let Some(pattern) = self.pattern() {
            TopicPattern::new(pattern.as_str())?;
        }
        let bytes = self.encoded_bytes_max();
        match self {
            Self::PatternExcept(_, except) => TopicPattern::new(except.as_str()).map(drop),
            Self::Manual(partitions) if partitions.len() > SUBSCRIBED_MAX => {
                let count = partitions.len();
                invalid(format!("{count} partitions; a member can claim at most {SUBSCRIBED_MAX}"))
            }
            Self::Topics(_) | Self::TopicsAndPattern(..) if bytes > SUBSCRIPTION_BYTES_MAX => {
                invalid(format!(
                    "the subscribed topic names take {bytes} bytes; the limit is {SUBSCRIPTION_BYTES_MAX}"
                ))
            }
            Self::Topics(_) | Self::TopicsAndPattern(..) | Self::Pattern(_) | Self::Manual(_) => {
                Ok(())
            }
        }
    }

    /// Returns an upper bound on the encoded size.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        let names_bytes = |topics: &BTreeSet<TopicName>| -> usize {
            topics.iter().map(|topic| topic.as_str().len() + LENGTH_BYTES_MAX).sum()
        };
        let bytes = match self {
            Self::Topics(topics) => names_bytes(topics),
            Self::TopicsAndPattern(topics, pattern) => {
                names_bytes(topics) + pattern.0.len() + LENGTH_BYTES_MAX
            }
            Self::Pattern(pattern) => pattern.0.len(),
            Self::PatternExcept(pattern, except) => {
                pattern.0.len() + except.0.len() + LENGTH_BYTES_MAX
            }
            Self::Manual(partitions) => encoded_bytes_max(partitions),
        };
        bytes + 2 * LENGTH_BYTES_MAX
    }
}

/// Resolves subscriptions against the existing topics, matching each distinct pattern only once.
#[derive(Debug)]
pub(super) struct Resolver<'a, T> {
    topics: &'a BTreeMap<TopicName, T>,
    matched: BTreeMap<&'a TopicPattern, BTreeSet<TopicName>>,
}

impl<'a, T> Resolver<'a, T> {
    pub(super) fn new(topics: &'a BTreeMap<TopicName, T>) -> Self {
        Self { topics, matched: BTreeMap::new() }
    }

    /// Returns the existing topics whose partitions the assignor may give to a member. Manual
    /// assignments have none.
    pub(super) fn resolve(&mut self, subscription: &'a Subscription) -> BTreeSet<TopicName> {
        match subscription {
            Subscription::Topics(names) => self.existing(names),
            Subscription::TopicsAndPattern(names, pattern) => {
                &self.existing(names) | self.matching(pattern)
            }
            Subscription::Pattern(pattern) => self.matching(pattern).clone(),
            Subscription::PatternExcept(pattern, except) => {
                let included = self.matching(pattern).clone();
                &included - self.matching(except)
            }
            Subscription::Manual(_) => BTreeSet::new(),
        }
    }

    fn existing(&self, names: &BTreeSet<TopicName>) -> BTreeSet<TopicName> {
        names.iter().filter(|name| self.topics.contains_key(name)).cloned().collect()
    }

    /// Returns the existing topics whose whole name matches the pattern.
    fn matching(&mut self, pattern: &'a TopicPattern) -> &BTreeSet<TopicName> {
        let topics = self.topics;
        self.matched.entry(pattern).or_insert_with(|| match compile(pattern.as_str()) {
            Ok(regex) => {
                topics.keys().filter(|name| regex.is_match(name.as_str())).cloned().collect()
            }
            // The proposer validated the pattern, but its version may have accepted a different
            // syntax.
            Err(_) => BTreeSet::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> BTreeSet<TopicName> {
        names.iter().map(|name| TopicName::new(name).unwrap()).collect()
    }

    fn resolve(subscription: &Subscription) -> BTreeSet<TopicName> {
        let topics = names(&["a", "ab", "abc", "b"]).into_iter().map(|name| (name, ())).collect();
        Resolver::new(&topics).resolve(subscription)
    }

    fn pattern(pattern: &str) -> Subscription {
        Subscription::Pattern(TopicPattern::new(pattern).unwrap())
    }

    #[test]
    fn a_nonexistent_topic_is_not_assigned() {
        assert_eq!(resolve(&Subscription::Topics(names(&["a", "none"]))), names(&["a"]));
    }

    #[test]
    fn a_pattern_matches_whole_names() {
        assert_eq!(resolve(&pattern("ab?")), names(&["a", "ab"]));
        assert_eq!(resolve(&pattern("b|a")), names(&["a", "b"]));
        assert_eq!(resolve(&pattern(".*")), names(&["a", "ab", "abc", "b"]));
        assert_eq!(resolve(&pattern("c")), names(&[]));
    }

    #[test]
    fn topics_matching_the_exclusion_pattern_are_omitted() {
        let except = |include: &str, except: &str| {
            let pattern = |text| TopicPattern::new(text).unwrap();
            Subscription::PatternExcept(pattern(include), pattern(except))
        };
        assert_eq!(resolve(&except("a.*", "abc")), names(&["a", "ab"]));
        assert_eq!(resolve(&except(".*", "a.+")), names(&["a", "b"]));
        assert_eq!(resolve(&except("a", ".*")), names(&[]));
        let invalid = Subscription::PatternExcept(
            TopicPattern::new("a").unwrap(),
            TopicPattern("(".to_owned()),
        );
        assert_eq!(invalid.check().unwrap_err().kind, ErrorKind::InvalidRequest);
    }

    #[test]
    fn the_encoding_of_subscriptions_does_not_change() {
        let pattern = |text| TopicPattern::new(text).unwrap();
        for (subscription, golden) in [
            (Subscription::Topics(names(&["a"])), &b"\x01\0\x01\x01a"[..]),
            (Subscription::Pattern(pattern("a")), b"\x01\x01\x01a"),
            (Subscription::Manual(Partitions::new()), b"\x01\x02\0"),
            (Subscription::PatternExcept(pattern("a"), pattern("b")), b"\x01\x03\x01a\x01b"),
            (
                Subscription::TopicsAndPattern(names(&["a"]), pattern("b")),
                b"\x01\x04\x01\x01a\x01b",
            ),
        ] {
            let bytes = storage::codec::encode(&subscription);
            assert_eq!(bytes.escape_ascii().to_string(), golden.escape_ascii().to_string());
        }
    }

    #[test]
    fn a_manual_subscription_adds_no_topics_to_automatic_assignment() {
        assert_eq!(resolve(&Subscription::Manual(Partitions::new())), names(&[]));
    }

    #[test]
    fn an_invalid_topic_pattern_is_rejected() {
        let long = "x".repeat(PATTERN_BYTES_MAX + 1);
        for invalid in ["", "(", "a)|(b", "((a{100}){100}){100}", &long] {
            let error = TopicPattern::new(invalid).unwrap_err();
            assert_eq!(error.kind, ErrorKind::InvalidRequest);
            assert!(error.message.contains("topic pattern"), "{error}");
        }
    }

    #[test]
    fn names_and_a_pattern_select_the_topics_of_both() {
        let pattern = TopicPattern::new("ab.*").unwrap();
        let both = Subscription::TopicsAndPattern(names(&["b", "none"]), pattern);
        assert_eq!(resolve(&both), names(&["ab", "abc", "b"]));
    }

    #[test]
    fn a_subscription_is_limited_by_the_size_of_its_names() {
        let topics = |count: usize| {
            let names = (0..count).map(|n| TopicName::new(&format!("{n:0200}")).unwrap());
            Subscription::Topics(names.collect())
        };
        topics(10_000).check().unwrap();
        let error = topics(SUBSCRIPTION_BYTES_MAX / 200).check().unwrap_err();
        assert!(error.message.ends_with("the limit is 4194304"), "{error}");
    }
}
