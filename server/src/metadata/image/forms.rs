//! Earlier forms of an image, as they stand in checkpoints.

use super::{Image, Placement, Relocation, Topic};
use crate::config::ClusterSettings;
use crate::metadata::access::AccessTable;
use crate::metadata::level::Software;
use crate::metadata::registration::{BrokerState, Listeners, Registration};
use protocol::TopicName;
use raft::NodeId;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use storage::GroupId;
use storage::codec::decode;
use uuid::Uuid;

/// The first form of an image.
#[derive(Deserialize)]
struct First {
    revision: u64,
    cluster: Uuid,
    brokers: BTreeMap<NodeId, Registration>,
    topics: BTreeMap<TopicName, Arc<Topic>>,
    next_group: GroupId,
    coordinators: Vec<Placement>,
}

impl From<First> for Image {
    fn from(first: First) -> Self {
        let First { revision, cluster, brokers, topics, next_group, coordinators } = first;
        Self { revision, cluster, brokers, topics, next_group, coordinators, ..Self::default() }
    }
}

/// The form of an image with a feature level and the versions of the brokers.
#[derive(Deserialize)]
struct Second {
    first: First,
    software: Software,
    versions: BTreeMap<NodeId, Software>,
}

impl From<Second> for Image {
    fn from(Second { first, software, versions }: Second) -> Self {
        Self { software, versions, ..first.into() }
    }
}

/// The form of an image with the listeners of the brokers.
#[derive(Deserialize)]
struct Third {
    second: Second,
    listeners: BTreeMap<NodeId, Listeners>,
}

impl From<Third> for Image {
    fn from(Third { second, listeners }: Third) -> Self {
        Self { listeners, ..second.into() }
    }
}

/// The form of an image with moves and the states of brokers.
#[derive(Deserialize)]
struct Fourth {
    third: Third,
    relocations: BTreeMap<GroupId, Relocation>,
    states: BTreeMap<NodeId, BrokerState>,
    removed: BTreeMap<NodeId, Uuid>,
}

impl From<Fourth> for Image {
    fn from(Fourth { third, relocations, states, removed }: Fourth) -> Self {
        Self { relocations, states, removed, ..third.into() }
    }
}

/// The form of an image with users and access rules.
#[derive(Deserialize)]
struct Fifth {
    fourth: Fourth,
    access: Arc<AccessTable>,
}

impl From<Fifth> for Image {
    fn from(Fifth { fourth, access }: Fifth) -> Self {
        Self { access, ..fourth.into() }
    }
}

/// The form of an image with settings of the cluster.
#[derive(Deserialize)]
struct Sixth {
    fifth: Fifth,
    settings: ClusterSettings,
}

impl From<Sixth> for Image {
    fn from(Sixth { fifth, settings }: Sixth) -> Self {
        Self { settings, ..fifth.into() }
    }
}

impl Image {
    /// Reads an image of an earlier form; `None` if it is none.
    pub(super) fn decode_earlier(form: u8, bytes: &[u8]) -> io::Result<Option<Self>> {
        Ok(Some(match form {
            1 => decode::<First>(bytes)?.into(),
            2 => decode::<Second>(bytes)?.into(),
            3 => decode::<Third>(bytes)?.into(),
            4 => decode::<Fourth>(bytes)?.into(),
            5 => decode::<Fifth>(bytes)?.into(),
            6 => decode::<Sixth>(bytes)?.into(),
            _ => return Ok(None),
        }))
    }
}
