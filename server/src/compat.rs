//! The names that earlier releases gave to public items. Each module is re-exported by the public
//! module of the same path.
//!
//! Renamed methods are in the `compat` module of the crate that defines their type.

pub(crate) mod broker {
    pub use crate::broker::{
        AppendOptions as AppendTerms, ClusterBootstrap as Founding, Credential as Proof,
        CurrentGroup as GroupNow, LeaderRequirement as WantedLeader,
        LocalAppendResult as AppendedHere, LocalPartition as PartitionHere,
        LocalProduce as ProduceHere, LocalRead as ReadHere, hash_password as hashed,
        record_recovery as note_recovery,
    };
}

pub(crate) mod compaction {
    pub use crate::compaction::{CompactionPolicy as Cleaning, CompactionResult as Swept};
}

pub(crate) mod config {
    pub use crate::config::{
        DECOMPRESSED_BATCH_BYTES_MAX as INFLATED_BATCH_BYTES_MAX, InitialMember as Founder,
    };
}

pub(crate) mod coordinator {
    pub use crate::coordinator::{
        ApplyResult as Answer, HeartbeatOutcome as Beat, MemberReader as Reader,
    };
}

pub(crate) mod coordinator_applied {
    pub use crate::coordinator::applied::ApplyResult as Answer;
}

pub(crate) mod coordinator_assignor {
    pub use crate::coordinator::assignor::{AssignorInput as Demand, elect_assignor as elected};
}

pub(crate) mod coordinator_classic {
    pub use crate::coordinator::classic::{
        ClassicRejection as Refused, JoinOutcome as Joining, JoinResponse as JoinAnswer,
        SyncOutcome as Syncing, SyncResponse as SyncAnswer,
    };
}

pub(crate) mod coordinator_group {
    pub use crate::coordinator::group::{AssignmentBasis as Basis, HeartbeatOutcome as Beat};
}

pub(crate) mod coordinator_leadership {
    pub use crate::coordinator::leadership::MemberReader as Reader;
}

pub(crate) mod coordinator_target {
    pub use crate::coordinator::target::TargetPartitions as Share;
}

pub(crate) mod error {
    pub use crate::error::{ErrorProperties as Row, ExpectedProducerState as Due};
}

pub(crate) mod http {
    pub use crate::http::HostPolicy as Access;
}

pub(crate) mod metadata_command {
    pub use crate::metadata::command::CommandResult as Answer;
}

pub(crate) mod metadata_identity {
    pub use crate::metadata::identity::{
        delete_arrival as forget_arrival, save_arrival as note_arrival, save_peer as note_peer,
    };
}

pub(crate) mod metadata_image {
    pub use crate::metadata::image::wiped_disk_message as wiped_disk;
}

pub(crate) mod metadata_placement {
    pub use crate::metadata::placement::candidates as sites;
}

pub(crate) mod metadata_reconcile {
    pub use crate::metadata::reconcile::{LocalReplicaState as Held, LocalReplicas as Holdings};
}

pub(crate) mod partition {
    pub use crate::partition::{
        PartitionFetchParams as Reading, PartitionFetchResult as Found,
        PartitionReadError as Refused,
    };
    pub use server_core::compat::partition::Replicated;
}

pub(crate) mod producers {
    pub use crate::producers::{
        ClaimResult as Claimed, GapWait as Patience, ProducerChange as Change,
        ProducerCheckpoint as Stored, ProducerMemoryUsage as Remembered,
        ProducerStateManager as Ledger, ProducerSummary as Known, RETAINED_BATCHES as REMEMBERED,
        SequenceRejection as Refusal,
    };
}

pub(crate) mod security {
    pub use crate::security::Permissions as Rights;
}

pub(crate) mod security_certificate {
    pub use crate::security::certificate::{
        CertificateAuthority as Authority, CertificateInfo as Certified,
        IssuedCertificate as Issued,
    };
}

pub(crate) mod security_jwt {
    pub use crate::security::jwt::{
        ExpectedClaims as Expected, InvalidToken as Invalid, VerifiedToken as Signed,
    };
}

pub(crate) mod security_quota {
    pub use crate::security::quota::{DEFAULT_ENTITY as EACH, QuotaKind as Measured};
}

pub(crate) mod security_rights {
    pub use crate::security::rights::Permissions as Rights;
}

pub(crate) mod security_rule {
    pub use crate::security::rule::WILDCARD as EVERY;
}

pub(crate) mod security_tls {
    pub use crate::security::tls::TlsRequirement as Required;
}
