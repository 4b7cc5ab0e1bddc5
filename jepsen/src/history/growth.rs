//! The life of one topic that grows between the attempts of its produce requests.

use serde::{Deserialize, Serialize};

/// A record's value, partition and offset.
pub(crate) type Placed = (u64, u32, u64);

/// The results of a topic's produce requests, and the topic's final contents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Growth {
    /// The acknowledgements of all attempts.
    pub(crate) acknowledged: Vec<Placed>,
    /// The values that an attempt reported as `not_appended`.
    pub(crate) refused: Vec<u64>,
    pub(crate) stored: Vec<Placed>,
}
