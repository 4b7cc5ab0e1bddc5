//! Audit log entries for the Kafka protocol: logins, administrative requests, and all denied
//! requests.

use super::state::Client;
use protocol::kafka::{self as api, Request};
use server_broker::AuditOutcome;
use server_core::security::{Operation, ResourceKind};
use std::sync::atomic::Ordering;

/// The administrative APIs, which are audited even when they are allowed.
const ADMIN_APIS: [i16; 17] = [
    api::create_topics::Request::KEY,
    api::delete_topics::Request::KEY,
    api::delete_records::Request::KEY,
    api::create_partitions::Request::KEY,
    api::alter_configs::Request::KEY,
    api::incremental_alter_configs::Request::KEY,
    api::delete_groups::Request::KEY,
    api::offset_delete::Request::KEY,
    api::alter_share_group_offsets::Request::KEY,
    api::delete_share_group_offsets::Request::KEY,
    api::elect_leaders::Request::KEY,
    api::alter_partition_reassignments::Request::KEY,
    api::unregister_broker::Request::KEY,
    api::create_acls::Request::KEY,
    api::delete_acls::Request::KEY,
    api::alter_user_scram_credentials::Request::KEY,
    api::alter_client_quotas::Request::KEY,
];

impl Client {
    /// Audits an authorization decision for the current request if necessary, and returns the
    /// decision.
    pub(super) fn audit_decision(
        &self,
        operation: Operation,
        kind: ResourceKind,
        name: &str,
        is_allowed: bool,
    ) -> bool {
        let key = self.current_api.load(Ordering::Relaxed);
        if !is_allowed || ADMIN_APIS.contains(&key) {
            let request = api::find_api(key).map_or("unknown", |api| api.name);
            let outcome = if is_allowed { AuditOutcome::Allowed } else { AuditOutcome::Denied };
            self.audit(format!("{request}: {operation:?} on {kind:?} {name}"), outcome);
        }
        is_allowed
    }

    /// Audits a SASL exchange if it has ended.
    pub(super) fn audit_login(&self) {
        if self.login.is_challenged() {
            return;
        }
        let has_failed = self.login.has_failed() || self.login.is_postponed();
        let outcome = if has_failed { AuditOutcome::Denied } else { AuditOutcome::Done };
        self.audit(api::sasl_authenticate::Request::NAME.to_owned(), outcome);
    }

    fn audit(&self, action: String, outcome: AuditOutcome) {
        self.broker().access().audit((&self.login.user(), self.ip), "kafka", action, outcome);
    }
}
