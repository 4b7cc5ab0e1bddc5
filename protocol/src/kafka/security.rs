//! The APIs for authentication, users, ACLs and quotas.

use super::message::apis;

apis! {
    /// Selects the SASL mechanism with which the client will authenticate.
    sasl_handshake = 17 SaslHandshake 0..=1, flexible i16::MAX => {
        Request {
            _ => mechanism: String,
        }
        Response {
            _ => error_code: i16,
            _ => mechanisms: Vec<String>,
        }
    }

    /// Performs one step of the SASL authentication exchange.
    sasl_authenticate = 36 SaslAuthenticate 0..=2, flexible 2 => {
        Request {
            _ => auth_bytes: Bytes,
        }
        Response {
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => auth_bytes: Bytes,
            1.. => session_lifetime_ms: i64,
        }
    }

    /// Creates one or more ACLs.
    create_acls = 30 CreateAcls 1..=3, flexible 2 => {
        Request {
            _ => creations: Vec<AclCreation>,
        }
        AclCreation {
            _ => resource_type: i8,
            _ => resource_name: String,
            _ => resource_pattern_type: i8 = 3,
            _ => principal: String,
            _ => host: String,
            _ => operation: i8,
            _ => permission_type: i8,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => results: Vec<AclCreationResult>,
        }
        AclCreationResult {
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
    }

    /// Deletes the ACLs that match the filters.
    delete_acls = 31 DeleteAcls 1..=3, flexible 2 => {
        Request {
            _ => filters: Vec<DeleteAclsFilter>,
        }
        DeleteAclsFilter {
            _ => resource_type_filter: i8,
            _ => resource_name_filter: Option<String>,
            _ => pattern_type_filter: i8 = 3,
            _ => principal_filter: Option<String>,
            _ => host_filter: Option<String>,
            _ => operation: i8,
            _ => permission_type: i8,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => filter_results: Vec<DeleteAclsFilterResult>,
        }
        DeleteAclsFilterResult {
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => matching_acls: Vec<DeleteAclsMatchingAcl>,
        }
        DeleteAclsMatchingAcl {
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => resource_type: i8,
            _ => resource_name: String,
            _ => pattern_type: i8 = 3,
            _ => principal: String,
            _ => host: String,
            _ => operation: i8,
            _ => permission_type: i8,
        }
    }

    /// Lists the users that have SCRAM credentials, with their mechanisms and iteration counts.
    describe_user_scram_credentials = 50 DescribeUserScramCredentials 0..=0, flexible 0 => {
        Request {
            _ => users: Option<Vec<UserName>>,
        }
        UserName {
            _ => name: String,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => results: Vec<DescribeUserScramCredentialsResult>,
        }
        DescribeUserScramCredentialsResult {
            _ => user: String,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => credential_infos: Vec<CredentialInfo>,
        }
        CredentialInfo {
            _ => mechanism: i8,
            _ => iterations: i32,
        }
    }

    /// Sets and deletes SCRAM credentials. The client sends passwords already salted and hashed.
    alter_user_scram_credentials = 51 AlterUserScramCredentials 0..=0, flexible 0 => {
        Request {
            _ => deletions: Vec<ScramCredentialDeletion>,
            _ => upsertions: Vec<ScramCredentialUpsertion>,
        }
        ScramCredentialDeletion {
            _ => name: String,
            _ => mechanism: i8,
        }
        ScramCredentialUpsertion {
            _ => name: String,
            _ => mechanism: i8,
            _ => iterations: i32,
            _ => salt: Bytes,
            _ => salted_password: Bytes,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => results: Vec<AlterUserScramCredentialsResult>,
        }
        AlterUserScramCredentialsResult {
            _ => user: String,
            _ => error_code: i16,
            _ => error_message: Option<String>,
        }
    }

    /// Lists the produce and fetch quotas of clients.
    describe_client_quotas = 48 DescribeClientQuotas 0..=1, flexible 1 => {
        Request {
            _ => components: Vec<ComponentData>,
            _ => strict: bool,
        }
        ComponentData {
            _ => entity_type: String,
            _ => match_type: i8,
            _ => r#match: Option<String>,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => entries: Option<Vec<EntryData>>,
        }
        EntryData {
            _ => entity: Vec<EntityData>,
            _ => values: Vec<ValueData>,
        }
        EntityData {
            _ => entity_type: String,
            _ => entity_name: Option<String>,
        }
        ValueData {
            _ => key: String,
            _ => value: Double,
        }
    }

    /// Changes the quotas of clients.
    alter_client_quotas = 49 AlterClientQuotas 0..=1, flexible 1 => {
        Request {
            _ => entries: Vec<EntryData>,
            _ => validate_only: bool,
        }
        EntryData {
            _ => entity: Vec<EntityData>,
            _ => ops: Vec<OpData>,
        }
        EntityData {
            _ => entity_type: String,
            _ => entity_name: Option<String>,
        }
        OpData {
            _ => key: String,
            _ => value: Double,
            _ => remove: bool,
        }
        Response {
            _ => throttle_time_ms: i32,
            _ => entries: Vec<ChangedEntry>,
        }
        ChangedEntry {
            _ => error_code: i16,
            _ => error_message: Option<String>,
            _ => entity: Vec<ChangedEntity>,
        }
        ChangedEntity {
            _ => entity_type: String,
            _ => entity_name: Option<String>,
        }
    }
}
