//! The request headers that let the log deduplicate retried records.
//!
//! | headers | accepted on | deduplication |
//! |---|---|---|
//! | none | topic and partition URLs | none: records sent twice are stored twice |
//! | `Producer-Id`, `Producer-Seq`, `Producer-Epoch` (default 0) | partition URL | by producer and sequence number |
//! | `Idempotency-Key` | topic and partition URLs | by key, which identifies a single request |

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use server_broker::Idempotence;
use server_core::error::{Error, ErrorKind};
use server_core::producers::{KEY_BYTES_MAX, NAME_BYTES_MAX, ProducerId};

const PRODUCER_ID: HeaderName = HeaderName::from_static("producer-id");
const PRODUCER_EPOCH: HeaderName = HeaderName::from_static("producer-epoch");
const PRODUCER_SEQ: HeaderName = HeaderName::from_static("producer-seq");
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Returns whether a request has an `Idempotency-Key`.
pub(crate) fn has_key(headers: &HeaderMap) -> bool {
    headers.contains_key(IDEMPOTENCY_KEY)
}

/// Parses the idempotence headers of a request. `has_partition` is true if the URL specifies the
/// partition.
pub(crate) fn parse(headers: &HeaderMap, has_partition: bool) -> Result<Idempotence, Error> {
    let id = headers.get(PRODUCER_ID).map(HeaderValue::as_bytes);
    let epoch = parse_number(headers, &PRODUCER_EPOCH, &i16::MAX)?;
    let seq = parse_number(headers, &PRODUCER_SEQ, &i32::MAX)?;
    let key = headers.get(IDEMPOTENCY_KEY).map(HeaderValue::as_bytes);
    match (id, seq, key) {
        (None, None, None) if epoch.is_none() => Ok(Idempotence::None),
        (None, _, None) => {
            Err(invalid_request("Producer-Epoch and Producer-Seq need a Producer-Id"))
        }
        (Some(_), None, None) => Err(invalid_request("Producer-Id needs a Producer-Seq")),
        (_, _, Some(_)) if id.is_some() || seq.is_some() || epoch.is_some() => {
            Err(invalid_request("send either Producer-… headers or an Idempotency-Key, not both"))
        }
        (Some(_), Some(_), _) if !has_partition => Err(invalid_request(
            "Producer-Seq counts the records of a single partition: \
             POST to …/partitions/{partition}/records, or use an Idempotency-Key",
        )),
        (Some(id), Some(seq), _) => {
            let epoch = epoch.unwrap_or(0);
            Ok(Idempotence::Producer { id: parse_producer_id(id)?, epoch, seq })
        }
        (None, _, Some(key)) => {
            let key = check_length("Idempotency-Key", key, KEY_BYTES_MAX)?;
            Ok(Idempotence::Key(key.to_vec()))
        }
        (Some(_), None, Some(_)) => {
            Err(invalid_request("Producer-… headers conflict with Idempotency-Key"))
        }
    }
}

/// Parses a `Producer-Id`: either a number that the cluster allocated or a name that the client
/// chose.
fn parse_producer_id(text: &[u8]) -> Result<ProducerId, Error> {
    let name = check_length("Producer-Id", text, NAME_BYTES_MAX)?;
    if !name.iter().all(u8::is_ascii_digit) {
        return Ok(ProducerId::named(name));
    }
    let number = str::from_utf8(name).ok().and_then(|digits| digits.parse().ok());
    number.and_then(ProducerId::new).filter(|id| id.is_allocated()).ok_or_else(|| {
        invalid_request(format!(
            "Producer-Id {}: a numeric id must come from POST /v1/producers; otherwise use a name",
            name.escape_ascii()
        ))
    })
}

fn check_length<'a>(header: &str, value: &'a [u8], bytes_max: usize) -> Result<&'a [u8], Error> {
    if (1..=bytes_max).contains(&value.len()) {
        return Ok(value);
    }
    Err(invalid_request(format!(
        "{header} has {} bytes: 1 to {bytes_max} are allowed",
        value.len()
    )))
}

/// Parses an optional header as a number from 0 to `max`.
fn parse_number<N: std::str::FromStr + PartialOrd + Default + std::fmt::Display>(
    headers: &HeaderMap,
    name: &HeaderName,
    max: &N,
) -> Result<Option<N>, Error> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let parsed: Option<N> = value.to_str().ok().and_then(|text| text.trim().parse().ok());
    parsed.filter(|number| *number >= N::default()).map(Some).ok_or_else(|| {
        invalid_request(format!("{name} {value:?}: expected a number from 0 to {max}"))
    })
}

fn invalid_request(message: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::InvalidRequest, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Headers<'a> = &'a [(&'static str, &'a str)];

    fn parse_headers(headers: Headers<'_>, has_partition: bool) -> Result<Idempotence, Error> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, HeaderValue::from_str(value).unwrap());
        }
        parse(&map, has_partition)
    }

    #[test]
    fn producer_identity_is_parsed_from_headers() {
        let producer = |id, epoch, seq| Idempotence::Producer { id, epoch, seq };
        let named = ProducerId::named(b"billing-1");
        let allocated = ProducerId::new(7000).unwrap();
        let cases: &[(Headers<'_>, Idempotence)] = &[
            (&[], Idempotence::None),
            (&[("producer-id", "billing-1"), ("producer-seq", "0")], producer(named, 0, 0)),
            (
                &[
                    ("producer-id", "7000"),
                    ("producer-epoch", "32767"),
                    ("producer-seq", "2147483647"),
                ],
                producer(allocated, i16::MAX, i32::MAX),
            ),
            (&[("idempotency-key", "\"a b\"")], Idempotence::Key(b"\"a b\"".to_vec())),
        ];
        for (headers, expected) in cases {
            assert_eq!(parse_headers(headers, true).as_ref(), Ok(expected), "{headers:?}");
        }
        assert_eq!(
            parse_headers(&[("idempotency-key", "k")], false),
            Ok(Idempotence::Key(b"k".to_vec()))
        );
    }

    #[test]
    fn incomplete_or_conflicting_producer_headers_are_rejected() {
        let long = "x".repeat(257);
        let cases: &[(Headers<'_>, bool, &str)] = &[
            (&[("producer-seq", "0")], true, "need a Producer-Id"),
            (&[("producer-epoch", "0")], true, "need a Producer-Id"),
            (&[("producer-id", "a")], true, "needs a Producer-Seq"),
            (&[("producer-id", "a"), ("producer-epoch", "1")], true, "needs a Producer-Seq"),
            (&[("producer-id", "a"), ("producer-seq", "0")], false, "Producer-Seq counts"),
            (&[("producer-id", "a"), ("idempotency-key", "k")], true, "not both"),
            (&[("producer-epoch", "1"), ("idempotency-key", "k")], true, "not both"),
            (&[("producer-id", "a"), ("producer-seq", "-1")], true, "from 0 to 2147483647"),
            (&[("producer-id", "a"), ("producer-seq", "2147483648")], true, "from 0 to"),
            (&[("producer-id", "a"), ("producer-epoch", "32768")], true, "from 0 to 32767"),
            (
                &[("producer-id", "4611686018427387904"), ("producer-seq", "0")],
                true,
                "must come from",
            ),
            (&[("producer-id", ""), ("producer-seq", "0")], true, "1 to 128"),
            (&[("producer-id", &long), ("producer-seq", "0")], true, "257 bytes: 1 to 128"),
            (&[("idempotency-key", "")], true, "1 to 256"),
            (&[("idempotency-key", &long)], true, "1 to 256"),
        ];
        for (headers, has_partition, expected) in cases {
            let message = parse_headers(headers, *has_partition).unwrap_err().message;
            assert!(message.contains(expected), "{headers:?}: {message}");
        }
    }
}
