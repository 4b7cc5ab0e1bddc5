//! The share group APIs (KIP-932). A share group is a queue, so its consumers and HTTP workers take
//! the same records.
//!
//! ```text
//!   on the group's coordinator             on the leaders of the partitions
//!     heartbeat  membership, assignment      records           `ShareFetch` and `ShareAcknowledge`
//!     groups     describe, list, delete        ├── acknowledgements  settles records
//!     offsets    start offsets                 ├── acquire           locks records, with a long poll
//!                                              └── partitions        finds leaders, and collects the results
//! ```

mod acknowledgements;
mod acquire;
pub(crate) mod groups;
pub(crate) mod heartbeat;
pub(crate) mod offsets;
mod partitions;
pub(crate) mod records;

use crate::errors;
use crate::state::Client;
use protocol::kafka::ErrorCode;
use server_broker::ClassicError;
use server_core::coordinator::GroupName;
use server_core::coordinator::share::ShareGroups;
use server_core::error::Error;
use server_core::security::Operation;
use std::time::Duration;

/// The timeout for changing the definition of a queue.
const EDIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The error code and message of a failed request, or of a part of one.
type ShareError = (ErrorCode, String);

/// Checks that the client may perform `operation` on a share group.
pub(crate) fn authorize(
    client: &Client,
    name: &str,
    operation: Operation,
) -> Result<GroupName, ShareError> {
    client.authorize_group(name, operation).map_err(|code| {
        (code, format!("invalid or unauthorized group {:?}", format!("{name:.60}")))
    })
}

/// Runs `work` with the share groups and the session time of a group's coordinator, which must be
/// this node.
async fn on_coordinator<T>(
    client: &Client,
    group: &GroupName,
    work: impl FnOnce(&mut ShareGroups, std::time::Instant) -> T,
) -> Result<T, ShareError> {
    client.broker().groups().with_share_groups(group, work).await.map_err(|error| {
        if let ClassicError::Failed(error) = error {
            return coordinator_error(error);
        }
        (errors::of_group(&error), format!("this broker does not coordinate group {group}"))
    })
}

fn coordinator_error(error: Error) -> ShareError {
    (errors::of_coordinator(&error), error.message)
}

/// Returns the `error_code` and `error_message` fields of a response, and counts the error.
fn error_fields(client: &Client, api: &'static str, error: ShareError) -> (i16, Option<String>) {
    let (code, message) = error;
    client.state.metrics.record_error(api, code);
    (code.0, Some(message))
}
