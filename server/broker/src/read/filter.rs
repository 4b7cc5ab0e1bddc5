//! The filter that selects the records of a search.

use super::caseless::{fold, fold_escaped};
use super::json_value::{is_number, is_same};
use memchr::memmem::Finder;
use protocol::batch::RecordRef;
use protocol::json_field::Pointer;
use protocol::timestamp;
use serde_json::Value;
use serde_json::value::RawValue;
use server_core::error::{Error, ErrorKind};

/// The conditions of a search, as the user wrote them. A record matches if it meets all given
/// conditions.
#[derive(Debug, Default)]
pub struct SearchConditions {
    /// Text that the key or the value must contain.
    pub contains: Option<String>,
    /// The exact key.
    pub key: Option<String>,
    /// A header, as `name=value` or only a name.
    pub header: Option<String>,
    /// A field of a JSON value, as `field=value` with a JSON pointer (RFC 6901) or a dotted path.
    pub json: Option<String>,
    /// The earliest timestamp, as RFC 3339 or milliseconds since the Unix epoch.
    pub since: Option<String>,
    /// The timestamp that a record must precede, in the same formats as `since`.
    pub until: Option<String>,
}

/// The search conditions, parsed once so that they can be applied to many records.
#[derive(Debug)]
pub struct RecordFilter {
    contains: Option<Finder<'static>>,
    key: Option<Vec<u8>>,
    header: Option<(String, Option<Vec<u8>>)>,
    json: Option<FieldCondition>,
    /// Whether the expected texts are folded, so that those of a record must be too.
    ignores_case: bool,
    /// The start of the time range, in milliseconds since the Unix epoch.
    pub since: Option<i64>,
    /// The end of the time range, in milliseconds since the Unix epoch.
    until: Option<i64>,
}

/// A field of a JSON value, and what it must be.
#[derive(Debug)]
struct FieldCondition {
    pointer: Pointer,
    /// The expected text of a string.
    text: Vec<u8>,
    /// The expected value of any other type, if the text is JSON.
    value: Option<Box<RawValue>>,
    /// A text that every matching document contains, unless it has an escape or an exponent.
    literal: Option<Box<Finder<'static>>>,
}

impl FieldCondition {
    fn parse(condition: &str) -> Option<Self> {
        let (field, text) = condition.split_once('=')?;
        // Unlike a raw value, a parsed one has a limited depth, which bounds the comparison.
        let is_json = serde_json::from_str::<Value>(text).is_ok();
        let value = serde_json::from_str::<Box<RawValue>>(text).ok();
        let value = value.filter(|value| is_json || is_number(value));
        let literal = match value.as_deref() {
            Some(value) if is_number(value) => shortest_spelling(value.get()),
            Some(value) => Some(value.get()).filter(|json| !json.starts_with(['{', '['])),
            None => Some(text),
        };
        Some(Self {
            pointer: Pointer::parse(&Pointer::text_of(field)?)?,
            text: text.as_bytes().to_vec(),
            literal: literal.map(|literal| Box::new(Finder::new(literal).into_owned())),
            value,
        })
    }

    /// Returns the field, unless the document cannot match.
    fn find_in<'a>(&self, document: &'a [u8]) -> Option<&'a RawValue> {
        let lacks_literal = self.literal.as_ref().is_some_and(|it| it.find(document).is_none());
        let has_escape = || memchr::memchr(b'\\', document).is_some();
        let follows_digit =
            |at: usize| document.get(at.wrapping_sub(1)).is_some_and(u8::is_ascii_digit);
        let has_exponent = || {
            self.value.as_deref().is_some_and(is_number)
                && memchr::memchr2_iter(b'e', b'E', document).any(follows_digit)
        };
        if lacks_literal && !has_escape() && !has_exponent() {
            return None;
        }
        serde_json::from_slice(self.pointer.find(document)?).ok()
    }
}

/// Returns the text that all spellings of a number without an exponent contain.
fn shortest_spelling(number: &str) -> Option<&str> {
    let digits =
        Some(number.trim_start_matches('-')).filter(|digits| !digits.contains(['e', 'E']))?;
    let has_fraction = digits.contains('.');
    Some(if has_fraction { digits.trim_end_matches('0').trim_end_matches('.') } else { digits })
}

fn folded(json: &RawValue) -> Option<Box<RawValue>> {
    serde_json::from_slice(&fold(json.get().as_bytes())).ok()
}

/// The JSON of a record's key and value, where they were decoded with a schema.
#[derive(Debug, Clone, Copy, Default)]
pub struct DecodedText<'a> {
    pub key: Option<&'a str>,
    pub value: Option<&'a str>,
    /// Whether the key or the value names a schema but could not be decoded.
    pub has_failed: bool,
}

impl RecordFilter {
    /// Parses and validates the conditions.
    pub fn new(conditions: &SearchConditions) -> Result<Self, Error> {
        let invalid = |message: String| Error::new(ErrorKind::InvalidRequest, message);
        let parse_time = |name: &str, text: Option<&String>| {
            let parse = |text: &String| {
                timestamp::parse(text)
                    .map_err(|reason| invalid(format!("{name} {text:?}: {reason}")))
            };
            text.map(parse).transpose()
        };
        let json = conditions.json.as_ref().map(|json| {
            FieldCondition::parse(json).ok_or_else(|| {
                invalid(format!("json {json:?} is not FIELD=VALUE, such as customer.id=17"))
            })
        });
        let header = conditions.header.as_ref().map(|header| match header.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.as_bytes().to_vec())),
            None => (header.clone(), None),
        });
        Ok(Self {
            contains: conditions
                .contains
                .as_ref()
                .map(|text| Finder::new(text.as_bytes()).into_owned()),
            key: conditions.key.clone().map(String::into_bytes),
            header,
            json: json.transpose()?,
            ignores_case: false,
            since: parse_time("since", conditions.since.as_ref())?,
            until: parse_time("until", conditions.until.as_ref())?,
        })
    }

    /// Ignores case in the text, the key, and the values of the header and the JSON field.
    #[must_use]
    pub fn ignore_case(self) -> Self {
        Self {
            contains: self.contains.map(|text| Finder::new(&fold(text.needle())).into_owned()),
            key: self.key.as_deref().map(fold),
            header: self.header.map(|(name, value)| (name, value.as_deref().map(fold))),
            json: self.json.map(|field| FieldCondition {
                text: fold(&field.text),
                value: field.value.and_then(|value| folded(&value)),
                literal: None,
                ..field
            }),
            ignores_case: true,
            ..self
        }
    }

    /// Returns the bytes that the key of every match has, unless keys are decoded.
    pub(super) fn exact_key(&self) -> Option<&[u8]> {
        self.key.as_deref().filter(|_| !self.ignores_case)
    }

    fn is_equal(&self, expected: &[u8], bytes: Option<&[u8]>) -> bool {
        bytes
            .is_some_and(|it| if self.ignores_case { fold(it) == expected } else { it == expected })
    }

    /// Compares a string by its text, and anything else by its value.
    fn has_value(&self, field: &FieldCondition, found: &RawValue) -> bool {
        if found.get().starts_with('"') {
            let text = serde_json::from_str::<String>(found.get()).ok();
            return self.is_equal(&field.text, text.as_deref().map(str::as_bytes));
        }
        field.value.as_deref().is_some_and(|expected| {
            if self.ignores_case {
                folded(found).is_some_and(|found| is_same(expected, &found))
            } else {
                is_same(expected, found)
            }
        })
    }

    fn is_contained(&self, text: &Finder<'_>, bytes: &[u8]) -> bool {
        let is_in = |bytes: &[u8]| text.find(bytes).is_some();
        if self.ignores_case {
            is_in(&fold(bytes)) || fold_escaped(bytes).is_some_and(|folded| is_in(&folded))
        } else {
            is_in(bytes)
        }
    }

    /// Returns whether a record matches, using its decoded key and value in place of their bytes.
    /// The cheapest conditions are checked first.
    pub fn matches(&self, record: &RecordRef<'_>, decoded: DecodedText<'_>) -> bool {
        let key = decoded.key.map(str::as_bytes).or(record.key);
        let value = decoded.value.map(str::as_bytes).or(record.value);
        // A key that decodes to a string also matches without the quotes.
        let is_key = |expected: &[u8]| {
            let string = || serde_json::from_str::<String>(decoded.key?).ok();
            self.is_equal(expected, key)
                || self.is_equal(expected, string().as_deref().map(str::as_bytes))
        };
        let contains = |finder: &Finder<'_>, bytes: Option<&[u8]>| {
            bytes.is_some_and(|bytes| self.is_contained(finder, bytes))
        };
        self.since.is_none_or(|since| record.timestamp >= since)
            && self.until.is_none_or(|until| record.timestamp < until)
            && self.key.as_deref().is_none_or(is_key)
            && self.header.as_ref().is_none_or(|(name, value)| {
                record.headers().any(|(header_name, header_value)| {
                    *header_name == **name
                        && value.as_ref().is_none_or(|value| self.is_equal(value, header_value))
                })
            })
            && self
                .contains
                .as_ref()
                .is_none_or(|text| contains(text, value) || contains(text, key))
            && self.json.as_ref().is_none_or(|field| {
                value.is_some_and(|document| {
                    // Validate as a `RawValue`, because parsing into a `Value` would reject valid
                    // JSON, such as `1e400` or half of a surrogate pair.
                    field.find_in(document).is_some_and(|found| self.has_value(field, found))
                        && serde_json::from_slice::<&RawValue>(document).is_ok()
                })
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compression};

    /// Returns whether the filter matches a record with key `k`, this value, header `source: web`
    /// and timestamp 1000.
    fn matches(conditions: &SearchConditions, value: &str) -> bool {
        let filter = RecordFilter::new(conditions).unwrap();
        let mut builder = BatchBuilder::new();
        let header = ("source", Some(b"web".as_slice()));
        builder.push(1000, Some(b"k"), Some(value.as_bytes()), [header]);
        let records = builder.finish(Compression::None).decode(1 << 20).unwrap();
        records.iter().any(|record| filter.matches(&record.unwrap(), DecodedText::default()))
    }

    #[test]
    fn a_record_matches_only_if_it_satisfies_all_filters() {
        let text = |text: &str| Some(text.to_owned());
        let value = r#"{"customer": {"id": 17, "name": "Ada"}, "paid": true}"#;
        let none = SearchConditions::default;
        let cases = [
            (none(), true),
            (SearchConditions { contains: text("Ada"), ..none() }, true),
            (SearchConditions { contains: text("ada"), ..none() }, false),
            (SearchConditions { contains: text("k"), ..none() }, true),
            (SearchConditions { key: text("k"), ..none() }, true),
            (SearchConditions { key: text(""), ..none() }, false),
            (SearchConditions { header: text("source"), ..none() }, true),
            (SearchConditions { header: text("source=web"), ..none() }, true),
            (SearchConditions { header: text("source=app"), ..none() }, false),
            (SearchConditions { header: text("other"), ..none() }, false),
            (SearchConditions { json: text("/customer/id=17"), ..none() }, true),
            (SearchConditions { json: text("/customer/name=Ada"), ..none() }, true),
            (SearchConditions { json: text("/paid=true"), ..none() }, true),
            (SearchConditions { json: text("/paid=false"), ..none() }, false),
            (SearchConditions { since: text("1970-01-01T00:00:01Z"), ..none() }, true),
            (SearchConditions { since: text("1970-01-01T00:00:01.001Z"), ..none() }, false),
            (SearchConditions { until: text("1970-01-01T00:00:01Z"), ..none() }, false),
            (SearchConditions { until: text("1970-01-01T00:00:01.001Z"), ..none() }, true),
            (SearchConditions { json: text("customer.name=Ada"), ..none() }, true),
            (SearchConditions { key: text("k"), contains: text("Bob"), ..none() }, false),
        ];
        for (conditions, expected) in cases {
            assert_eq!(matches(&conditions, value), expected, "{conditions:?}");
        }
        assert!(!matches(&SearchConditions { json: text("/a=1"), ..none() }, "no JSON"));
    }

    #[test]
    fn a_field_matches_in_any_spelling_but_only_in_a_valid_document() {
        for (json, value, expected) in [
            ("/a=Ada", r#"{"a":"\u0041da"}"#, true),
            ("/a=100.0", r#"{"a":1e2}"#, true),
            ("/a=[1,2]", r#"{"a":[1, 2]}"#, true),
            (r#"/a={"x":1,"y":2}"#, r#"{"a":{"y":2,"x":1}}"#, true),
            ("/1/a=", r#"[0,{"a":""}]"#, true),
            ("/a=2", r#"{"a":1,"a":2}"#, true),
            ("/a=1", r#"{"a":1,"a":2}"#, false),
            ("/a=1", r#"{"a":1} x"#, false),
            ("/a=1", r#"{"a":1,"b":1e999}"#, true),
            ("/a=10e998", r#"{"a":1e999}"#, true),
            ("/a=1", r#"{"a":1,"b":"\ud800"}"#, true),
        ] {
            let conditions =
                SearchConditions { json: Some(json.to_owned()), ..SearchConditions::default() };
            assert_eq!(matches(&conditions, value), expected, "{json} in {value}");
        }
    }

    #[test]
    fn numbers_match_by_their_exact_value() {
        for (wanted, stored, expected) in [
            ("12.50", "12.50", true),
            ("12.50", "12.5", true),
            ("12.5", "12.500", true),
            ("12.5", "1.25E+1", true),
            ("1.25e1", "12.5", true),
            ("100", "100.0", true),
            ("100.0", "100", true),
            ("0.001", "1e-3", true),
            ("-0.0", "0", true),
            ("-17", "-17.0", true),
            ("17", "-17", false),
            ("1", "10", false),
            ("0.1", "0.10000000000000001", false),
            ("9007199254740993", "9007199254740992.0", false),
            ("18446744073709551617", "18446744073709551616", false),
            ("18446744073709551617", "18446744073709551617", true),
            ("12.50", r#""12.50""#, true),
            ("12.5", r#""12.50""#, false),
            ("017", "17", false),
            ("null", "null", true),
            (r#"{"x":[1.50]}"#, r#"{"x": [1.5]}"#, true),
            ("[9007199254740993.0]", "[9007199254740992.0]", false),
        ] {
            let json = Some(format!("a={wanted}"));
            let conditions = SearchConditions { json, ..SearchConditions::default() };
            let document = format!(r#"{{"a":{stored}}}"#);
            assert_eq!(matches(&conditions, &document), expected, "{wanted} and {stored}");
        }
    }

    #[test]
    fn invalid_search_filters_are_rejected() {
        let text = |text: &str| Some(text.to_owned());
        for conditions in [
            SearchConditions { json: text("=17"), ..SearchConditions::default() },
            SearchConditions { json: text("/customer"), ..SearchConditions::default() },
            SearchConditions { since: text("yesterday"), ..SearchConditions::default() },
        ] {
            assert_eq!(RecordFilter::new(&conditions).unwrap_err().kind, ErrorKind::InvalidRequest);
        }
    }
}
