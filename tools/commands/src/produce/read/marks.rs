//! Finds the byte order marks that joined files have in their middle, however the input is split
//! into reads.

/// The byte order mark in UTF-8.
pub(super) const MARK: &str = "\u{feff}";

/// Holds back the bytes that may be the start of a mark.
#[derive(Default)]
pub(super) struct MarkMatcher {
    matched: usize,
}

/// What a byte turned out to be.
pub(super) enum Match {
    /// It may belong to a mark.
    Pending,
    /// It ends a mark.
    Mark,
    /// It is data, and so are the bytes that were held back before it.
    Data(&'static [u8]),
}

impl MarkMatcher {
    /// Examines the next byte. A mark begins only where `may_begin` is true.
    pub(super) fn next(&mut self, byte: u8, may_begin: bool) -> Match {
        let continues = self.matched > 0 || may_begin;
        if !continues || MARK.as_bytes().get(self.matched) != Some(&byte) {
            return Match::Data(self.take());
        }
        self.matched = (self.matched + 1) % MARK.len();
        if self.matched == 0 { Match::Mark } else { Match::Pending }
    }

    /// Returns the bytes that are held back.
    pub(super) fn take(&mut self) -> &'static [u8] {
        MARK.as_bytes().get(..std::mem::take(&mut self.matched)).unwrap_or_default()
    }
}

/// Returns a conversion for [`Stream::convert`](super::stream::Stream::convert) that removes the
/// marks outside of JSON strings.
pub(super) fn remove_from_json() -> impl FnMut(&[u8], &mut Vec<u8>) -> Option<String> {
    let mut marks = MarkMatcher::default();
    let mut in_string = false;
    let mut is_escaped = false;
    move |input, output| {
        if input.is_empty() {
            output.extend_from_slice(marks.take());
        }
        let mut rest = input;
        loop {
            if in_string && !is_escaped {
                let len = memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
                let (plain, after) = rest.split_at(len);
                output.extend_from_slice(plain);
                rest = after;
            }
            let Some((&byte, after)) = rest.split_first() else { break };
            rest = after;
            let Match::Data(held) = marks.next(byte, !in_string) else { continue };
            output.extend_from_slice(held);
            output.push(byte);
            in_string ^= byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
        }
        None
    }
}
