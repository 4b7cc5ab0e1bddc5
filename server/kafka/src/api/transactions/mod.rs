//! The transaction APIs. The version of each request selects the protocol: in the first, clients
//! add partitions and groups explicitly; in the second (KIP-890), writes add them and every
//! transaction has its own epoch.

pub(crate) mod describe;
pub(crate) mod offsets;
pub(crate) mod producer;
pub(crate) mod writes;

use crate::state::Client;
use protocol::kafka::ErrorCode;
use server_core::security::Operation;
use server_core::transaction::{Protocol, TransactionalId};

/// Returns the protocol of a request, given the first version of its API that uses the second
/// protocol.
const fn protocol_of(version: i16, second_protocol_since: i16) -> Protocol {
    if version >= second_protocol_since { Protocol::V2 } else { Protocol::V1 }
}

/// Checks that the client may act as the producer of a transactional id, and returns the validated
/// id.
fn authorize_producer(client: &Client, id: &str) -> Result<TransactionalId, ErrorCode> {
    let id = client.authorize_transactional_id(id, Operation::Write)?;
    // A client that took over an internal id would fence the HTTP requests that use it.
    if id.is_internal() { Err(ErrorCode::INVALID_REQUEST) } else { Ok(id) }
}
