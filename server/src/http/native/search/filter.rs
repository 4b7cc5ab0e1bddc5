//! The filter that selects the records of a search.

use crate::error::{Error, ErrorKind};
use memchr::memmem::Finder;
use protocol::batch::RecordRef;
use protocol::timestamp;
use serde::Deserialize;
use serde_json::Value;
use utoipa::IntoParams;

/// The query parameters of a search. A record matches if it meets all given conditions.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(in crate::http::native) struct SearchParams {
    /// Match records whose key or value contains this text.
    #[param(example = "timeout")]
    pub(super) contains: Option<String>,
    /// Match records with exactly this key.
    pub(super) key: Option<String>,
    /// Match records with this header: `name=value`, or only a name to match any value.
    #[param(example = "source=web")]
    pub(super) header: Option<String>,
    /// Match a field of a JSON value, given as a JSON pointer (RFC 6901) and the expected value: `/customer/id=17`.
    #[param(example = "/customer/id=17")]
    pub(super) json: Option<String>,
    /// Match records with this timestamp or a later one: RFC 3339, or milliseconds since the Unix epoch.
    pub(super) since: Option<String>,
    /// Stop before the first record with this timestamp or a later one.
    pub(super) until: Option<String>,
    /// The partitions to search and their start offsets, as `partition:offset,…`. By default, all partitions are
    /// searched from the beginning.
    #[param(example = "0:earliest")]
    pub(super) offsets: Option<String>,
    /// The number of matches after which the search ends. Defaults to 500.
    #[param(minimum = 1, maximum = 100_000)]
    pub(super) max_found: Option<u64>,
}

/// The search conditions, parsed once so that they can be applied to many records.
#[derive(Debug)]
pub(super) struct RecordFilter {
    contains: Option<Finder<'static>>,
    key: Option<String>,
    header: Option<(String, Option<String>)>,
    json: Option<(String, String)>,
    /// The start of the time range, in milliseconds since the Unix epoch.
    pub(super) since: Option<i64>,
    /// The end of the time range, in milliseconds since the Unix epoch.
    pub(super) until: Option<i64>,
}

impl RecordFilter {
    /// Parses the conditions from the query parameters.
    pub(super) fn new(asks: &SearchParams) -> Result<Self, Error> {
        let refuse = |message: String| Error::new(ErrorKind::InvalidRequest, message);
        let time = |name: &str, text: Option<&String>| {
            let read = |text: &String| {
                timestamp::parse(text).map_err(|why| refuse(format!("{name} {text:?}: {why}")))
            };
            text.map(read).transpose()
        };
        let json = asks.json.as_ref().map(|json| {
            let pair = json.split_once('=').filter(|(pointer, _)| pointer.starts_with('/'));
            let pair = pair.map(|(pointer, value)| (pointer.to_owned(), value.to_owned()));
            pair.ok_or_else(|| refuse(format!("json {json:?} is not /POINTER=VALUE")))
        });
        let header = asks.header.as_ref().map(|header| match header.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (header.clone(), None),
        });
        Ok(Self {
            contains: asks.contains.as_ref().map(|text| Finder::new(text.as_bytes()).into_owned()),
            key: asks.key.clone(),
            header,
            json: json.transpose()?,
            since: time("since", asks.since.as_ref())?,
            until: time("until", asks.until.as_ref())?,
        })
    }

    /// Returns whether a record matches. The cheapest conditions are checked first.
    pub(super) fn takes(&self, record: &RecordRef<'_>) -> bool {
        let has = |finder: &Finder<'_>, bytes: Option<&[u8]>| {
            bytes.is_some_and(|bytes| finder.find(bytes).is_some())
        };
        self.since.is_none_or(|since| record.timestamp >= since)
            && self.key.as_ref().is_none_or(|key| record.key == Some(key.as_bytes()))
            && self.header.as_ref().is_none_or(|(name, value)| {
                record.headers().any(|(its_name, its_value)| {
                    *its_name == **name
                        && value.as_ref().is_none_or(|value| its_value == Some(value.as_bytes()))
                })
            })
            && self
                .contains
                .as_ref()
                .is_none_or(|text| has(text, record.value) || has(text, record.key))
            && self.json.as_ref().is_none_or(|(pointer, wanted)| {
                let document = record.value.and_then(|value| serde_json::from_slice(value).ok());
                let found = document.as_ref().and_then(|value: &Value| value.pointer(pointer));
                let text = |found: &Value| match found.as_str() {
                    Some(text) => text.to_owned(),
                    None => found.to_string(),
                };
                found.map(text).as_ref() == Some(wanted)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression};

    /// Returns whether the filter matches a record with key `k`, this value, header `source: web` and timestamp 1000.
    fn takes(asks: &SearchParams, value: &str) -> bool {
        let filter = RecordFilter::new(asks).unwrap();
        let mut builder = BatchBuilder::new();
        let header = ("source", Some(b"web".as_slice()));
        builder.push(1000, Some(b"k"), Some(value.as_bytes()), [header]);
        let records = builder.finish(Compression::None).decode(1 << 20).unwrap();
        records.iter().any(|record| filter.takes(&record.unwrap()))
    }

    #[test]
    fn a_record_matches_only_if_it_satisfies_all_filters() {
        let text = |text: &str| Some(text.to_owned());
        let value = r#"{"customer": {"id": 17, "name": "Ada"}, "paid": true}"#;
        let none = SearchParams::default;
        let rows = [
            (none(), true),
            (SearchParams { contains: text("Ada"), ..none() }, true),
            (SearchParams { contains: text("ada"), ..none() }, false),
            (SearchParams { contains: text("k"), ..none() }, true),
            (SearchParams { key: text("k"), ..none() }, true),
            (SearchParams { key: text(""), ..none() }, false),
            (SearchParams { header: text("source"), ..none() }, true),
            (SearchParams { header: text("source=web"), ..none() }, true),
            (SearchParams { header: text("source=app"), ..none() }, false),
            (SearchParams { header: text("other"), ..none() }, false),
            (SearchParams { json: text("/customer/id=17"), ..none() }, true),
            (SearchParams { json: text("/customer/name=Ada"), ..none() }, true),
            (SearchParams { json: text("/paid=true"), ..none() }, true),
            (SearchParams { json: text("/paid=false"), ..none() }, false),
            (SearchParams { since: text("1000"), ..none() }, true),
            (SearchParams { since: text("1001"), ..none() }, false),
            (SearchParams { key: text("k"), contains: text("Bob"), ..none() }, false),
        ];
        for (asks, expected) in rows {
            assert_eq!(takes(&asks, value), expected, "{asks:?}");
        }
        assert!(!takes(&SearchParams { json: text("/a=1"), ..none() }, "no JSON"));
    }

    #[test]
    fn invalid_search_filters_are_rejected() {
        let text = |text: &str| Some(text.to_owned());
        for asks in [
            SearchParams { json: text("customer=17"), ..SearchParams::default() },
            SearchParams { json: text("/customer"), ..SearchParams::default() },
            SearchParams { since: text("yesterday"), ..SearchParams::default() },
        ] {
            assert_eq!(RecordFilter::new(&asks).unwrap_err().kind, ErrorKind::InvalidRequest);
        }
    }
}
