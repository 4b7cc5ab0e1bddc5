//! Connection classes: a pair of nodes has separate connections, one per traffic class, so that the
//! classes never block each other.

const CORES_PER_DATA_CONNECTION: usize = 4;
const DATA_CONNECTIONS_MAX: u8 = 8;

/// The traffic class of a request, which selects its connection. A slow request never delays
/// another class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConnectionClass {
    /// Votes, heartbeats, leadership transfer: small and urgent.
    Control,
    /// `AppendEntries` with payload, and snapshot markers.
    Data,
    /// `AppendEntries` for lagging replicas, so that live records do not queue behind catch-up
    /// traffic.
    CatchUp,
    /// Calls of the upper layers: forwarded produce requests, changes and status queries.
    Call,
    /// Read-only calls of the upper layers, which may wait for a long time. They do not use the
    /// request slots that writes need, and cancelling one also cancels it on the remote node.
    Read,
}

impl ConnectionClass {
    /// All connection classes.
    pub const ALL: [Self; 5] = [Self::Control, Self::Data, Self::CatchUp, Self::Call, Self::Read];

    /// Returns the byte that identifies the class in the handshake.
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
    pub(super) fn fallback(self) -> Option<Self> {
        match self {
            Self::Control | Self::Data | Self::Call => None,
            Self::CatchUp => Some(Self::Data),
            Self::Read => Some(Self::Call),
        }
    }

    /// Returns the class that a handshake byte identifies.
    pub(super) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.code() == code)
    }
}

/// The byte that identifies a connection in the handshake: its class or, for a further data
/// connection, its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ConnectionCode(pub(super) u8);

impl ConnectionCode {
    const EXTRA_DATA_BASE: u8 = 0x10;

    /// Returns the code of the data connection `number`, where the first one has the number 0.
    pub(super) fn extra_data(number: u8) -> Self {
        Self(Self::EXTRA_DATA_BASE + number)
    }

    pub(super) fn is_extra_data(self) -> bool {
        (1..DATA_CONNECTIONS_MAX).any(|number| self == Self::extra_data(number))
    }

    pub(super) fn class(self) -> Option<ConnectionClass> {
        if self.is_extra_data() {
            Some(ConnectionClass::Data)
        } else {
            ConnectionClass::from_code(self.0)
        }
    }
}

impl From<ConnectionClass> for ConnectionCode {
    fn from(class: ConnectionClass) -> Self {
        Self(class.code())
    }
}

/// Returns the number of data connections that a node with `cores` cores opens to each peer. More
/// connections share fewer frames, so a small node has one.
pub(super) fn data_connections(cores: usize) -> u8 {
    let wanted = u8::try_from(cores.div_ceil(CORES_PER_DATA_CONNECTION)).unwrap_or(u8::MAX);
    wanted.clamp(1, DATA_CONNECTIONS_MAX)
}

/// One value for each connection class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PerClass<T> {
    /// The value for [`ConnectionClass::Control`].
    pub control: T,
    /// The value for [`ConnectionClass::Data`].
    pub data: T,
    /// The value for [`ConnectionClass::CatchUp`].
    pub catch_up: T,
    /// The value for [`ConnectionClass::Call`].
    pub call: T,
    /// The value for [`ConnectionClass::Read`].
    pub read: T,
}

impl<T> PerClass<T> {
    /// Creates the values by calling `make` for each class.
    pub fn from_fn(mut make: impl FnMut(ConnectionClass) -> T) -> Self {
        Self {
            control: make(ConnectionClass::Control),
            data: make(ConnectionClass::Data),
            catch_up: make(ConnectionClass::CatchUp),
            call: make(ConnectionClass::Call),
            read: make(ConnectionClass::Read),
        }
    }

    /// Returns the value for `class`.
    pub fn of(&self, class: ConnectionClass) -> &T {
        match class {
            ConnectionClass::Control => &self.control,
            ConnectionClass::Data => &self.data,
            ConnectionClass::CatchUp => &self.catch_up,
            ConnectionClass::Call => &self.call,
            ConnectionClass::Read => &self.read,
        }
    }

    /// Returns a mutable reference to the value for `class`.
    pub fn of_mut(&mut self, class: ConnectionClass) -> &mut T {
        match class {
            ConnectionClass::Control => &mut self.control,
            ConnectionClass::Data => &mut self.data,
            ConnectionClass::CatchUp => &mut self.catch_up,
            ConnectionClass::Call => &mut self.call,
            ConnectionClass::Read => &mut self.read,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_data_connections_follow_the_cores_and_have_distinct_codes() {
        assert_eq!([1, 4, 5, 32, 4096].map(data_connections), [1, 1, 2, 8, 8]);
        for number in 1..DATA_CONNECTIONS_MAX {
            let code = ConnectionCode::extra_data(number);
            assert_eq!(
                (code.class(), ConnectionClass::from_code(code.0)),
                (Some(ConnectionClass::Data), None)
            );
        }
        assert_eq!(ConnectionCode::extra_data(DATA_CONNECTIONS_MAX).class(), None);
    }
}
