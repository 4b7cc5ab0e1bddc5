//! Users, tokens, ACLs and quotas. They are replicated to every broker, so that each authenticates
//! and authorizes locally.

use super::apply_limits::{DELETED_USERS_MAX, NUMBER_BYTES_MAX};
use crate::error::{Error, ErrorKind};
use crate::invariants::{CheckResult, ensure};
use crate::security::quota::{Quota, QuotaOwner};
use crate::security::{
    Operation, Password, Permission, ResourceKind, Rule, Token, TokenHash, UserName,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A user account stored in the cluster metadata.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// The verifiers for the user's password.
    pub password: Password,
    /// Whether the user is an administrator, with all permissions.
    pub is_admin: bool,
    /// The user's roles, which ACLs can name as principals.
    pub roles: BTreeSet<String>,
}

/// A partial update of a user. Fields that are `None` stay unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserChange {
    /// The password to set for the user.
    pub password: Option<Password>,
    /// Whether the user is an administrator.
    pub is_admin: Option<bool>,
    /// The complete new set of roles.
    pub roles: Option<BTreeSet<String>>,
}

impl User {
    /// Returns a copy of the user with `change` applied.
    #[must_use]
    pub fn with(&self, change: &UserChange) -> Self {
        Self {
            password: change.password.as_ref().unwrap_or(&self.password).clone(),
            is_admin: change.is_admin.unwrap_or(self.is_admin),
            roles: change.roles.as_ref().unwrap_or(&self.roles).clone(),
        }
    }
}

/// The users, tokens, ACLs and quotas of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessTable {
    users: BTreeMap<UserName, User>,
    rules: BTreeSet<Rule>,
    quotas: BTreeMap<QuotaOwner, Quota>,
    tokens: BTreeMap<TokenHash, Token>,
    /// When each name was last deleted, in milliseconds since the Unix epoch. The cluster does not
    /// store certificates or signed tokens, so this is what revokes them. The image encodes it
    /// separately.
    #[serde(skip)]
    deleted: BTreeMap<UserName, i64>,
}

impl AccessTable {
    /// Returns when a user of this name was last deleted, in milliseconds since the Unix epoch.
    pub fn deleted_at(&self, name: &UserName) -> Option<i64> {
        self.deleted.get(name).copied()
    }

    /// Returns whether the user was deleted, and has been neither created nor granted a permission
    /// since.
    pub fn is_deleted(&self, name: &UserName) -> bool {
        self.deleted.contains_key(name)
            && !self.users.contains_key(name)
            && !self.rules_of(name).any(Rule::allows)
    }

    /// Returns whether a user, an ACL or a quota has this name.
    pub fn mentions(&self, name: &UserName) -> bool {
        self.users.contains_key(name)
            || self.rules_of(name).next().is_some()
            || self.quotas.keys().any(|owner| owner.user.as_deref() == Some(name.as_str()))
    }

    /// Returns the ACLs that name this user, without those of its roles and of `User:*`.
    pub fn rules_of(&self, name: &UserName) -> impl Iterator<Item = &Rule> {
        self.rules_naming(name.principal())
    }

    /// Returns whether `user` is deleted or denied something, and `other` would escape that.
    pub fn restricts_more(&self, user: &UserName, other: &UserName) -> bool {
        let applies_to_other = |rule: &Rule| {
            let mut principals = self.principals(other).into_iter();
            principals.any(|principal| self.has_rule(&Rule { principal, ..rule.clone() }))
        };
        let is_admitted = self.users.contains_key(other) || self.rules_of(other).any(Rule::allows);
        let mut rules =
            self.principals(user).into_iter().flat_map(|principal| self.rules_naming(principal));
        (self.is_deleted(user) && !is_admitted)
            || rules.any(|rule| !rule.allows() && !applies_to_other(rule))
    }

    fn rules_naming(&self, principal: String) -> impl Iterator<Item = &Rule> {
        // Rules sort by principal and then by host, and no stored rule has an empty host.
        let first = Rule {
            principal: principal.clone(),
            host: String::new(),
            permission: Permission::Deny,
            operation: Operation::All,
            resource: ResourceKind::Topic,
            name: String::new(),
            is_prefix: false,
        };
        self.rules.range(first..).take_while(move |rule| rule.principal == principal)
    }

    /// Returns whether exactly this ACL is stored.
    pub fn has_rule(&self, rule: &Rule) -> bool {
        self.rules.contains(rule)
    }

    /// Returns whether any user is an administrator.
    pub fn has_admin(&self) -> bool {
        self.users.values().any(|user| user.is_admin)
    }

    /// Deletes a user with its tokens, ACLs and quotas, and records when. Returns whether the table
    /// changed.
    pub(super) fn delete_user(&mut self, name: UserName, at_ms: i64) -> Result<bool, Error> {
        if !self.mentions(&name) {
            return Ok(false);
        }
        self.set_user(name.clone(), None)?;
        let principal = name.principal();
        self.rules.retain(|rule| rule.principal != principal);
        self.quotas.retain(|owner, _| owner.user.as_deref() != Some(name.as_str()));
        let deleted_at = self.deleted.entry(name).or_insert(at_ms);
        *deleted_at = at_ms.max(*deleted_at);
        if self.deleted.len() > DELETED_USERS_MAX
            && let Some((oldest, _)) = self.deleted.iter().min_by_key(|(_, at_ms)| **at_ms)
        {
            let oldest = oldest.clone();
            self.deleted.remove(&oldest);
        }
        Ok(true)
    }

    pub(super) fn deleted_users(&self) -> &BTreeMap<UserName, i64> {
        &self.deleted
    }

    pub(super) fn restore_deleted_users(&mut self, deleted: BTreeMap<UserName, i64>) {
        self.deleted = deleted;
    }

    /// Returns all tokens with their hashes.
    pub fn tokens(&self) -> impl Iterator<Item = (&TokenHash, &Token)> {
        self.tokens.iter()
    }

    /// Returns the token with this hash.
    pub fn token(&self, hash: &TokenHash) -> Option<&Token> {
        self.tokens.get(hash)
    }

    /// Sets or removes a token, and returns whether the table changed. The token's user must exist.
    pub(super) fn set_token(
        &mut self,
        hash: TokenHash,
        token: Option<Token>,
    ) -> Result<bool, Error> {
        let Some(token) = token else { return Ok(self.tokens.remove(&hash).is_some()) };
        if !self.users.contains_key(&token.user) {
            return Err(Error::new(ErrorKind::NotFound, format!("no user {}", token.user)));
        }
        let has_same_name = |(other, existing): (&TokenHash, &Token)| {
            *other != hash && (&existing.user, &existing.name) == (&token.user, &token.name)
        };
        if self.tokens().any(has_same_name) {
            let message = format!("user {} already has a token {:?}", token.user, token.name);
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        Ok(self.tokens.insert(hash, token.clone()) != Some(token))
    }

    /// Returns the ACL principals of a user: one for the user name and one for each role.
    pub fn principals(&self, user: &UserName) -> Vec<String> {
        let roles = self.users.get(user).into_iter().flat_map(|user| &user.roles);
        std::iter::once(user.principal()).chain(roles.map(|role| format!("Role:{role}"))).collect()
    }

    /// Returns all quotas with their owners.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaOwner, &Quota)> {
        self.quotas.iter()
    }

    /// Returns whether any quota is set.
    pub fn has_quotas(&self) -> bool {
        !self.quotas.is_empty()
    }

    /// Returns the quota of exactly this owner, without falling back to defaults.
    pub fn quota(&self, owner: &QuotaOwner) -> Option<&Quota> {
        self.quotas.get(owner)
    }

    /// Sets a quota, or removes it if it has no limits. Returns whether the table changed.
    pub(super) fn set_quota(&mut self, owner: QuotaOwner, quota: Quota) -> bool {
        if quota == Quota::default() {
            return self.quotas.remove(&owner).is_some();
        }
        self.quotas.insert(owner, quota) != Some(quota)
    }

    /// Returns all users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = (&UserName, &User)> {
        self.users.iter()
    }

    /// Returns the user with this name.
    pub fn user(&self, name: &UserName) -> Option<&User> {
        self.users.get(name)
    }

    /// Returns all ACLs in sorted order.
    pub fn rules(&self) -> impl Iterator<Item = &Rule> + Clone {
        self.rules.iter()
    }

    pub(super) fn token_count(&self) -> usize {
        self.tokens.len()
    }

    /// Returns the first violated invariant, if there is one.
    pub(super) fn check_invariants(&self) -> CheckResult {
        let mut names = BTreeSet::new();
        for Token { user, name, .. } in self.tokens.values() {
            ensure!(self.users.contains_key(user), "the deleted user {user} has a token {name:?}");
            ensure!(names.insert((user, name)), "user {user} has two tokens {name:?}");
        }
        let deleted = self.deleted.len();
        ensure!(deleted <= DELETED_USERS_MAX, "{deleted} deleted users are remembered");
        Ok(())
    }

    /// Returns an upper bound on the encoded size of the table.
    pub(super) fn bytes_max(&self) -> usize {
        let users: usize = self.users.iter().map(|(name, user)| user_bytes(name, user)).sum();
        let quotas: usize = self.quotas.keys().map(QuotaOwner::bytes).sum();
        let tokens: usize = self.tokens.values().map(Token::bytes).sum();
        let deleted: usize =
            self.deleted.keys().map(|name| name.as_str().len() + 2 * NUMBER_BYTES_MAX).sum();
        users + self.rules.iter().map(Rule::bytes).sum::<usize>() + quotas + tokens + deleted
    }

    /// Sets or removes a user, and returns whether the table changed. Rejects removing or demoting
    /// the last administrator.
    pub(super) fn set_user(&mut self, name: UserName, user: Option<User>) -> Result<bool, Error> {
        let previous = self.users.get(&name);
        if previous == user.as_ref() {
            return Ok(false);
        }
        let was_admin = previous.is_some_and(|user| user.is_admin);
        let remains_admin = user.as_ref().is_some_and(|user| user.is_admin);
        let has_other_admin =
            self.users.iter().any(|(other, user)| *other != name && user.is_admin);
        if was_admin && !remains_admin && !has_other_admin {
            let message =
                format!("user {name} is the last administrator: create another one first");
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        if let Some(user) = user {
            self.users.insert(name, user);
        } else {
            self.tokens.retain(|_, token| token.user != name);
            self.users.remove(&name);
        }
        Ok(true)
    }

    /// Adds and removes ACLs, and returns whether the table changed.
    pub(super) fn change_rules(&mut self, add: Vec<Rule>, remove: &[Rule]) -> bool {
        let previous = self.rules.clone();
        self.rules.retain(|rule| !remove.contains(rule));
        self.rules.extend(add);
        self.rules != previous
    }
}

/// Returns an upper bound on the encoded size of a user.
pub(super) fn user_bytes(name: &UserName, user: &User) -> usize {
    let verifiers =
        crate::security::Mechanism::ALL.map(|mechanism| user.password.verifier(mechanism));
    let verifiers: usize =
        verifiers.into_iter().flatten().map(crate::security::Verifier::bytes).sum();
    let roles: usize = user.roles.iter().map(|role| role.len() + NUMBER_BYTES_MAX).sum();
    name.as_str().len() + verifiers + roles + 5 * NUMBER_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_admin_cannot_be_deleted_or_demoted() {
        let name = |name: &str| UserName::new(name).unwrap();
        let admin = |is_admin| Some(User { is_admin, ..User::default() });
        let mut table = AccessTable::default();
        assert_eq!(table.set_user(name("a"), admin(true)), Ok(true));
        assert_eq!(table.set_user(name("a"), admin(true)), Ok(false));
        assert!(table.set_user(name("a"), None).is_err());
        assert!(table.set_user(name("a"), admin(false)).is_err());
        assert_eq!(table.set_user(name("b"), admin(true)), Ok(true));
        assert_eq!(table.set_user(name("a"), None), Ok(true));
        assert_eq!(table.users().count(), 1);
    }

    fn allow(user: &str) -> Rule {
        Rule {
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            permission: Permission::Allow,
            operation: Operation::Read,
            resource: ResourceKind::Topic,
            name: "t".to_owned(),
            is_prefix: false,
        }
    }

    #[test]
    fn a_deleted_user_stays_deleted_until_it_is_granted_access_again() {
        let bob = UserName::new("bob").unwrap();
        let mut table = AccessTable::default();
        table.change_rules(["bo", "bob", "bobby", "*"].map(allow).to_vec(), &[]);
        let owner = QuotaOwner { user: Some("bob".to_owned()), ..QuotaOwner::default() };
        table.set_quota(owner, Quota { request_percentage: Some(1.into()), ..Quota::default() });
        assert_eq!(table.delete_user(bob.clone(), 7), Ok(true));
        assert_eq!(table.delete_user(bob.clone(), 9), Ok(false), "a retry changes nothing");
        assert!(table.rules().eq(&["*", "bo", "bobby"].map(allow)) && !table.has_quotas());
        table.change_rules(vec![Rule { permission: Permission::Deny, ..allow("bob") }], &[]);
        assert!(table.is_deleted(&bob));
        table.change_rules(vec![allow("bob")], &[]);
        assert_eq!((table.is_deleted(&bob), table.deleted_at(&bob)), (false, Some(7)));
    }

    #[test]
    fn only_the_oldest_deletion_is_forgotten_at_the_limit() {
        let name = |number: i64| UserName::new(&number.to_string()).unwrap();
        let mut table = AccessTable::default();
        for number in (0..).take(DELETED_USERS_MAX + 1) {
            table.set_user(name(number), Some(User::default())).unwrap();
            table.delete_user(name(number), number).unwrap();
        }
        assert!(!table.is_deleted(&name(0)) && table.is_deleted(&name(1)));
    }

    #[test]
    fn deleting_a_user_deletes_its_tokens() {
        let name = |name: &str| UserName::new(name).unwrap();
        let mut table = AccessTable::default();
        let token = |token_name: &str| {
            let (_, hash) = TokenHash::generate();
            (hash, Some(Token { user: name("a"), name: token_name.to_owned(), expires: None }))
        };
        let (hash, first) = token("one");
        assert!(table.set_token(hash, first.clone()).is_err(), "there is no such user");
        let roles = BTreeSet::from(["support".to_owned()]);
        table.set_user(name("a"), Some(User { roles, ..User::default() })).unwrap();
        assert_eq!(table.principals(&name("a")), ["User:a", "Role:support"]);
        assert_eq!(table.set_token(hash, first.clone()), Ok(true));
        assert_eq!(table.set_token(hash, first), Ok(false));
        let (other_hash, duplicate) = token("one");
        assert!(table.set_token(other_hash, duplicate).is_err(), "the name is taken");
        table.set_user(name("a"), None).unwrap();
        assert_eq!(table.token(&hash), None);
    }

    #[test]
    fn a_token_without_its_user_violates_an_invariant() {
        let mut table = AccessTable::default();
        let token =
            Token { user: UserName::new("a").unwrap(), name: "k".to_owned(), expires: None };
        table.tokens.insert(TokenHash::generate().1, token);
        assert_eq!(
            table.check_invariants().unwrap_err().description,
            r#"the deleted user a has a token "k""#
        );
    }
}
