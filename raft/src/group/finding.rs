//! The one kind of finding that opening, reading, scrubbing and comparing a replica report.

use crate::NodeId;
use std::fmt;
use std::ops::Range;
use storage::damage::Damage;
use storage::{Index, Offset};

/// A flaw of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// Entries fail their checksums, or their files are gone.
    Damaged(Damage),
    /// The log may lack acknowledged entries at its end, so the replica withholds its vote.
    Doubtful {
        /// The last of those entries, if it is known.
        last: Option<Index>,
        /// The voters that have not reported whether they have the entries.
        silent: Vec<NodeId>,
    },
    /// The log ended before its saved commit position.
    Short {
        /// The first missing entry.
        from: Index,
        /// The last committed entry.
        to: Index,
        /// Whether a leader has since written other entries there.
        is_replaced: bool,
    },
    /// The replica has committed this entry, and its leader lacks it.
    Diverged(Index),
    /// The replica lacks records at the start of its log.
    Incomplete(MissingRecords),
    /// A comparison has outvoted the replica, or an operator has chosen another one.
    Outvoted,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged(damage) => damage.fmt(f),
            Self::Doubtful { last: Some(last), .. } => {
                write!(f, "a crash may have cost it acknowledged entries up to {last}")
            }
            Self::Doubtful { last: None, .. } => {
                write!(f, "its disk is damaged or an older copy, and may lack acknowledged entries")
            }
            Self::Short { from, to, is_replaced: false } => write!(
                f,
                "its log ended before entry {from}, although entries up to {to} were committed; \
                 waiting to recover them from another replica"
            ),
            Self::Short { from, to, is_replaced: true } => write!(
                f,
                "committed entries {from} to {to} are lost: they were replaced by other entries"
            ),
            Self::Diverged(committed) => write!(
                f,
                "the other replicas have lost its committed entry {committed}, so it cannot follow \
                 them"
            ),
            Self::Incomplete(missing) => missing.fmt(f),
            Self::Outvoted => write!(f, "its records or its state differ from those of the others"),
        }
    }
}

/// The records that a replica lacks at the start of its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingRecords {
    /// The offsets of the records.
    pub offsets: Range<Offset>,
    /// The other voters that may have some of them. `None` on a follower.
    pub holders: Option<Vec<NodeId>>,
    /// The holder to which the leader hands over.
    pub successor: Option<NodeId>,
}

impl fmt::Display for MissingRecords {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.offsets;
        write!(formatter, "offsets {start} to {} are missing ", end.get() - 1)?;
        match self.holders.as_deref() {
            None => write!(formatter, "on this replica"),
            Some([]) => write!(
                formatter,
                "on every replica; to accept the loss, trim the partition before offset {end}"
            ),
            Some(holders) => {
                let holders: Vec<String> = holders.iter().map(NodeId::to_string).collect();
                write!(formatter, "on the leader; node {} may have them", holders.join(" or "))
            }
        }
    }
}
