//! A topic that is deleted and created again has the same name, but its offsets refer to other
//! records. Responses therefore name the topic's id, and requests may send it back with an offset.

use crate::state::HttpState;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use protocol::TopicName;
use server_core::error::{Error, ErrorKind};
use std::fmt;
use uuid::Uuid;

const TOPIC_ID: HeaderName = HeaderName::from_static("topic-id");

/// The first eight digits of a topic id, which stand for it in event ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tag(u32);

/// The topic that has a name now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Incarnation {
    pub(crate) id: Uuid,
}

impl Tag {
    fn of(id: Uuid) -> Self {
        Self(id.as_fields().0)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let is_valid = text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u32::from_str_radix(text, 16).ok().filter(|_| is_valid).map(Self)
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl Incarnation {
    pub(crate) fn of(state: &HttpState, topic: &TopicName) -> Result<Self, Error> {
        Ok(Self { id: state.broker.cluster().lookup(topic)?.id })
    }

    /// Fails if a request names another id than that of `topic`. The id of a copy's source is no
    /// exception, because the two logs differ from the end of the copy on.
    pub(crate) fn check(
        state: &HttpState,
        topic: &TopicName,
        expected: Option<Uuid>,
    ) -> Result<(), Error> {
        expected.map_or(Ok(()), |id| Self { id }.confirm(state, topic))
    }

    /// Fails if the topic was replaced meanwhile. A read finds its partition by name, so only a
    /// check after it shows which topic it has read.
    pub(crate) fn confirm(self, state: &HttpState, topic: &TopicName) -> Result<(), Error> {
        if state.broker.cluster().lookup(topic)?.id == self.id {
            Ok(())
        } else {
            Err(recreated(topic))
        }
    }

    /// Returns whether a position with this tag applies. One without a tag is taken on trust.
    pub(crate) fn accepts(self, tag: Option<Tag>) -> bool {
        tag.is_none_or(|tag| Tag::of(self.id) == tag)
    }

    pub(crate) fn tag(self) -> Tag {
        Tag::of(self.id)
    }

    pub(crate) fn add_header(self, headers: &mut HeaderMap) {
        let value = HeaderValue::try_from(self.id.to_string()).ok();
        headers.extend(value.map(|value| (TOPIC_ID, value)));
    }
}

/// Returns the error for a position in an earlier topic of this name.
pub(crate) fn recreated(topic: &TopicName) -> Error {
    let message =
        format!("topic {topic} was deleted and recreated; offsets in the old one do not apply");
    Error::new(ErrorKind::UnknownTopic, message)
}
