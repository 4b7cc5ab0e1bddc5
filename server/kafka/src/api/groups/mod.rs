//! The consumer group APIs: coordinator lookup, membership and committed offsets.

pub(crate) mod consumer_heartbeat;
pub(crate) mod describe;
pub(crate) mod members;
pub(crate) mod offsets;

use crate::errors;
use crate::lookup::Address;
use crate::state::Client;
use protocol::kafka::ErrorCode;
use protocol::kafka::find_coordinator::{Coordinator, Request, Response};
use server_core::security::Operation;

/// The coordinator key types in the Kafka protocol: consumer groups, transactional ids and share
/// group state.
const KEY_TYPE_GROUP: i8 = 0;
const KEY_TYPE_TRANSACTION: i8 = 1;
const KEY_TYPE_SHARE: i8 = 2;

/// Handles a `FindCoordinator` request.
pub(crate) async fn find_coordinator(client: &Client, version: i16, request: Request) -> Response {
    let keys = if version >= 4 { request.coordinator_keys } else { vec![request.key] };
    let mut coordinators = Vec::with_capacity(keys.len());
    for key in keys {
        coordinators.push(match coordinator_address(client, request.key_type, &key).await {
            Ok(Address { node: node_id, host, port, .. }) => {
                Coordinator { key, node_id, host, port, ..Coordinator::default() }
            }
            Err((error, message)) => Coordinator {
                key,
                node_id: -1,
                port: -1,
                error_code: error.0,
                error_message: message,
                ..Coordinator::default()
            },
        });
    }
    if version >= 4 {
        return Response { coordinators, ..Response::default() };
    }
    let Coordinator { node_id, host, port, error_code, error_message, .. } =
        coordinators.pop().unwrap_or_default();
    Response { node_id, host, port, error_code, error_message, ..Response::default() }
}

async fn coordinator_address(
    client: &Client,
    key_type: i8,
    key: &str,
) -> Result<Address, (ErrorCode, Option<String>)> {
    let transactions = client.broker().transactions();
    let coordinator = match key_type {
        KEY_TYPE_GROUP => {
            let name = client.authorize_group(key, Operation::Describe);
            let name = name.map_err(|error| (error, None))?;
            client.broker().groups().find_coordinator(&name).await
        }
        KEY_TYPE_TRANSACTION => {
            let id = client.authorize_transactional_id(key, Operation::Describe);
            let id = id.map_err(|error| (error, None))?;
            transactions.find_coordinator(&id).await
        }
        KEY_TYPE_SHARE => {
            let message = "partition leaders keep the state of share groups".to_owned();
            return Err((ErrorCode::UNSUPPORTED_VERSION, Some(message)));
        }
        _ => {
            let message = format!("unknown coordinator key type {key_type}");
            return Err((ErrorCode::INVALID_REQUEST, Some(message)));
        }
    };
    let coordinator =
        coordinator.map_err(|error| (errors::of_coordinator(&error), Some(error.message)))?;
    let image = client.broker().cluster().metadata();
    let address = coordinator.and_then(|coordinator| client.address(&image, coordinator));
    address.ok_or((ErrorCode::COORDINATOR_NOT_AVAILABLE, None))
}
