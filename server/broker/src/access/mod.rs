//! Authentication and authorization, based on the users and ACLs in the metadata. Each broker
//! decides locally, even while there is no controller.
//!
//! ```text
//!   Access ── lists and changes users and ACLs; caches each client's permissions per version of
//!             the access table
//!     ├── quotas ── limits on produce, fetch and request time per client, and on connections per
//!     │             address
//!     ├── partitions ── topic creation and deletion, throttled by the mutation quota
//!     ├── audit ── the audit log
//!     ├── identity ── the authenticated user and its credential
//!     ├── principal ── a client's permissions, and the checks on topics, groups and the cluster
//!     ├── groups ── the topics that a group member may read, and that a group's description
//!     │             reveals
//!     ├── tokens ── the API tokens of users
//!     ├── provider ── the keys of an identity provider that signs tokens
//!     └── logins ── password checks on blocking threads; failures are counted per address
//! ```

mod audit;
mod groups;
mod identity;
mod logins;
mod partitions;
mod principal;
mod provider;
mod quotas;
mod subjects;
mod tokens;

use crate::cluster::{AccessChange, Change, Cluster};
use crate::replicas::Replicas;
use crate::routing::Router;
use audit::{AuditLog, Sink};
use jiff::Timestamp;
use logins::Logins;
use parking_lot::Mutex;
use protocol::TopicName;
use protocol::api::QuotaLimit;
use protocol::levels::QUOTA_MERGE_LEVEL;
use provider::{Provider, TokenError};
use quotas::Quotas;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{AccessTable, Image, UserChange};
use server_core::security::jwt::{ExpectedClaims, VerifiedToken};
use server_core::security::quota::{Quota, QuotaKind, QuotaOwner};
use server_core::security::{
    Mechanism, Password, Permissions, Rule, TokenHash, UserName, Verifier,
};
use server_core::tasks::{Tasks, blocking, boxed};
use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use thread_safe::ThreadSafe;
use tokio::time::Instant;

pub use audit::{AuditOutcome, check_audit_file};
pub use identity::{Credential, Identity};
pub use partitions::Requester;
pub use principal::Principal;
pub use provider::is_secure_url;
pub use quotas::Meter;

/// The maximum number of clients with cached permissions. The cache is cleared when it is full.
const CACHED_CLIENTS_MAX: usize = 4096;

/// Whether clients must authenticate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginPolicy {
    /// No authentication: every client has all permissions.
    Open,
    /// Anonymous clients have all permissions, and authenticated clients are subject to ACLs. Meant
    /// for the migration to a secured cluster.
    Optional,
    /// Every client must authenticate first.
    Required,
}

/// The authentication and audit options of a broker.
#[derive(Debug, Clone)]
pub struct AccessOptions {
    /// Whether clients must authenticate.
    pub logins: LoginPolicy,
    /// The identity provider whose tokens are accepted, if any.
    pub provider: Option<ExpectedClaims>,
    /// The path of the audit log file, if any.
    pub audit_file: Option<PathBuf>,
    /// The topic to which audit lines are produced, if any.
    pub audit_topic: Option<TopicName>,
    /// Whether `/metrics` needs no login.
    pub public_metrics: bool,
}

/// The authentication, authorization, quota and audit service of a broker.
#[derive(ThreadSafe)]
pub struct Access {
    router: Arc<Router>,
    cluster: Arc<Cluster>,
    policy: LoginPolicy,
    public_metrics: bool,
    logins: Logins,
    provider: Option<Provider>,
    /// The users of the identity provider that are administrators.
    oidc_admins: Vec<String>,
    oidc_user_prefix: String,
    /// Whether no setting chooses the prefix, so that ACLs may have been written without it.
    has_default_prefix: bool,
    permission_cache: Mutex<PermissionCache>,
    quotas: Arc<Quotas>,
    audit: AuditLog,
}

/// A cache of client permissions, computed from one version of the access table.
#[derive(Default)]
struct PermissionCache {
    table: Arc<AccessTable>,
    /// Nested by address and then by user name, so that a lookup needs no clone of the key.
    permissions: HashMap<IpAddr, HashMap<UserName, Arc<Permissions>>>,
    /// The number of cached entries.
    entry_count: usize,
}

impl PermissionCache {
    /// Returns the permissions that ACLs give the user.
    fn permissions(
        &mut self,
        table: &Arc<AccessTable>,
        user: &UserName,
        host: IpAddr,
    ) -> Arc<Permissions> {
        if !Arc::ptr_eq(&self.table, table) || self.entry_count >= CACHED_CLIENTS_MAX {
            *self = Self { table: Arc::clone(table), permissions: HashMap::new(), entry_count: 0 };
        }
        if let Some(permissions) = self.permissions.get(&host).and_then(|users| users.get(user)) {
            return Arc::clone(permissions);
        }
        // An administrator's name reaches this point only through a signed token, which must not
        // inherit the principals of the administrator's account.
        let is_admin = table.user(user).is_some_and(|user| user.is_admin);
        let principals = if is_admin { vec![user.principal()] } else { table.principals(user) };
        let permissions = Arc::new(Permissions::of(&principals, host, table.rules()));
        self.permissions.entry(host).or_default().insert(user.clone(), Arc::clone(&permissions));
        self.entry_count += 1;
        permissions
    }
}

/// The permissions of an administrator, which allow everything.
static ADMIN: LazyLock<Arc<Permissions>> = LazyLock::new(|| Arc::new(Permissions::of_admin()));

impl Access {
    pub fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        cluster: Arc<Cluster>,
        options: AccessOptions,
        tasks: &Tasks,
    ) -> Self {
        let topic =
            options.audit_topic.map(|name| Sink::Topic(name, replicas, Arc::clone(&cluster)));
        let audit =
            AuditLog::start(options.audit_file.map(Sink::File).into_iter().chain(topic), tasks);
        let provider = options.provider.map(Provider::new);
        if let Some(provider) = provider.clone() {
            tasks.spawn("identity provider", provider.refresh_periodically());
        }
        let config = cluster.config();
        Self {
            oidc_admins: config.oidc_admins.clone(),
            oidc_user_prefix: config.oidc_prefix().to_owned(),
            has_default_prefix: config.oidc_user_prefix.is_none(),
            router,
            cluster,
            policy: options.logins,
            public_metrics: options.public_metrics,
            logins: Logins::new(),
            provider,
            permission_cache: Mutex::default(),
            quotas: Arc::default(),
            audit,
        }
    }

    /// Returns whether the audit log is enabled.
    pub fn is_audited(&self) -> bool {
        self.audit.is_enabled()
    }

    /// Writes the queued audit lines. The broker's tasks and replicas must still be running.
    pub async fn flush_audit(&self) {
        self.audit.flush().await;
    }

    /// Records an action in the audit log, with its user, client address and outcome.
    pub fn audit(
        &self,
        client: (&UserName, IpAddr),
        interface: &'static str,
        action: String,
        outcome: AuditOutcome,
    ) {
        let (user, from) = client;
        self.audit.record(user, from, interface, action, outcome);
    }

    /// Returns the meter for a user and client ID, or `None` if no quota applies to them.
    pub fn meter(&self, client: (&str, &str), measured: QuotaKind) -> Option<Meter> {
        let (user, client_id) = client;
        self.quotas.meter(self.router.image().access(), user, client_id, measured)
    }

    /// Counts a connection from an address. If the address exceeds its quota, fails with the time
    /// until the next connection is accepted.
    pub fn count_connection(&self, address: IpAddr) -> Result<(), Duration> {
        let meter = self.quotas.connection_meter(self.router.image().access(), address);
        meter.map_or(Ok(()), |meter| meter.try_charge(1))
    }

    /// Sets the rate limits of `owner`. A quota without any limit is removed.
    #[boxed]
    pub async fn set_quota(
        &self,
        owner: QuotaOwner,
        quota: Quota,
        deadline: Instant,
    ) -> Result<(), Error> {
        let change = AccessChange::SetQuota { owner: owner.checked()?, quota };
        // Check here too, because a controller of an older version relies on that.
        change.command(&self.router.image())?;
        self.change(change, deadline).await
    }

    /// Sets or removes some limits of `owner`. The controller merges them with the others, so that
    /// concurrent changes all take effect.
    #[boxed]
    pub async fn alter_quota(
        &self,
        owner: QuotaOwner,
        limits: Vec<(QuotaKind, Option<QuotaLimit>)>,
        validate_only: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        let image = self.router.image();
        let change = AccessChange::AlterQuota { owner: owner.checked()?, limits };
        if validate_only {
            return change.command(&image).map(drop);
        }
        let controller = self.cluster.liveness().controller().and_then(|id| image.version_of(id));
        if let Some(older) = controller.filter(|it| it.level < QUOTA_MERGE_LEVEL) {
            let message = format!(
                "the controller runs {}, which can only replace a whole quota; retry once it is \
                 upgraded",
                older.version
            );
            return Err(Error::new(ErrorKind::NotReady, message));
        }
        self.change(change, deadline).await
    }

    /// Returns whether clients must authenticate.
    pub fn policy(&self) -> LoginPolicy {
        self.policy
    }

    /// Returns whether `/metrics` is served without authentication.
    pub fn has_public_metrics(&self) -> bool {
        self.public_metrics
    }

    /// Fails while a secured node has not caught up with the metadata since it started, because it
    /// may still have users and ACLs that were deleted in the meantime.
    pub fn check_caught_up(&self) -> Result<(), Error> {
        if self.policy == LoginPolicy::Required { self.cluster.check_caught_up() } else { Ok(()) }
    }

    /// Returns this broker's current view of the users and ACLs.
    pub fn table(&self) -> Arc<AccessTable> {
        Arc::clone(self.router.image().access())
    }

    /// Returns the current permissions of `user` connecting from `host`. Long-running requests must
    /// call this again to see changes.
    pub fn permissions(&self, user: &UserName, host: IpAddr) -> Arc<Permissions> {
        let is_unrestricted = match self.policy {
            LoginPolicy::Open => true,
            LoginPolicy::Optional => user.is_anonymous(),
            LoginPolicy::Required => false,
        };
        if is_unrestricted {
            return Arc::clone(&ADMIN);
        }
        let image = self.router.image();
        if image.access().user(user).is_some_and(|user| user.is_admin) {
            return Arc::clone(&ADMIN);
        }
        self.permission_cache.lock().permissions(image.access(), user, host)
    }

    /// Returns the current permissions of an authenticated client.
    ///
    /// Users of an identity provider may be able to choose their names, so only `--oidc-admin`
    /// makes them administrators.
    pub fn identity_permissions(&self, identity: &Identity, host: IpAddr) -> Arc<Permissions> {
        let Identity { user, proof } = identity;
        if !matches!(proof, Credential::Signed { .. }) {
            return self.permissions(user, host);
        }
        if self.oidc_admins.iter().any(|admin| admin == user.as_str()) {
            return Arc::clone(&ADMIN);
        }
        let image = self.router.image();
        self.permission_cache.lock().permissions(image.access(), user, host)
    }

    /// Waits until the access table differs from `since` and returns the new one, or `None` if the
    /// broker shuts down.
    pub async fn changed(&self, since: &Arc<AccessTable>) -> Option<Arc<AccessTable>> {
        let mut images = self.router.images();
        let has_changed = |image: &Arc<Image>| !Arc::ptr_eq(image.access(), since);
        let image = images.wait_for(has_changed).await.ok()?;
        Some(Arc::clone(image.access()))
    }

    /// Authenticates a user name and plaintext password. One of the user's API tokens is accepted
    /// in place of the password.
    pub async fn log_in(
        &self,
        name: &str,
        password: String,
        host: IpAddr,
    ) -> Result<Identity, Error> {
        if TokenHash::of(&password).is_some() {
            let identity = self.authenticate_token(&password, host).await?;
            let is_owner = identity.user.as_str() == name;
            return if is_owner { Ok(identity) } else { Err(logins::invalid_credentials()) };
        }
        let table = self.table();
        let user = self.logins.check(&table, name, password, host).await?;
        let password = table.user(&user).map_or_default(|user| user.password.clone());
        Ok(Identity { user, proof: Credential::Password(password) })
    }

    /// Checks an API token, or a token that the identity provider signed.
    ///
    /// Tokens cannot be guessed, so a valid one is accepted even while logins from its address are
    /// throttled.
    pub async fn authenticate_token(&self, token: &str, host: IpAddr) -> Result<Identity, Error> {
        let reason = match self.verify_token(token).await {
            Ok(identity) => return Ok(identity),
            Err(TokenError::Invalid(reason)) => reason,
            Err(TokenError::ProviderUnavailable) => {
                let message = "this node cannot fetch the identity provider's keys to verify the token; its log has the cause";
                return Err(Error::new(ErrorKind::NotReady, message));
            }
        };
        self.check_throttle(host)?;
        self.record_failure(host);
        self.logins.log_rejected_token(host, &reason);
        Err(Error::new(ErrorKind::Unauthenticated, format!("the token is invalid: {reason}")))
    }

    async fn verify_token(&self, token: &str) -> Result<Identity, TokenError> {
        let invalid = |reason: &str| TokenError::Invalid(reason.to_owned());
        if let Some(hash) = TokenHash::of(token) {
            let table = self.table();
            let now = Timestamp::now().as_second();
            let token = table.token(&hash).filter(|token| token.is_valid_at(now));
            let token = token.ok_or_else(|| invalid("it is unknown, deleted or expired"))?;
            return Ok(Identity { user: token.user.clone(), proof: Credential::Token(hash) });
        }
        let provider = self.provider.as_ref();
        let provider = provider.ok_or_else(|| invalid("no identity provider is configured"))?;
        let VerifiedToken { user: subject, until } = provider.check(token).await?;
        let user = UserName::external(&format!("{}{subject}", self.oidc_user_prefix));
        let user = user.map_err(|error| TokenError::Invalid(error.message))?;
        // Reject the token if the unprefixed name is deleted or denied. That restriction may be
        // meant for this subject, whom the ACLs of `User:*` would otherwise admit.
        if self.has_default_prefix
            && !self.oidc_admins.iter().any(|admin| admin == user.as_str())
            && self.table().restricts_more(&subject, &user)
        {
            return Err(TokenError::Invalid(format!(
                "user {subject} is deleted or has a deny ACL, which does not apply to {user}: \
                 define the ACLs of {user}, or set --oidc-user-prefix if they are different users"
            )));
        }
        let identity = Identity { user, proof: Credential::Signed { until } };
        if identity.is_revoked(&self.table()) {
            return Err(TokenError::Invalid(format!("user {} was deleted", identity.user)));
        }
        Ok(identity)
    }

    /// Returns the SCRAM verifier of a user, or a dummy verifier if the user has none or does not
    /// exist.
    pub fn verifier(&self, mechanism: Mechanism, name: &str) -> Verifier {
        let user = UserName::new(name).ok();
        let table = self.table();
        let user = user.and_then(|user| table.user(&user).cloned());
        let verifier = user.and_then(|user| user.password.verifier(mechanism).cloned());
        verifier.unwrap_or_else(|| self.logins.dummy_verifier(mechanism, name))
    }

    /// Fails if too many logins from `host` have failed recently.
    pub fn check_throttle(&self, host: IpAddr) -> Result<(), Error> {
        self.logins.check_throttle(host)
    }

    /// Records a failed login from `host`.
    pub fn record_failure(&self, host: IpAddr) {
        self.logins.record_failure(host);
    }

    /// Creates or updates a user.
    #[boxed]
    pub async fn set_user(
        &self,
        name: UserName,
        change: UserChange,
        deadline: Instant,
    ) -> Result<(), Error> {
        if self.table().user(&name).is_none() {
            name.check_new()?;
        }
        self.change(AccessChange::SetUser { name, change: Some(change) }, deadline).await
    }

    /// Creates a user, and fails if it exists. The controller decides that, and it plans one change
    /// at a time.
    #[boxed]
    pub async fn create_user(
        &self,
        name: UserName,
        change: UserChange,
        deadline: Instant,
    ) -> Result<(), Error> {
        name.check_new()?;
        self.change(AccessChange::CreateUser { name, change }, deadline).await
    }

    /// Deletes a user with its tokens, ACLs and quotas, and revokes its certificates. The user may
    /// exist in ACLs or quotas only.
    #[boxed]
    pub async fn remove_user(&self, name: UserName, deadline: Instant) -> Result<(), Error> {
        if !self.table().mentions(&name) {
            return Err(Error::new(ErrorKind::NotFound, format!("no user {name}")));
        }
        self.change(AccessChange::SetUser { name, change: None }, deadline).await
    }

    /// Adds the ACLs in `add` and deletes those in `remove`.
    #[boxed]
    pub async fn alter_acls(
        &self,
        add: Vec<Rule>,
        remove: Vec<Rule>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let table = self.table();
        add.iter().filter(|rule| !table.has_rule(rule)).try_for_each(Rule::check)?;
        self.change(AccessChange::AlterRules { add, remove }, deadline).await
    }

    async fn change(&self, change: AccessChange, deadline: Instant) -> Result<(), Error> {
        self.cluster.change_and_propagate(Change::Access(change), deadline).await.map(drop)
    }
}

/// Computes the verifiers of a password on a blocking thread.
pub async fn hash_password(password: String) -> Result<Password, Error> {
    const BYTES_MAX: usize = 1024;
    if password.is_empty() || password.len() > BYTES_MAX {
        let message = format!("a password must have 1 to {BYTES_MAX} bytes");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let hashing = blocking(move || Password::of(&password));
    hashing.await.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))
}
