//! Decides how to treat the tail of a segment that was open when the node stopped. This module
//! performs no I/O.
//!
//! A *claim* is a recorded index up to which all entries were durable. It comes from the caller
//! ([`KnownSegmentState::durable`](crate::engine::KnownSegmentState)) or from any valid frame,
//! before or after the invalid one. *Later frames* are valid frame headers, written during the
//! file's current use, that follow the first invalid position.
//!
//! | first position without a valid frame | later frames | claim ≥ its index | verdict |
//! |---|---|---|---|
//! | end of file, zeros, or an invalid or stale header | none | no | intact |
//! | end of file, zeros, or an invalid or stale header | some | no | truncate: out-of-order writeback |
//! | valid header, torn payload | any | no | truncate |
//! | valid header, frame extends past the end of the file | any | no | truncate |
//! | valid header, not the next index | any | no | truncate |
//! | any of the above | any | yes | reject: durable data is missing or corrupt |
//! | intact frame with the next index but the wrong base offset | any | any | reject: a crash cannot cause this |
//!
//! | header of the file | claim ≥ first index | verdict |
//! |---|---|---|
//! | valid | | read the frames |
//! | absent, the whole file is zeros | no | new file: write the header |
//! | absent, the whole file is zeros | yes | reject |
//! | corrupt | | reject: the header was durable before the file was renamed into place |

use crate::Index;

/// The reason why a scan stopped: the contents of the first position without a valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanStopReason {
    /// The file ends here.
    End,
    /// The bytes are zero, so they were never written.
    Zero,
    /// The frame header is torn, corrupt, or left over from the file's previous use.
    Header,
    /// The payload's checksum does not match.
    Payload,
    /// The frame is longer than the rest of the file.
    Length,
    /// The frame header is valid but does not have the next index.
    Gap,
    /// The frame is intact and has the next index, but its base offset is not where the previous
    /// frame ends. Offsets would be duplicated or missing.
    Offset,
}

/// The observations of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ScanObservations {
    /// The segment's first index.
    pub(super) first: Index,
    /// The index of the entry that was expected where the scan stopped.
    pub(super) missing: Index,
    pub(super) stop: ScanStopReason,
    /// Whether valid frame headers follow the position where the scan stopped.
    pub(super) has_later_frames: bool,
    /// The highest claim.
    pub(super) claim: Option<Index>,
}

/// The recovery decision for a segment's tail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum TailRecoveryDecision {
    /// The segment is intact: no current frame follows the last intact one.
    Intact,
    /// The segment must be truncated after this entry, or emptied if `None`.
    Truncate { after: Option<Index> },
    /// Durable data is corrupt.
    Reject { reason: String },
}

impl ScanObservations {
    pub(super) fn decide(&self) -> TailRecoveryDecision {
        if let Some(claim) = self.claim.filter(|claim| *claim >= self.missing) {
            let description = self.stop.describe();
            let missing = self.missing;
            let reason = format!(
                "{description} where entry {missing} was durable (entries up to {claim} were durable)"
            );
            return TailRecoveryDecision::Reject { reason };
        }
        match self.stop {
            ScanStopReason::Offset => {
                let reason = format!("{} at entry {}", self.stop.describe(), self.missing);
                TailRecoveryDecision::Reject { reason }
            }
            ScanStopReason::End | ScanStopReason::Zero | ScanStopReason::Header
                if !self.has_later_frames =>
            {
                TailRecoveryDecision::Intact
            }
            ScanStopReason::End
            | ScanStopReason::Zero
            | ScanStopReason::Header
            | ScanStopReason::Payload
            | ScanStopReason::Length
            | ScanStopReason::Gap => {
                let after = self.missing.previous().filter(|last| *last >= self.first);
                TailRecoveryDecision::Truncate { after }
            }
        }
    }
}

impl ScanStopReason {
    fn describe(self) -> &'static str {
        match self {
            Self::End => "the file ends",
            Self::Zero => "zeros",
            Self::Header => "crc (head)",
            Self::Payload => "crc (payload)",
            Self::Length => "a frame longer than the file",
            Self::Gap => "a frame of another index",
            Self::Offset => "a frame of another base offset",
        }
    }
}

/// The contents of a file that has no valid header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HeaderlessContents {
    /// The whole file is zeros.
    Blank,
    /// The header is invalid, for the given reason.
    Corrupt(String),
}

/// The recovery decision for a file that has no valid header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HeaderlessFileDecision {
    /// The file is new, so its header must be written.
    Initialize,
    /// Durable data is corrupt.
    Reject { reason: String },
}

impl HeaderlessContents {
    pub(super) fn decide(self, first: Index, claim: Option<Index>) -> HeaderlessFileDecision {
        match (self, claim.filter(|claim| *claim >= first)) {
            (Self::Corrupt(reason), _) => HeaderlessFileDecision::Reject { reason },
            (Self::Blank, None) => HeaderlessFileDecision::Initialize,
            (Self::Blank, Some(claim)) => HeaderlessFileDecision::Reject {
                reason: format!("empty where entries {first} to {claim} were durable"),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(value: u64) -> Index {
        Index::new(value)
    }

    /// Returns the verdict for a segment that starts at index 10 and whose scan stopped at
    /// index 15.
    fn decision(
        stop: ScanStopReason,
        has_later_frames: bool,
        claim: Option<u64>,
    ) -> TailRecoveryDecision {
        let claim = claim.map(index);
        ScanObservations { first: index(10), missing: index(15), stop, has_later_frames, claim }
            .decide()
    }

    const NO_FRAME: [ScanStopReason; 3] =
        [ScanStopReason::End, ScanStopReason::Zero, ScanStopReason::Header];
    const BAD_FRAME: [ScanStopReason; 3] =
        [ScanStopReason::Payload, ScanStopReason::Length, ScanStopReason::Gap];

    #[test]
    fn a_segment_with_no_data_after_its_last_frame_is_intact() {
        for stop in NO_FRAME {
            assert_eq!(decision(stop, false, None), TailRecoveryDecision::Intact);
            assert_eq!(decision(stop, false, Some(14)), TailRecoveryDecision::Intact);
        }
    }

    #[test]
    fn frames_after_a_hole_are_truncated() {
        for stop in NO_FRAME {
            assert_eq!(
                decision(stop, true, Some(14)),
                TailRecoveryDecision::Truncate { after: Some(index(14)) }
            );
        }
    }

    #[test]
    fn a_torn_frame_is_truncated() {
        for (stop, later) in BAD_FRAME.into_iter().flat_map(|stop| [(stop, false), (stop, true)]) {
            assert_eq!(
                decision(stop, later, None),
                TailRecoveryDecision::Truncate { after: Some(index(14)) }
            );
        }
    }

    #[test]
    fn a_frame_with_the_wrong_base_offset_always_fails_recovery() {
        for (later, claim) in [(false, None), (true, None), (false, Some(14)), (true, Some(99))] {
            let TailRecoveryDecision::Reject { reason } =
                decision(ScanStopReason::Offset, later, claim)
            else {
                panic!("{later} {claim:?} was not rejected")
            };
            assert!(reason.contains("base offset") && reason.contains("entry 15"), "{reason}");
        }
    }

    #[test]
    fn a_torn_first_frame_leaves_an_empty_segment() {
        let first = index(10);
        let stop = ScanStopReason::Payload;
        let observations = ScanObservations {
            first,
            missing: first,
            stop,
            has_later_frames: false,
            claim: Some(index(9)),
        };
        assert_eq!(observations.decide(), TailRecoveryDecision::Truncate { after: None });
    }

    #[test]
    fn corruption_at_or_below_the_durable_index_fails_recovery() {
        for stop in NO_FRAME.into_iter().chain(BAD_FRAME) {
            for (later, claim) in [(false, 15), (true, 15), (false, 99), (true, 99)] {
                let TailRecoveryDecision::Reject { reason } = decision(stop, later, Some(claim))
                else {
                    panic!("{stop:?} {later} {claim} was not rejected")
                };
                assert!(reason.contains("entry 15"), "{reason}");
            }
        }
    }

    #[test]
    fn a_blank_file_without_durable_entries_is_a_new_segment() {
        assert_eq!(
            HeaderlessContents::Blank.decide(index(10), None),
            HeaderlessFileDecision::Initialize
        );
        assert_eq!(
            HeaderlessContents::Blank.decide(index(10), Some(index(9))),
            HeaderlessFileDecision::Initialize
        );
    }

    #[test]
    fn a_blank_file_that_held_durable_entries_is_rejected() {
        let decision = HeaderlessContents::Blank.decide(index(10), Some(index(10)));
        assert!(
            matches!(decision, HeaderlessFileDecision::Reject { reason } if reason.contains("10"))
        );
    }

    #[test]
    fn a_corrupt_header_is_rejected() {
        let decision = HeaderlessContents::Corrupt("crc".into()).decide(index(10), None);
        assert_eq!(decision, HeaderlessFileDecision::Reject { reason: "crc".into() });
    }
}
