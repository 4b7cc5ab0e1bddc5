//! Authentication and authorization, from the users and access rules in the metadata. Each broker decides locally, even
//! while the metadata has no leader.
//!
//! ```text
//!   Access ── users and rules: shown, changed; the rights of a caller, compiled once for each table of them
//!     ├── quotas ── how much each may write, read, and keep the node busy; how often an address may connect
//!     ├── partitions ── topics that callers create and delete, as fast as their quotas let them
//!     ├── audit ── who did what
//!     ├── identity ── who was recognised, and by what
//!     ├── provider ── the keys of an identity provider that signs tokens
//!     └── logins ── names and passwords, checked off the threads that serve; failures are counted by address
//! ```

mod audit;
mod identity;
mod logins;
mod partitions;
mod provider;
mod quotas;

use super::cluster::{AccessChange, Change, Cluster};
use super::replicas::Replicas;
use super::routing::Router;
use crate::error::{Error, ErrorKind};
use crate::metadata::{AccessTable, Image, UserChange};
use crate::security::quota::{Measured, Quota, QuotaOwner};
use crate::security::signed::{Expected, Signed};
use crate::security::{Mechanism, Password, Rights, Rule, Token, TokenHash, UserName, Verifier};
use crate::tasks::{Tasks, blocking};
use audit::{Audit, Sink};
use jiff::Timestamp;
use logins::Logins;
use parking_lot::Mutex;
use protocol::TopicName;
use provider::{Provider, TokenError};
use quotas::Quotas;
use std::collections::BTreeMap;
use std::collections::HashMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::time::Instant;

pub use audit::AuditOutcome;
pub use identity::{Identity, Proof};
pub use partitions::Requester;
pub(crate) use provider::is_private;
pub use quotas::Meter;

/// Callers whose rights are kept compiled: beyond it they are compiled anew.
const COMPILED_MAX: usize = 4096;

/// Who has to log in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginPolicy {
    /// Nobody: everybody may do everything.
    Open,
    /// Who does not may do everything, and who does what the rules say: for as long as a cluster changes over.
    Optional,
    /// Everybody, before anything else.
    Required,
}

/// How callers are recognised, and where it is written down what they do.
#[derive(Debug, Clone)]
pub struct AccessOptions {
    /// Who has to log in.
    pub logins: LoginPolicy,
    /// The identity provider whose tokens are taken, if any.
    pub provider: Option<Expected>,
    /// Where it is written who did what, if anywhere.
    pub audit_file: Option<PathBuf>,
    /// The topic that gets the same lines, if any.
    pub audit_topic: Option<TopicName>,
    /// Whether `/metrics` needs no login.
    pub public_metrics: bool,
}

/// Who calls, and what he may do.
pub struct Access {
    router: Arc<Router>,
    cluster: Arc<Cluster>,
    policy: LoginPolicy,
    public_metrics: bool,
    logins: Logins,
    provider: Option<Provider>,
    /// The users of the identity provider that are administrators.
    oidc_admins: Vec<String>,
    oidc_user_prefix: Option<String>,
    compiled: Mutex<Compiled>,
    quotas: Arc<Quotas>,
    audit: Audit,
}

/// The rights of callers as one table of rules gives them.
#[derive(Default)]
struct Compiled {
    table: Arc<AccessTable>,
    /// By address, then by name, so that nothing is copied to find them.
    rights: HashMap<IpAddr, HashMap<UserName, Arc<Rights>>>,
    /// How many that are.
    callers: usize,
}

impl Compiled {
    /// Returns the permissions that ACLs give the user.
    fn rights(&mut self, table: &Arc<AccessTable>, user: &UserName, host: IpAddr) -> Arc<Rights> {
        if !Arc::ptr_eq(&self.table, table) || self.callers >= COMPILED_MAX {
            *self = Self { table: Arc::clone(table), rights: HashMap::new(), callers: 0 };
        }
        if let Some(rights) = self.rights.get(&host).and_then(|users| users.get(user)) {
            return Arc::clone(rights);
        }
        // An administrator's name gets here only in a signed token, which inherits nothing from that account.
        let is_admin = table.user(user).is_some_and(|user| user.is_admin);
        let principals = if is_admin { vec![user.principal()] } else { table.principals(user) };
        let rights = Arc::new(Rights::of(&principals, host, table.rules()));
        self.rights.entry(host).or_default().insert(user.clone(), Arc::clone(&rights));
        self.callers += 1;
        rights
    }
}

/// Of whoever may do everything.
static ADMIN: LazyLock<Arc<Rights>> = LazyLock::new(|| Arc::new(Rights::of_admin()));

impl Access {
    pub(super) fn new(
        (router, replicas, cluster): (Arc<Router>, Arc<Replicas>, Arc<Cluster>),
        options: AccessOptions,
        tasks: &Tasks,
    ) -> Self {
        let topic =
            options.audit_topic.map(|name| Sink::Topic(name, replicas, Arc::clone(&cluster)));
        let audit = Audit::to(options.audit_file.map(Sink::File).into_iter().chain(topic), tasks);
        let provider = options.provider.map(Provider::new);
        if let Some(provider) = provider.clone() {
            tasks.spawn("identity provider", provider.keep_fresh());
        }
        let config = cluster.config();
        Self {
            oidc_admins: config.oidc_admins.clone(),
            oidc_user_prefix: config.oidc_user_prefix.clone(),
            router,
            cluster,
            policy: options.logins,
            public_metrics: options.public_metrics,
            logins: Logins::new(),
            provider,
            compiled: Mutex::default(),
            quotas: Arc::default(),
            audit,
        }
    }

    /// Whether it is written down what is done.
    pub fn is_audited(&self) -> bool {
        self.audit.is_on()
    }

    /// Writes down who did what from where, and what came of it.
    pub fn note(
        &self,
        who: (&UserName, IpAddr),
        interface: &'static str,
        action: String,
        outcome: AuditOutcome,
    ) {
        self.audit.note(who, interface, action, outcome);
    }

    /// What measures how much a user and his software do, if they have a limit.
    pub fn meter(&self, who: (&str, &str), measured: Measured) -> Option<Meter> {
        self.quotas.meter(self.router.image().access(), who, measured)
    }

    /// Counts a connection from an address; if too many came from there, how long until the next one is taken.
    pub fn count_connection(&self, from: IpAddr) -> Result<(), Duration> {
        let meter = self.quotas.of_address(self.router.image().access(), from);
        meter.map_or(Ok(()), |meter| meter.claim(1))
    }

    /// Sets how much somebody may do in a second; without a limit the quota is removed.
    pub async fn set_quota(
        &self,
        owner: QuotaOwner,
        quota: Quota,
        deadline: Instant,
    ) -> Result<(), Error> {
        let owner = owner.checked()?;
        quota.check(&owner)?;
        self.change(AccessChange::SetQuota { owner, quota }, deadline).await
    }

    /// Who has to log in.
    pub fn policy(&self) -> LoginPolicy {
        self.policy
    }

    /// Whether `/metrics` needs no login.
    pub fn has_public_metrics(&self) -> bool {
        self.public_metrics
    }

    /// Refuses while a closed node that has started knows only the users and rules from before: some may have been removed since.
    pub fn check_current(&self) -> Result<(), Error> {
        if self.policy == LoginPolicy::Required { self.cluster.check_caught_up() } else { Ok(()) }
    }

    /// The users and rules as this broker knows them.
    pub fn table(&self) -> Arc<AccessTable> {
        Arc::clone(self.router.image().access())
    }

    /// What a user may do who calls from there, as of now: who goes on for long asks again.
    pub fn rights(&self, user: &UserName, host: IpAddr) -> Arc<Rights> {
        let is_free = match self.policy {
            LoginPolicy::Open => true,
            LoginPolicy::Optional => user.is_anonymous(),
            LoginPolicy::Required => false,
        };
        if is_free {
            return Arc::clone(&ADMIN);
        }
        let image = self.router.image();
        if image.access().user(user).is_some_and(|user| user.is_admin) {
            return Arc::clone(&ADMIN);
        }
        self.compiled.lock().rights(image.access(), user, host)
    }

    /// Returns the current permissions of an authenticated client.
    ///
    /// Users of an identity provider may be able to choose their names, so only `--oidc-admin` makes them administrators.
    pub fn rights_of(&self, identity: &Identity, host: IpAddr) -> Arc<Rights> {
        let Identity { user, proof } = identity;
        if !matches!(proof, Proof::Signed { .. }) {
            return self.rights(user, host);
        }
        if self.oidc_admins.iter().any(|admin| admin == user.as_str()) {
            return Arc::clone(&ADMIN);
        }
        let image = self.router.image();
        self.compiled.lock().rights(image.access(), user, host)
    }

    /// Waits until users and rules are others than these; gives the new ones, or nothing once the broker ends.
    pub async fn changed(&self, since: &Arc<AccessTable>) -> Option<Arc<AccessTable>> {
        let mut images = self.router.images();
        let is_other = |image: &Arc<Image>| !Arc::ptr_eq(image.access(), since);
        let image = images.wait_for(is_other).await.ok()?;
        Some(Arc::clone(image.access()))
    }

    /// Checks a name and a password that were sent as they are. One of his tokens is as good as his password.
    pub async fn log_in(
        &self,
        name: &str,
        password: String,
        host: IpAddr,
    ) -> Result<Identity, Error> {
        if TokenHash::of(&password).is_some() {
            let identity = self.bearer(&password, host).await?;
            let is_his = identity.user.as_str() == name;
            return if is_his { Ok(identity) } else { Err(logins::wrong()) };
        }
        let table = self.table();
        let user = self.logins.check(&table, name, password, host).await?;
        let password = table.user(&user).map(|user| user.password.clone()).unwrap_or_default();
        Ok(Identity { user, proof: Proof::Password(password) })
    }

    /// Checks an API token, or a token that the identity provider signed.
    ///
    /// Tokens cannot be guessed, so a valid one is accepted even while logins from its address are throttled.
    pub async fn bearer(&self, token: &str, host: IpAddr) -> Result<Identity, Error> {
        let why = match self.verify_token(token).await {
            Ok(identity) => return Ok(identity),
            Err(TokenError::Invalid(why)) => why,
            Err(TokenError::ProviderUnavailable) => {
                let message = "this node cannot fetch the identity provider's keys to verify the token; its log has the cause";
                return Err(Error::new(ErrorKind::NotReady, message));
            }
        };
        self.check_patience(host)?;
        self.note_failure(host);
        self.logins.log_rejected_token(host, &why);
        Err(Error::new(ErrorKind::Unauthenticated, format!("the token is invalid: {why}")))
    }

    async fn verify_token(&self, token: &str) -> Result<Identity, TokenError> {
        let invalid = |why: &str| TokenError::Invalid(why.to_owned());
        if let Some(hash) = TokenHash::of(token) {
            let (table, now) = (self.table(), Timestamp::now().as_second());
            let token = table.token(&hash).filter(|token| token.counts(now));
            let token = token.ok_or_else(|| invalid("it is unknown, deleted or expired"))?;
            return Ok(Identity { user: token.user.clone(), proof: Proof::Token(hash) });
        }
        let provider = self.provider.as_ref();
        let provider = provider.ok_or_else(|| invalid("no identity provider is configured"))?;
        let Signed { user, until } = provider.check(token).await?;
        let prefix = self.oidc_user_prefix.as_deref().unwrap_or_default();
        let user = UserName::external(&format!("{prefix}{user}"));
        let user = user.map_err(|error| TokenError::Invalid(error.message))?;
        let identity = Identity { user, proof: Proof::Signed { until } };
        if identity.is_revoked(&self.table()) {
            return Err(TokenError::Invalid(format!("user {} was deleted", identity.user)));
        }
        Ok(identity)
    }

    /// What the login of a user is checked with, whether or not there is one.
    pub fn verifier(&self, mechanism: Mechanism, name: &str) -> Verifier {
        let user = UserName::new(name).ok();
        let table = self.table();
        let user = user.and_then(|user| table.user(&user).cloned());
        let verifier = user.and_then(|user| user.password.verifier(mechanism).cloned());
        verifier.unwrap_or_else(|| self.logins.of_nobody(mechanism, name))
    }

    /// Refuses who failed too often lately.
    pub fn check_patience(&self, host: IpAddr) -> Result<(), Error> {
        self.logins.check_patience(host)
    }

    /// A login from there has failed.
    pub fn note_failure(&self, host: IpAddr) {
        self.logins.note_failure(host);
    }

    /// Makes a user, or changes him.
    pub async fn set_user(
        &self,
        name: UserName,
        change: UserChange,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.change(AccessChange::SetUser { name, change: Some(change) }, deadline).await
    }

    /// Makes a token; gives its text, which nobody can read again.
    pub async fn make_token(&self, token: Token, deadline: Instant) -> Result<String, Error> {
        let (text, hash) = TokenHash::make();
        self.change(AccessChange::SetToken { hash, token: Some(token) }, deadline).await?;
        Ok(text)
    }

    /// Gives a user exactly these tokens.
    pub async fn replace_tokens(
        &self,
        user: &UserName,
        tokens: BTreeMap<TokenHash, Token>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let table = self.table();
        let current = table.tokens().filter(|(_, token)| token.user == *user);
        let revoked = current.filter(|(hash, token)| tokens.get(hash) != Some(token));
        let revoked: Vec<TokenHash> = revoked.map(|(hash, _)| *hash).collect();
        for hash in revoked {
            self.change(AccessChange::SetToken { hash, token: None }, deadline).await?;
        }
        for (hash, token) in tokens {
            if table.token(&hash) != Some(&token) {
                self.change(AccessChange::SetToken { hash, token: Some(token) }, deadline).await?;
            }
        }
        Ok(())
    }

    /// Removes a token of a user. What goes on by it ends.
    pub async fn remove_token(
        &self,
        user: &UserName,
        name: &str,
        deadline: Instant,
    ) -> Result<(), Error> {
        let table = self.table();
        let mut tokens = table.tokens();
        let found = tokens.find(|(_, token)| token.user == *user && token.name == name);
        let missing =
            || Error::new(ErrorKind::NotFound, format!("user {user} has no token {name:?}"));
        let (hash, _) = found.ok_or_else(missing)?;
        self.change(AccessChange::SetToken { hash: *hash, token: None }, deadline).await
    }

    /// Deletes a user with its tokens, ACLs and quotas, and revokes its certificates. The user may exist in ACLs or quotas only.
    ///
    /// Below feature level 2 the cluster cannot revoke certificates, so the denials and quotas that restrict them stay.
    pub async fn remove_user(&self, name: UserName, deadline: Instant) -> Result<(), Error> {
        if !self.table().mentions(&name) {
            return Err(Error::new(ErrorKind::NotFound, format!("no user {name}")));
        }
        self.change(AccessChange::SetUser { name: name.clone(), change: None }, deadline).await?;
        // These remain only if the leader could not propose `DeleteUser`.
        let remove: Vec<Rule> =
            self.table().rules_of(&name).filter(|rule| rule.allows()).cloned().collect();
        if remove.is_empty() {
            return Ok(());
        }
        self.change(AccessChange::AlterRules { add: Vec::new(), remove }, deadline).await
    }

    /// Adds rules, and removes others.
    pub async fn change_rules(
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
        self.cluster.change_and_settle(Change::Access(change), deadline).await.map(drop)
    }
}

/// Makes the verifiers of a password, off the threads that serve.
pub async fn hashed(password: String) -> Result<Password, Error> {
    const BYTES_MAX: usize = 1024;
    if password.is_empty() || password.len() > BYTES_MAX {
        let message = format!("a password has 1 to {BYTES_MAX} bytes");
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let hashing = blocking(move || Password::of(&password));
    hashing.await.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))
}
