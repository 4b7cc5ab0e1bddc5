//! Lanes: connections of one pair of nodes that never wait for each other.

/// Which connection a request takes; a slow one never holds up another lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Votes, heartbeats, leadership transfer: small and urgent.
    Control,
    /// `AppendEntries` with payload, markers.
    Data,
    /// `AppendEntries` for replicas that are behind: live records do not wait for what fills a new disk.
    CatchUp,
    /// Calls of the floors above: forwarded produce, changes, status.
    Call,
    /// Calls of the floors above that only read and may wait for long. They take no place that a change
    /// needs, and one whose caller is gone is given up on the other node too.
    Read,
}

impl Lane {
    /// The list of all lanes.
    pub const ALL: [Self; 5] = [Self::Control, Self::Data, Self::CatchUp, Self::Call, Self::Read];

    /// The lane's byte in the greeting.
    pub(super) fn code(self) -> u8 {
        match self {
            Self::Control => 1,
            Self::Data => 2,
            Self::Call => 3,
            Self::Read => 4,
            Self::CatchUp => 5,
        }
    }

    /// The lane that takes its place with a peer of a version that lacks it.
    pub(super) fn stand_in(self) -> Option<Self> {
        match self {
            Self::Control | Self::Data | Self::Call => None,
            Self::CatchUp => Some(Self::Data),
            Self::Read => Some(Self::Call),
        }
    }

    /// The lane of a byte in a greeting.
    pub(super) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|lane| lane.code() == code)
    }
}

/// One value for each lane.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PerLane<T> {
    /// Of [`Lane::Control`].
    pub control: T,
    /// Of [`Lane::Data`].
    pub data: T,
    /// Of [`Lane::CatchUp`].
    pub catch_up: T,
    /// Of [`Lane::Call`].
    pub call: T,
    /// Of [`Lane::Read`].
    pub read: T,
}

impl<T> PerLane<T> {
    /// Makes the value of each lane.
    pub fn from_fn(mut make: impl FnMut(Lane) -> T) -> Self {
        Self {
            control: make(Lane::Control),
            data: make(Lane::Data),
            catch_up: make(Lane::CatchUp),
            call: make(Lane::Call),
            read: make(Lane::Read),
        }
    }

    /// The value of this lane.
    pub fn of(&self, lane: Lane) -> &T {
        match lane {
            Lane::Control => &self.control,
            Lane::Data => &self.data,
            Lane::CatchUp => &self.catch_up,
            Lane::Call => &self.call,
            Lane::Read => &self.read,
        }
    }

    /// The value of this lane, to be changed.
    pub fn of_mut(&mut self, lane: Lane) -> &mut T {
        match lane {
            Lane::Control => &mut self.control,
            Lane::Data => &mut self.data,
            Lane::CatchUp => &mut self.catch_up,
            Lane::Call => &mut self.call,
            Lane::Read => &mut self.read,
        }
    }
}
