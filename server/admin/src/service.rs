//! Dispatches the calls of other brokers that administer the cluster.

use crate::BrokerComponents;
use crate::census::{GetDifferences, GetDisk, GetDistrusted, GetReplicaEnds, Probe};
use crate::controller::{ChangeHolds, ConfirmDeletions, ReadProbe, RecreateCoordinators};
use crate::health::{CheckTlsFiles, GetBlockers, GetCertificates, GetObstacles, GetSharedSettings};
use crate::limits::GetLimits;
use crate::maintenance::{GetHeldTopics, GetRetention};
use crate::membership::RollCall;
use crate::monitor::{GetActivity, GetEventHistory, GetLagHistory, GetSavedSamples};
use crate::repair::compare::{
    ComparePage, GetContents, GetExpiryLimit, GetStateDigest, RepairFrom, ShareDifferences,
};
use crate::repair::diagnose::Diagnose;
use crate::repair::discard::{DiscardEntries, HealAt, SettleLoss};
use crate::repair::recover::InspectReplicas;
use crate::tiering::{
    ChangeLocation, CheckFingerprint, CheckLocation, DiscardOffsets, ForceDiscard, GetTierStatus,
};
use raft::NodeId;
use server_broker::cluster::Register;
use server_broker::data_path::DataPath;
use server_broker::liveness::GetStatus;
use server_broker::peer_service::{PeerServiceOwner, Prepared, RawPeerCall};
use server_broker::routing::{Call, NotServed};
use server_core::error::{Error, ErrorKind};
use uuid::Uuid;

impl PeerServiceOwner for BrokerComponents {
    fn data_path(&self) -> &DataPath {
        &self.data
    }

    fn prepare<'a>(
        &'a self,
        kind: u8,
        raw: &'a RawPeerCall<'_>,
    ) -> Result<Prepared<'a>, NotServed> {
        match kind {
            Register::KIND => {
                let (call, terms) = raw.decode::<Register>()?;
                check_self_registration(&call, raw.from, raw.disk)?;
                Ok(raw.prepare_decoded(&*self.controller, call, terms))
            }
            RecreateCoordinators::KIND => raw.prepare::<RecreateCoordinators>(&*self.controller),
            ConfirmDeletions::KIND => raw.prepare::<ConfirmDeletions>(&*self.controller),
            ChangeHolds::KIND => raw.prepare::<ChangeHolds>(&*self.controller),
            ReadProbe::KIND => raw.prepare::<ReadProbe>(&*self.controller),
            RollCall::KIND => raw.prepare::<RollCall>(&*self.membership),
            GetStatus::KIND => raw.prepare::<GetStatus>(&*self.census),
            GetReplicaEnds::KIND => raw.prepare::<GetReplicaEnds>(&*self.census),
            Probe::KIND => raw.prepare::<Probe>(&*self.census),
            GetDifferences::KIND => raw.prepare::<GetDifferences>(&*self.census),
            GetDistrusted::KIND => raw.prepare::<GetDistrusted>(&*self.census),
            GetDisk::KIND => raw.prepare::<GetDisk>(&*self.census),
            GetBlockers::KIND => raw.prepare::<GetBlockers>(&*self.health),
            GetCertificates::KIND => raw.prepare::<GetCertificates>(&*self.health),
            CheckTlsFiles::KIND => raw.prepare::<CheckTlsFiles>(&*self.health),
            GetSharedSettings::KIND => raw.prepare::<GetSharedSettings>(&*self.health),
            GetObstacles::KIND => raw.prepare::<GetObstacles>(&*self.health),
            GetActivity::KIND => raw.prepare::<GetActivity>(&*self.monitor),
            GetLagHistory::KIND => raw.prepare::<GetLagHistory>(&*self.monitor),
            GetEventHistory::KIND => raw.prepare::<GetEventHistory>(&*self.monitor),
            GetSavedSamples::KIND => raw.prepare::<GetSavedSamples>(&*self.monitor),
            GetHeldTopics::KIND => raw.prepare::<GetHeldTopics>(&*self.holds),
            GetRetention::KIND => raw.prepare::<GetRetention>(&*self.holds),
            GetTierStatus::KIND => raw.prepare::<GetTierStatus>(&*self.tiering),
            DiscardOffsets::KIND => raw.prepare::<DiscardOffsets>(&*self.tiering),
            ForceDiscard::KIND => raw.prepare::<ForceDiscard>(&*self.tiering),
            ChangeLocation::KIND => raw.prepare::<ChangeLocation>(&*self.tiering),
            CheckFingerprint::KIND => raw.prepare::<CheckFingerprint>(&*self.tiering),
            CheckLocation::KIND => raw.prepare::<CheckLocation>(&*self.tiering),
            InspectReplicas::KIND => raw.prepare::<InspectReplicas>(&*self.repairs),
            DiscardEntries::KIND => raw.prepare::<DiscardEntries>(&*self.repairs),
            HealAt::KIND => raw.prepare::<HealAt>(&*self.repairs),
            SettleLoss::KIND => raw.prepare::<SettleLoss>(&*self.repairs),
            ShareDifferences::KIND => raw.prepare::<ShareDifferences>(&*self.repairs),
            GetStateDigest::KIND => raw.prepare::<GetStateDigest>(&*self.repairs),
            GetContents::KIND => raw.prepare::<GetContents>(&*self.repairs),
            GetExpiryLimit::KIND => raw.prepare::<GetExpiryLimit>(&*self.repairs),
            ComparePage::KIND => raw.prepare::<ComparePage>(&*self.repairs),
            RepairFrom::KIND => raw.prepare::<RepairFrom>(&*self.repairs),
            Diagnose::KIND => raw.prepare::<Diagnose>(&*self.repairs),
            GetLimits::KIND => raw.prepare::<GetLimits>(self),
            _ => {
                // The call comes from a newer version during a rolling upgrade, so the error is
                // retriable.
                let message = format!("call of kind {kind} is not known to this version of Ottla");
                Err(Error::new(ErrorKind::NotReady, message).into())
            }
        }
    }

    fn join_trace(&self, trace: u128) {
        self.monitor.join_trace(trace);
    }
}

/// Checks that a broker registers only itself, because other nodes dial the address that it
/// provides.
fn check_self_registration(call: &Register, from: NodeId, disk: Uuid) -> Result<(), Error> {
    if (call.broker.id, call.broker.disk) == (from, disk) {
        return Ok(());
    }
    let message = format!(
        "node {from} tried to register node {} with an ID or disk that is not its own",
        call.broker.id
    );
    tracing::warn!("rejected a registration: {message}");
    Err(Error::new(ErrorKind::InvalidRequest, message))
}
