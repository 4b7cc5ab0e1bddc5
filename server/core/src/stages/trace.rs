//! The trace context of a request, as propagated in the W3C Trace Context `traceparent` header.

use raft::FollowerObserver;
use std::sync::Arc;

/// The name of the request and record header that carries the trace context.
pub const TRACE_PARENT: &str = "traceparent";
/// The flag that indicates that the caller samples the trace.
const SAMPLED: u8 = 1;
/// The length of a version 0 `traceparent`, in bytes. Later versions may append fields.
const LENGTH: usize = 55;

/// A trace, and the position of a request within it.
#[derive(Debug, Clone)]
pub struct Trace {
    /// The id that all spans of the trace share.
    pub id: u128,
    /// The caller's span, or `None` if the trace starts here.
    pub parent: Option<u64>,
    /// The span of the request.
    pub span: u64,
    /// Whether the trace is sampled.
    pub is_sampled: bool,
    /// The `traceparent` value that the caller sent.
    pub text: Option<Arc<str>>,
    /// The observer that is notified of the followers' work for this request.
    pub followers: Option<Arc<dyn FollowerObserver>>,
}

impl Trace {
    /// Starts a new, sampled trace.
    pub fn random() -> Self {
        Self::within_trace(rand::random::<u128>().max(1))
    }

    /// Creates the context for a request within the sampled trace `id`.
    pub fn within_trace(id: u128) -> Self {
        let span = new_span();
        let is_sampled = true;
        Self { id, parent: None, span, is_sampled, text: None, followers: None }
    }

    /// Parses a `traceparent` header. An invalid header is treated as absent, as the standard
    /// requires.
    pub fn parse(text: &str) -> Option<Self> {
        let (prefix, rest) = text.split_at_checked(LENGTH)?;
        let mut fields = prefix.split('-');
        let mut field = |digits: usize| {
            let field = fields.next().filter(|field| field.len() == digits)?;
            let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
            field.bytes().all(is_hex).then_some(field)
        };
        let version = u8::from_str_radix(field(2)?, 16).ok()?;
        let id = u128::from_str_radix(field(32)?, 16).ok()?;
        let parent = u64::from_str_radix(field(16)?, 16).ok()?;
        let flags = u8::from_str_radix(field(2)?, 16).ok()?;
        let has_valid_end = rest.is_empty() || (version > 0 && rest.starts_with('-'));
        if version == u8::MAX || id == 0 || parent == 0 || !has_valid_end {
            return None;
        }
        let is_sampled = flags & SAMPLED != 0;
        let text = Some(prefix.into());
        Some(Self { parent: Some(parent), is_sampled, text, ..Self::within_trace(id) })
    }
}

/// Generates a random, nonzero span id.
pub fn new_span() -> u64 {
    rand::random::<u64>().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_traceparent_header_is_parsed_per_the_w3c_standard() {
        let trace = Trace::parse(VALID).unwrap();
        assert_eq!(trace.id, 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        assert_eq!((trace.parent, trace.is_sampled), (Some(0x00f0_67aa_0ba9_02b7), true));
        assert_eq!(trace.text.as_deref(), Some(VALID));
        assert!(!Trace::parse(&VALID.replace("-01", "-00")).unwrap().is_sampled);
        let later = format!("{}-more", VALID.replace("00-4", "01-4"));
        assert_eq!(Trace::parse(&later).unwrap().id, trace.id);
    }

    #[test]
    fn an_invalid_traceparent_header_is_ignored() {
        let invalid = [
            String::new(),
            VALID.to_uppercase(),
            VALID.replace("00-4", "ff-4"),
            format!("{VALID}-more"),
            format!("{VALID}0"),
            VALID.replace("00f067aa0ba902b7", "0000000000000000"),
            VALID.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            VALID.replace('-', "_"),
            "é".repeat(30),
        ];
        for invalid in invalid {
            assert!(Trace::parse(&invalid).is_none(), "{invalid}");
        }
    }
}
