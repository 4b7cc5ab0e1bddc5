//! Cluster metadata.

pub use server_core::metadata::{
    AccessTable, BrokerState, Command, Cursor, Epochs, IMAGE_BYTES_MAX, Identity, Image, Listeners,
    METADATA_GROUP, MetadataMachine, Move, MoveCause, NewPlacement, Origin, OriginChange,
    Placement, Queue, QueueTopic, Refusal, Registration, Settings, Software, Topic, User,
    UserChange,
};

/// Users, tokens, ACLs and quotas.
pub mod access {
    pub use server_core::metadata::access::{AccessTable, User, UserChange};
}

/// The commands replicated in the metadata group (group 0).
pub mod command {
    pub use server_core::metadata::command::{
        Command, CommandResult, MoveCause, NewPlacement, Refusal,
    };
}

/// Node-local state in the data directory.
pub mod identity {
    pub use server_core::metadata::identity::{
        Arrival, Identity, arrivals, delete_arrival, peers, save_arrival, save_peer,
    };
}

/// The metadata image.
pub mod image {
    pub use server_core::metadata::image::{Image, Move, Placement, Topic, wiped_disk_message};
}

/// The feature level of the cluster, which determines the metadata commands and formats that all
/// its nodes understand.
pub mod level {
    pub use server_core::metadata::level::Software;
}

/// The state machine of the metadata group (group 0), which publishes each image to the rest of the
/// process.
pub mod machine {
    pub use server_core::metadata::machine::MetadataMachine;
}

/// The origins of topics that are copies.
pub mod origin {
    pub use server_core::metadata::origin::{Epochs, Origin, OriginChange, Origins};
}

/// Assigns the replicas of new partitions to brokers, as a pure function.
pub mod placement {
    pub use server_core::metadata::placement::{Candidate, Load, candidates, place, successor};
}

/// The definitions of queues.
pub mod queue {
    pub use server_core::metadata::queue::{Cursor, Queue, QueueTopic};
}

/// Compares a node's replicas with those that the image assigns to it, and plans the changes, as a
/// pure function.
pub mod reconcile {
    pub use server_core::metadata::reconcile::{LocalReplicaState, LocalReplicas, Plan};
}

/// The registration of a broker.
pub mod registration {
    pub use server_core::metadata::registration::{BrokerState, Listeners, Registration};
}

/// Topic settings.
pub mod settings {
    pub use server_core::metadata::settings::{
        BATCH_BYTES_MAX, Setting, Settings, TABLE, TimestampBounds, TimestampType, Tuning, check,
        check_together, is_satisfied,
    };
}
