//! Ensures that all brokers use the same location for tiered storage.
//!
//! Before the first topic is tiered, every live broker must read a probe that the controller has
//! just written. The controller then writes the cluster's marker, by which brokers recognize the
//! location from then on.
//!
//! All paths begin with the cluster id, so two clusters in one location never touch each other's
//! objects.

use super::Controller;
use bytes::Bytes;
use futures::future::try_join_all;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Command, Image, METADATA_GROUP, Settings};
use server_core::tier::{MARKER_FILE, ObjectError};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

const MARKER_TEXT: &[u8] =
    b"The tiered storage of an Ottla controller. Its brokers need this object.\n";
/// The time limit of a probe, during which other metadata changes wait.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks a broker to read the probe with this id.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ReadProbe(Uuid);

declare_call!(ReadProbe => (), 150, Safe);

plain_messages!(ReadProbe);

pub(crate) fn marker_path(image: &Image) -> String {
    format!("{}/{MARKER_FILE}", image.cluster())
}

fn probe_path(image: &Image, id: Uuid) -> String {
    format!("{}/probe-{id}", image.cluster())
}

pub(crate) fn has_tiered_topic(image: &Image) -> bool {
    image.topics().any(|(_, topic)| topic.settings.is_tiered())
}

/// Checks the location on the controller, if a command makes the first topic tiered. Later topics
/// do not depend on it.
pub(crate) async fn prepare_location(
    controller: &Controller,
    command: &Command,
    deadline: Instant,
) -> Result<(), Error> {
    let Controller { router, replicas, .. } = controller;
    let image = router.image();
    if !enables_tiering(command) || has_tiered_topic(&image) {
        return Ok(());
    }
    let remote = replicas.remote_tier();
    let deadline = deadline.min(Instant::now() + PROBE_TIMEOUT);
    let id = Uuid::new_v4();
    let path = probe_path(&image, id);
    let write = |path: String| async move {
        let written = remote.put(&path, vec![Bytes::from_static(MARKER_TEXT)]).await;
        written.map_err(|error| refusal(router.id(), remote.has_store(), &error))
    };
    let read_on = |broker: NodeId| async move {
        match router.call_broker(broker, METADATA_GROUP, ReadProbe(id), deadline).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(NotServed::Failed(error))) => Err(error),
            Ok(Err(_)) | Err(_) => Err(no_response(&format!("broker {broker}"))),
        }
    };
    // A broker that has just started does not count as alive yet, but it must be able to read the
    // location too.
    let others = image.brokers().map(|it| it.id).filter(|id| {
        *id != router.id() && router.node().reachable(*id).is_ok() && !router.node().is_silent(*id)
    });
    let others: Vec<_> = others.map(read_on).collect();
    let probe = async {
        write(path.clone()).await?;
        let read = tokio::try_join!(read_probe(controller, id), try_join_all(others));
        let listed = remote.directories(&image.cluster().to_string()).await;
        let deleted = remote.delete(&path).await;
        read?;
        // Without these permissions, retention and the deletion of a topic would erase nothing.
        for (action, error) in [("list", listed.err()), ("delete", deleted.err())] {
            if let Some(error) = error {
                let error =
                    ObjectError::Unavailable(format!("it cannot {action} objects: {error}"));
                return Err(refusal(router.id(), true, &error));
            }
        }
        write(marker_path(&image)).await
    };
    timeout_at(deadline, probe).await.map_err(|_elapsed| no_response("the location"))?
}

fn enables_tiering(command: &Command) -> bool {
    if let Command::CreateTopic { settings, .. } | Command::CreateCopy { settings, .. } = command {
        return Settings::of(settings.clone()).is_tiered();
    }
    matches!(command, Command::AlterTopic { changes, .. } if Settings::default().with(changes).is_tiered())
}

async fn read_probe(controller: &Controller, id: Uuid) -> Result<(), Error> {
    let Controller { router, replicas, .. } = controller;
    let remote = replicas.remote_tier();
    let read = remote.check_exists(&probe_path(&router.image(), id)).await;
    read.map_err(|error| refusal(router.id(), remote.has_store(), &error))
}

fn refusal(broker: NodeId, has_location: bool, error: &ObjectError) -> Error {
    let (kind, reason) = match error {
        _ if !has_location => (ErrorKind::InvalidSettings, "has no --tier-location".to_owned()),
        ObjectError::Missing => {
            let reason =
                "does not see the controller's objects; all brokers need the same --tier-location";
            (ErrorKind::InvalidSettings, reason.to_owned())
        }
        ObjectError::Damaged(_) | ObjectError::Unavailable(_) => {
            (ErrorKind::BrokerUnavailable, format!("cannot use its --tier-location: {error}"))
        }
    };
    Error::new(kind, format!("remote.storage.enable=true: broker {broker} {reason}"))
}

fn no_response(subject: &str) -> Error {
    let message = format!(
        "remote.storage.enable=true: {subject} did not respond to the check of --tier-location"
    );
    Error::new(ErrorKind::BrokerUnavailable, message)
}

impl Serve<ReadProbe> for Controller {
    async fn serve(&self, _: &Target, call: ReadProbe, _: Instant) -> Result<(), NotServed> {
        Ok(read_probe(self, call.0).await?)
    }
}
