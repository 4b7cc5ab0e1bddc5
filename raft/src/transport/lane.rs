//! Lanes: separate connections between a pair of nodes, one per traffic class, so that the classes never block each
//! other.

/// The traffic class of a request, which selects its connection. A slow request never delays another lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Votes, heartbeats, leadership transfer: small and urgent.
    Control,
    /// `AppendEntries` with payload, and snapshot markers.
    Data,
    /// `AppendEntries` for lagging replicas, so that live records do not queue behind catch-up traffic.
    CatchUp,
    /// Calls of the upper layers: forwarded produce requests, changes and status queries.
    Call,
    /// Read-only calls of the upper layers, which may wait for a long time. They do not use the request slots that
    /// writes need, and cancelling one also cancels it on the remote node.
    Read,
}

impl Lane {
    /// The list of all lanes.
    pub const ALL: [Self; 5] = [Self::Control, Self::Data, Self::CatchUp, Self::Call, Self::Read];

    /// Returns the byte that identifies the lane in the handshake.
    pub(super) fn code(self) -> u8 {
        match self {
            Self::Control => 1,
            Self::Data => 2,
            Self::Call => 3,
            Self::Read => 4,
            Self::CatchUp => 5,
        }
    }

    /// Returns the lane that carries this lane's calls while it is not connected.
    pub(super) fn stand_in(self) -> Option<Self> {
        match self {
            Self::Control | Self::Data | Self::Call => None,
            Self::CatchUp => Some(Self::Data),
            Self::Read => Some(Self::Call),
        }
    }

    /// Returns the lane that a handshake byte identifies.
    pub(super) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|lane| lane.code() == code)
    }
}

/// One value for each lane.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PerLane<T> {
    /// The value for [`Lane::Control`].
    pub control: T,
    /// The value for [`Lane::Data`].
    pub data: T,
    /// The value for [`Lane::CatchUp`].
    pub catch_up: T,
    /// The value for [`Lane::Call`].
    pub call: T,
    /// The value for [`Lane::Read`].
    pub read: T,
}

impl<T> PerLane<T> {
    /// Creates the values by calling `make` for each lane.
    pub fn from_fn(mut make: impl FnMut(Lane) -> T) -> Self {
        Self {
            control: make(Lane::Control),
            data: make(Lane::Data),
            catch_up: make(Lane::CatchUp),
            call: make(Lane::Call),
            read: make(Lane::Read),
        }
    }

    /// Returns the value for `lane`.
    pub fn of(&self, lane: Lane) -> &T {
        match lane {
            Lane::Control => &self.control,
            Lane::Data => &self.data,
            Lane::CatchUp => &self.catch_up,
            Lane::Call => &self.call,
            Lane::Read => &self.read,
        }
    }

    /// Returns a mutable reference to the value for `lane`.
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
