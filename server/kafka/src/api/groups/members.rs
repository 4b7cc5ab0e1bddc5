//! Members of classic groups: `JoinGroup`, `SyncGroup`, `Heartbeat`, `LeaveGroup`.

use crate::errors;
use crate::state::Client;
use bytes::Bytes;
use protocol::kafka::{ErrorCode, heartbeat, join_group, leave_group, sync_group};
use server_broker::ClassicSession;
use server_core::coordinator::ClassicMember;
use server_core::coordinator::classic::{
    JoinOutcome, JoinRequest, JoinResponse, LeaveRequest, SyncRequest,
};
use server_core::security::Operation;
use uuid::Uuid;

/// The maximum number of characters of a client id that are stored and used as the prefix of the
/// member id.
const CLIENT_ID_CHARS_MAX: usize = 100;

/// Handles a `JoinGroup` request. The response is sent once the join phase is complete.
pub(crate) async fn join(
    client: &Client,
    version: i16,
    request: join_group::Request,
) -> join_group::Response {
    use join_group::{Response, ResponseMember};
    let member_id = request.member_id.clone();
    let protocol_type = request.protocol_type.clone();
    let error_response = |error: ErrorCode, member_id: String| {
        client.state.metrics.record_error("JoinGroup", error);
        // The protocol name is not nullable before version 7, so send an empty string.
        let protocol_name = (version < 7).then(String::new);
        Response { error_code: error.0, member_id, protocol_name, ..Response::default() }
    };
    let name = match client.authorize_group(&request.group_id, Operation::Read) {
        Ok(name) => name,
        Err(error) => return error_response(error, member_id),
    };
    let join = join_request(client, version, request);
    match client.broker().groups().join_classic(&name, join).await {
        Ok(JoinOutcome::Answer(joined)) => {
            let JoinResponse { member_id, generation, protocol, leader, members, skip_assignment } =
                joined;
            let members = members.into_iter().map(|(member_id, group_instance_id, metadata)| {
                ResponseMember { member_id, group_instance_id, metadata: metadata.into() }
            });
            Response {
                generation_id: generation,
                protocol_type: Some(protocol_type),
                protocol_name: Some(protocol),
                leader,
                skip_assignment,
                member_id,
                members: members.collect(),
                ..Response::default()
            }
        }
        Ok(JoinOutcome::IdRequired(id) | JoinOutcome::Waits(id)) => {
            error_response(ErrorCode::MEMBER_ID_REQUIRED, id)
        }
        Err(error) => error_response(errors::of_group(&error), member_id),
    }
}

fn join_request(client: &Client, version: i16, request: join_group::Request) -> JoinRequest {
    let milliseconds = |ms: i32| u32::try_from(ms).unwrap_or(0);
    let session_timeout_ms = milliseconds(request.session_timeout_ms);
    let rebalance_timeout_ms = match request.rebalance_timeout_ms {
        // Version 0 has no rebalance timeout.
        ms if ms <= 0 => session_timeout_ms,
        ms => milliseconds(ms),
    };
    let protocols =
        request.protocols.into_iter().map(|it| (it.name, it.metadata.to_vec())).collect();
    let client_id = client.client_id();
    let client_id: String = client_id.chars().take(CLIENT_ID_CHARS_MAX).collect();
    JoinRequest {
        member_id: request.member_id,
        member: ClassicMember {
            instance: request.group_instance_id,
            client_id: client_id.clone(),
            client_host: format!("/{}", client.host),
            session_timeout_ms,
            rebalance_timeout_ms,
            protocols,
            assignment: Vec::new(),
        },
        protocol_type: request.protocol_type,
        needs_id: version >= 4,
        may_skip: version >= 9,
        new_id: format!("{client_id}-{}", Uuid::new_v4()),
    }
}

/// Handles a `SyncGroup` request. The response is sent once the group leader's assignment is
/// stored.
pub(crate) async fn sync(
    client: &Client,
    _: i16,
    request: sync_group::Request,
) -> sync_group::Response {
    use sync_group::Response;
    let sync = SyncRequest {
        member_id: request.member_id,
        instance: request.group_instance_id,
        generation: request.generation_id,
        protocol: (request.protocol_type, request.protocol_name),
        assignments: request
            .assignments
            .into_iter()
            .map(|it| (it.member_id, it.assignment.to_vec()))
            .collect(),
    };
    let result = match client.authorize_group(&request.group_id, Operation::Read) {
        Ok(name) => {
            let result = client.broker().groups().sync_classic(&name, sync).await;
            result.map_err(|error| errors::of_group(&error))
        }
        Err(error) => Err(error),
    };
    match result {
        Ok(response) => Response {
            protocol_type: Some(response.protocol_type),
            protocol_name: Some(response.protocol),
            assignment: Bytes::from(response.assignment),
            ..Response::default()
        },
        Err(error) => {
            client.state.metrics.record_error("SyncGroup", error);
            Response { error_code: error.0, ..Response::default() }
        }
    }
}

/// Handles a `Heartbeat` request.
pub(crate) async fn heartbeat(
    client: &Client,
    _: i16,
    request: heartbeat::Request,
) -> heartbeat::Response {
    let heartbeat::Request { group_id, generation_id, member_id, group_instance_id } = request;
    let result = match client.authorize_group(&group_id, Operation::Read) {
        Ok(name) => {
            let instance = group_instance_id.as_deref();
            let member = ClassicSession { id: &member_id, instance, generation: generation_id };
            let result = client.broker().groups().heartbeat_classic(&name, member).await;
            result.map_err(|error| errors::of_group(&error))
        }
        Err(error) => Err(error),
    };
    heartbeat::Response {
        error_code: result.err().map_or(0, |error| error.0),
        ..heartbeat::Response::default()
    }
}

/// Handles a `LeaveGroup` request.
pub(crate) async fn leave(
    client: &Client,
    version: i16,
    request: leave_group::Request,
) -> leave_group::Response {
    use leave_group::{MemberIdentity, MemberResponse, Response};
    let members = if version >= 3 {
        request.members
    } else {
        vec![MemberIdentity { member_id: request.member_id, ..MemberIdentity::default() }]
    };
    let leave_requests: Vec<LeaveRequest> = members
        .iter()
        .map(|member| LeaveRequest {
            member_id: member.member_id.clone(),
            instance: member.group_instance_id.clone(),
        })
        .collect();
    let outcome = match client.authorize_group(&request.group_id, Operation::Read) {
        Ok(name) => {
            let outcome = client.broker().groups().leave_classic(&name, &leave_requests).await;
            outcome.map_err(|error| errors::of_group(&error))
        }
        Err(error) => Err(error),
    };
    let outcome = match outcome {
        Ok(outcome) => outcome,
        Err(error) => return Response { error_code: error.0, ..Response::default() },
    };
    let code = |outcome: &Result<String, _>| {
        outcome.as_ref().err().map_or(0, |it| errors::of_rejection(*it).0)
    };
    if version < 3 {
        let error_code = outcome.first().map_or(0, code);
        return Response { error_code, ..Response::default() };
    }
    let members = members.into_iter().zip(&outcome).map(|(member, outcome)| MemberResponse {
        error_code: code(outcome),
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
    });
    Response { members: members.collect(), ..Response::default() }
}
