//! `ottla user` and `ottla acl`: manage users and their permissions.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use clap::{Args, Subcommand, ValueEnum};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::table::Table;
use client::{AccessDecision, AccessRule, Client, UserUpdate};
use copy::acl::{format_acl, validate_acl};
use protocol::api::UserView;
use server_core::security::rule::CLUSTER;
use server_core::security::{Operation, ResourceKind, UserName};
use server_core::tasks::boxed;
use std::path::PathBuf;

/// The subcommands of `ottla user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// List the users
    #[command(visible_alias = "ls")]
    List,
    /// Create a user; by default, a password is generated and printed once
    Create(SetArgs),
    /// Change the password, roles or administrator status of a user
    Alter(SetArgs),
    /// Delete a user with its tokens, ACLs and quotas, and revoke its certificates
    #[command(visible_alias = "rm")]
    Delete {
        /// The user to delete
        name: String,
    },
}

/// Flags of `ottla user create` and `alter`.
#[derive(Debug, Args)]
pub struct SetArgs {
    /// The name that the user logs in with
    name: String,
    /// File that contains the password, or - for standard input
    #[arg(long, value_name = "PATH")]
    password_file: Option<PathBuf>,
    /// Set no password; the user authenticates with a certificate or a token
    #[arg(long, conflicts_with = "password_file")]
    no_password: bool,
    /// Whether the user is an administrator, who has all permissions
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    admin: Option<bool>,
    /// The user's complete list of roles, comma-separated, or no value for none; grant a role
    /// permissions with `ottla acl allow role:NAME …`
    #[arg(long, value_name = "NAMES", num_args = 0..=1, default_missing_value = "")]
    roles: Option<String>,
}

impl SetArgs {
    /// Reads the password from `--password-file`, if that flag is given.
    fn password(&self, output: &Output) -> Result<Option<String>, Failure> {
        let Some(path) = &self.password_file else { return Ok(None) };
        let failure = |error| Failure::file(path, &error);
        let bytes = cli::input::read_bytes(path).map_err(failure)?;
        let password =
            protocol::text::decode_secret(&bytes).map_err(|error| failure(error.into()))?;
        // An application that reads the same file without decoding it would send a different
        // password.
        if !bytes.starts_with(password.as_bytes()) {
            output.warn(format!(
                "{} has a byte order mark; the password is its text without the mark, so a client \
                 that sends the bytes of this file cannot log in",
                path.display()
            ));
        }
        Ok(Some(password))
    }

    /// Builds the request from the flags and a password that was generated or read from a file.
    fn to_request(&self, password: Option<String>) -> UserUpdate {
        let split = |roles: &String| {
            roles.split(',').filter(|role| !role.is_empty()).map(str::to_owned).collect()
        };
        UserUpdate { password, admin: self.admin, roles: self.roles.as_ref().map(split) }
    }

    async fn apply(&self, request: &UserUpdate, client: &Client) -> Result<(), client::Error> {
        if self.no_password {
            client.set_user_without_password(&self.name, request).await
        } else {
            client.set_user(&self.name, request).await
        }
    }
}

/// The subcommands of `ottla acl`.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// List the ACLs
    #[command(visible_alias = "ls")]
    List,
    /// Allow a user or role to perform an operation on a resource
    Allow(RuleArgs),
    /// Deny a user or role an operation on a resource; a deny ACL overrides any allow ACL
    Deny(RuleArgs),
    /// Remove an ACL; pass the same arguments that created it
    #[command(visible_alias = "rm")]
    Remove {
        /// Whether the ACL allows or denies
        permission: Permission,
        #[command(flatten)]
        rule: RuleArgs,
    },
    /// Check whether a user may perform an operation, and show the ACLs that decide it
    Check(CheckArgs),
}

/// Whether an ACL allows or denies its operation.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Permission {
    /// The ACL allows the operation
    Allow,
    /// The ACL denies the operation
    Deny,
}

/// The arguments that specify an ACL.
#[derive(Debug, Args)]
pub struct RuleArgs {
    /// The principal: a user as NAME or User:NAME, role:NAME for all users with that role, or * for
    /// all users
    user: String,
    /// The operation that the ACL applies to
    operation: Operation,
    #[command(flatten)]
    what: AclResourceArgs,
    /// The client host that the ACL applies to: an IP address, or a network such as 10.1.0.0/16
    #[arg(long, default_value = "*")]
    host: String,
}

/// The resource that an operation is performed on.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct AclResourceArgs {
    /// A topic name, * for all topics, or a prefix such as orders-*
    #[arg(long)]
    topic: Option<String>,
    /// The name of a consumer group or queue, * for all, or a prefix such as billing-*
    #[arg(long)]
    group: Option<String>,
    /// A transactional id, * for all ids, or a prefix such as checkout-*; its producer needs write
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// The cluster as a whole
    #[arg(long)]
    cluster: bool,
}

/// Flags of `ottla acl check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The name of the user
    user: String,
    /// The operation to check
    operation: Operation,
    #[command(flatten)]
    what: AclResourceArgs,
}

impl AclResourceArgs {
    /// Returns the resource kind, the resource name, and whether the name is a prefix.
    fn resource(&self) -> (ResourceKind, String, bool) {
        let (kind, name) = match (&self.topic, &self.group, &self.transactional_id) {
            (Some(topic), _, _) => (ResourceKind::Topic, topic),
            (None, Some(group), _) => (ResourceKind::Group, group),
            (None, None, Some(id)) => (ResourceKind::TransactionalId, id),
            (None, None, None) => return (ResourceKind::Cluster, CLUSTER.to_owned(), false),
        };
        match name.strip_suffix('*').filter(|prefix| !prefix.is_empty()) {
            Some(prefix) => (kind, prefix.to_owned(), true),
            None => (kind, name.clone(), false),
        }
    }
}

/// Returns the name of an enum value, which is the same on the command line and in JSON.
fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map_or_default(|value| value.get_name().to_owned())
}

/// Returns the principal for `NAME`, `User:NAME` or `Role:NAME`. The type may be in any case.
fn principal(argument: &str) -> String {
    match argument.split_once(':') {
        Some((kind, role)) if kind.eq_ignore_ascii_case("role") => format!("Role:{role}"),
        Some(_) | None => format!("User:{}", user_name(argument)),
    }
}

/// Returns the user name in `NAME` or `User:NAME`.
pub(crate) fn user_name(argument: &str) -> &str {
    match argument.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("user") => name,
        Some(_) | None => argument,
    }
}

impl RuleArgs {
    fn to_acl(&self, permission: Permission) -> AccessRule {
        let (kind, name, is_prefix) = self.what.resource();
        AccessRule {
            principal: principal(&self.user),
            host: self.host.clone(),
            permission: value_name(&permission),
            operation: value_name(&self.operation),
            resource: value_name(&kind),
            name,
            is_prefix,
        }
    }
}

/// Runs `ottla user`.
#[boxed(?Send)]
pub async fn run_user(
    command: UserCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        UserCommand::List => output.result(&client.users().await?, |users| user_table(users))?,
        UserCommand::Create(args) => create(args, client, output).await?,
        UserCommand::Alter(args) => {
            let request = args.to_request(args.password(output)?);
            if request == UserUpdate::default() && !args.no_password {
                let message = "nothing to change: pass --password-file, --no-password, --admin=BOOL or --roles";
                return Err(Failure::new(Exit::Usage, message));
            }
            let name = &args.name;
            if args.no_password && !client.users().await?.iter().any(|user| user.name == *name) {
                return Err(Failure::new(Exit::NotFound, format!("there is no user {name}")));
            }
            args.apply(&request, client).await?;
            output
                .done(&serde_json::json!({ "user": name }), |_| format!("updated user {name}"))?;
        }
        UserCommand::Delete { name } => delete(user_name(&name), client, output).await?,
    }
    Ok(Exit::Done)
}

async fn delete(name: &str, client: &Client, output: &mut Output) -> Result<(), Failure> {
    client.remove_user(name).await?;
    output.deleted(&[&format!("user {name}")])?;
    output.note(
        "its tokens, ACLs and quotas were deleted too, and its certificates no longer authenticate",
    );
    Ok(())
}

async fn create(args: SetArgs, client: &Client, output: &mut Output) -> Result<(), Failure> {
    let name = args.name.clone();
    if client.users().await?.iter().any(|user| user.name == name) {
        let failure = Failure::new(Exit::Conflict, format!("user {name} already exists"));
        return Err(failure.hint("change an existing user with `ottla user alter`"));
    }
    let provided = args.password(output)?;
    let generated = (provided.is_none() && !args.no_password)
        .then(|| BASE64.encode(rand::random::<[u8; 24]>()));
    let request = args.to_request(provided.or_else(|| generated.clone()));
    args.apply(&request, client).await?;
    match generated {
        // The password cannot be retrieved later, so print it even with `--quiet`.
        Some(password) => {
            let row = serde_json::json!({ "user": name, "password": password });
            output.result(&row, |_| format!("{name}:{password}"))?;
        }
        None => {
            output
                .done(&serde_json::json!({ "user": name }), |_| format!("created user {name}"))?;
        }
    }
    Ok(())
}

/// Runs `ottla acl`.
#[boxed(?Send)]
pub async fn run_acl(
    command: AclCommand,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        AclCommand::List => {
            output.result(&client.access_rules().await?, |rules| acl_table(rules))?;
        }
        AclCommand::Allow(args) => add_acl(&args.to_acl(Permission::Allow), client, output).await?,
        AclCommand::Deny(args) => add_acl(&args.to_acl(Permission::Deny), client, output).await?,
        AclCommand::Remove { permission, rule } => {
            let rule = rule.to_acl(permission);
            if !client.access_rules().await?.contains(&rule) {
                let failure = Failure::new(Exit::NotFound, "there is no such ACL");
                return Err(failure.hint("`ottla acl list` shows the existing ACLs"));
            }
            client.change_access_rules(&[], std::slice::from_ref(&rule)).await?;
            output.deleted(&[&format_acl(&rule)])?;
        }
        AclCommand::Check(CheckArgs { user, operation, what: resource_args }) => {
            let (kind, name, _) = resource_args.resource();
            let resource = (&*value_name(&kind), &*name);
            let user = UserName::referenced(user_name(&user))
                .map_err(|error| Failure::new(Exit::Usage, error.message))?;
            let decision =
                client.check_access(user.as_str(), &value_name(&operation), resource).await?;
            output.result(&decision, format_decision)?;
        }
    }
    Ok(Exit::Done)
}

async fn add_acl(rule: &AccessRule, client: &Client, output: &mut Output) -> Result<(), Failure> {
    validate_acl(rule)?;
    client.change_access_rules(std::slice::from_ref(rule), &[]).await?;
    let users = client.users().await?;
    match rule.principal.split_once(':') {
        Some(("User", user)) if users.iter().any(|it| it.name == user && it.admin) => {
            let hint = format!("ottla user alter {user} --admin=false");
            output
                .note(format!("ACLs do not apply to {user} while it is an administrator: {hint}"));
        }
        Some(("User", user))
            if UserName::new(user).is_ok() && !users.iter().any(|it| it.name == user) =>
        {
            let hint = format!("ottla user create {user}");
            output.note(format!("there is no user {user} with a password yet: {hint}"));
        }
        Some(("Role", name))
            if !users.iter().any(|it| it.roles.iter().any(|role| role == name)) =>
        {
            let hint = format!("ottla user alter NAME --roles {name}");
            output.note(format!("no user has the role {name} yet: {hint}"));
        }
        _ => {}
    }
    if rule.is_prefix && rule.name.ends_with(char::is_alphanumeric) {
        let name = &rule.name;
        output.note(format!("this prefix also matches names such as {name}x: end it with a dash or a dot to avoid that"));
    }
    output.done(rule, format_acl)?;
    Ok(())
}

fn format_decision(decision: &AccessDecision) -> String {
    let verdict = if decision.allowed { "allowed" } else { "denied" };
    if decision.by == "administrator" {
        return format!("{verdict}: the user is an administrator");
    }
    if decision.rules.is_empty() {
        return format!("{verdict}: no ACL allows it");
    }
    let rules: Vec<String> = decision.rules.iter().map(format_acl).collect();
    format!("{verdict} by\n  {}", rules.join("\n  "))
}

fn user_table(users: &[UserView]) -> String {
    let mut table = Table::new(["USER", "ADMIN", "PASSWORD", "ROLES", "TOKENS"]);
    for user in users {
        let yes_or_dash = |flag: bool| if flag { "yes" } else { "-" }.to_owned();
        let roles = if user.roles.is_empty() { "-".to_owned() } else { user.roles.join(",") };
        let has_password = yes_or_dash(!user.mechanisms.is_empty());
        let tokens = user.tokens.len().to_string();
        table.row([user.name.clone(), yes_or_dash(user.admin), has_password, roles, tokens]);
    }
    table.render()
}

fn acl_table(rules: &[AccessRule]) -> String {
    let mut table =
        Table::new(["PRINCIPAL", "HOST", "PERMISSION", "OPERATION", "RESOURCE", "NAME"]);
    for rule in rules {
        let star = if rule.is_prefix { "*" } else { "" };
        table.row([
            rule.principal.clone(),
            rule.host.clone(),
            rule.permission.clone(),
            rule.operation.clone(),
            rule.resource.clone(),
            format!("{}{star}", rule.name),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches as _};

    #[test]
    fn every_resource_type_has_a_flag() {
        for kind in ResourceKind::ALL {
            let flag = format!("--{}", value_name(kind));
            let name = (*kind != ResourceKind::Cluster).then_some("a-*");
            let command = AclResourceArgs::augment_args(Command::new("test"));
            let matches = command.try_get_matches_from(["test", &flag].into_iter().chain(name));
            let args = AclResourceArgs::from_arg_matches(&matches.unwrap()).unwrap();
            let expected = (*kind, name.map_or(CLUSTER, |_| "a-").to_owned(), name.is_some());
            assert_eq!(args.resource(), expected);
        }
    }
}
