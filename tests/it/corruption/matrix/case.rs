//! The dimensions of the matrix, and the combinations that exist.

use std::fmt;

/// Declares a dimension, with the name that each value has in the name of a case.
macro_rules! dimension {
    ($dimension:ident { $($(#[$doc:meta])* $value:ident = $name:literal,)* }) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $dimension {
            $($(#[$doc])* $value,)*
        }

        impl $dimension {
            pub const ALL: &[Self] = &[$(Self::$value,)*];

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$value => $name,)*
                }
            }
        }
    };
}

dimension!(Engine {
    Segment = "segment",
    Sled = "sled",
});

dimension!(Subject {
    Plain = "plain",
    Compacted = "compacted",
    Transactional = "transactional",
    Queue = "queue",
    Tiered = "tiered",
    Coordinator = "coordinator",
    Metadata = "metadata",
});

dimension!(File {
    Sealed = "sealed",
    Active = "active",
    Index = "index",
    Journal = "journal",
    StateDatabase = "state-db",
    StateRows = "state-rows",
    StateDirectory = "state-directory",
    Events = "events",
    /// The database of the sled engine.
    Entries = "entries-db",
    /// An object whose records are still on the disks.
    UploadedObject = "uploaded-object",
    EvictedObject = "evicted-object",
});

dimension!(Place {
    FileHeader = "file-header",
    FrameHeader = "frame-header",
    Payload = "payload",
    LastEntry = "last-entry",
    Anywhere = "anywhere",
});

dimension!(Harm {
    Flipped = "flipped",
    Zeroed = "zeroed",
    Truncated = "truncated",
    Missing = "missing",
});

dimension!(Spread {
    /// The only node. All other values have three nodes.
    Single = "single",
    One = "one",
    Two = "two",
    AllDifferent = "all-different",
    AllSame = "all-same",
    /// One replica is damaged, another has never had the entries, and the third returns late.
    Behind = "behind",
    /// As `Behind`, but the second replica has uncommitted entries at the same indexes.
    Diverged = "diverged",
});

dimension!(Stop {
    Running = "running",
    Clean = "stopped",
    Kill = "killed",
    PowerCut = "power-cut",
});

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Case {
    pub engine: Engine,
    pub subject: Subject,
    pub file: File,
    pub place: Place,
    pub harm: Harm,
    pub spread: Spread,
}

impl Subject {
    pub fn is_topic(self) -> bool {
        !matches!(self, Self::Coordinator | Self::Metadata)
    }
}

impl File {
    pub fn is_segment(self) -> bool {
        matches!(self, Self::Sealed | Self::Active)
    }

    pub fn is_object(self) -> bool {
        matches!(self, Self::UploadedObject | Self::EvictedObject)
    }

    /// Returns whether the file is written through `storage::disk::Disk`.
    pub fn is_of_segment_engine(self) -> bool {
        self.is_segment() || matches!(self, Self::Index | Self::Journal)
    }

    fn places(self, harm: Harm) -> Vec<Place> {
        let mut places = Place::ALL.to_vec();
        places.retain(|place| match (self, harm) {
            (_, Harm::Missing) => *place == Place::Anywhere,
            (Self::Sealed | Self::Active, _) => *place != Place::Anywhere,
            (Self::Journal, _) => matches!(place, Place::FileHeader | Place::Anywhere),
            _ => *place == Place::Anywhere,
        });
        places
    }
}

impl Spread {
    pub fn nodes(self) -> u64 {
        if self == Self::Single { 1 } else { 3 }
    }

    pub fn damaged_nodes(self) -> usize {
        match self {
            Self::Single | Self::One | Self::Behind | Self::Diverged => 1,
            Self::Two => 2,
            Self::AllDifferent | Self::AllSame => 3,
        }
    }

    pub fn is_everywhere(self) -> bool {
        matches!(self, Self::Single | Self::AllDifferent | Self::AllSame)
    }

    pub fn has_stale_replica(self) -> bool {
        matches!(self, Self::Behind | Self::Diverged)
    }
}

impl Case {
    /// Returns the cases whose names contain all `parts`.
    pub fn matching(parts: &[impl AsRef<str>]) -> Vec<Self> {
        let mut cases = Vec::new();
        for (engine, subject) in pairs(Engine::ALL, Subject::ALL) {
            for (file, harm) in pairs(File::ALL, Harm::ALL) {
                for (place, spread) in pairs(&file.places(harm), Spread::ALL) {
                    cases.push(Self { engine, subject, file, place, harm, spread });
                }
            }
        }
        let matches = |name: String| parts.iter().all(|part| name.contains(part.as_ref()));
        cases.retain(|case| case.exists() && matches(case.to_string()));
        cases
    }

    /// Returns whether the combination is possible, and differs from all others.
    fn exists(self) -> bool {
        let Self { engine, subject, file, place, harm, spread } = self;
        let has_file = match file {
            File::Sealed | File::Active | File::Journal => engine == Engine::Segment,
            File::Index => engine == Engine::Segment && subject.is_topic(),
            File::StateDatabase | File::StateRows => true,
            // Damage only one node, because the remedy is to replace it, which needs a quorum.
            File::StateDirectory => harm == Harm::Missing && spread == Spread::One,
            File::Events => {
                (engine, subject, spread) == (Engine::Segment, Subject::Plain, Spread::AllSame)
            }
            File::Entries => engine == Engine::Sled,
            File::UploadedObject | File::EvictedObject => {
                subject == Subject::Tiered && matches!(spread, Spread::Single | Spread::AllSame)
            }
        };
        let has_several_files = matches!(file, File::Sealed | File::Index) && subject.is_topic();
        let has_one_place =
            harm == Harm::Missing || matches!(place, Place::FileHeader | Place::LastEntry);
        let has_spread = match spread {
            Spread::Single | Spread::One | Spread::Two | Spread::AllSame => true,
            Spread::AllDifferent => has_several_files || !has_one_place,
            Spread::Behind | Spread::Diverged => subject == Subject::Plain && file == File::Active,
        };
        has_file && has_spread
    }

    /// Returns the state of the damaged nodes at the time of the damage.
    pub fn stop(self, seed: u64) -> Stop {
        // A process does not notice the removal of an open file, and reads the journal and sled's
        // files when it starts.
        let can_run = self.file.is_segment()
            && self.harm != Harm::Missing
            && !self.spread.has_stale_replica();
        let stops = &Stop::ALL[usize::from(!can_run)..];
        stops[usize::try_from(seed).unwrap() % stops.len()]
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { engine, subject, file, place, harm, spread } = self;
        let parts =
            [engine.name(), subject.name(), file.name(), place.name(), harm.name(), spread.name()];
        f.write_str(&parts.join("/"))
    }
}

fn pairs<A: Copy, B: Copy>(left: &[A], right: &[B]) -> Vec<(A, B)> {
    left.iter().flat_map(|a| right.iter().map(|b| (*a, *b))).collect()
}
