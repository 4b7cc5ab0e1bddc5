//! `ottla context`: saves cluster connections by name, so that commands need no address or
//! credential flags.
//!
//! The contexts file stores addresses and paths only. Secrets stay in the files that those paths
//! refer to.

use clap::Subcommand;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::table::Table;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The subcommands of `ottla context`.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// List the saved contexts; a star marks the current one
    #[command(visible_alias = "ls")]
    List,
    /// Save --server, --ca and --credentials as a context, and make it the current one
    Add {
        /// The name of the new context
        name: String,
        /// Overwrite an existing context of the same name
        #[arg(long)]
        replace: bool,
    },
    /// Select the current context
    Use {
        /// The name of the context
        name: String,
    },
    /// Remove a saved context; the cluster is not affected
    #[command(visible_alias = "rm")]
    Remove {
        /// The name of the context
        name: String,
    },
}

/// A saved cluster connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// The addresses of the cluster's brokers.
    pub server: Vec<String>,
    /// The CA certificate for verifying the brokers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<PathBuf>,
    /// The file with the user's name and password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<PathBuf>,
}

/// The environment variables that take precedence over the current context.
const OVERRIDING_VARIABLES: [&str; 4] =
    ["OTTLA_CONTEXT", "OTTLA_SERVER", "OTTLA_CA", "OTTLA_CREDENTIALS"];

/// The contents of the contexts file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default)]
    contexts: BTreeMap<String, Context>,
}

/// Returns the path of the contexts file (XDG Base Directory Specification), or `None` if there is
/// no home directory.
fn path() -> Option<PathBuf> {
    let non_empty_var = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let config = non_empty_var("XDG_CONFIG_HOME").map(PathBuf::from);
    let config = config.or_else(|| Some(PathBuf::from(non_empty_var("HOME")?).join(".config")));
    Some(config?.join("ottla").join("contexts.toml"))
}

impl Contexts {
    /// Reads the contexts of the current user.
    pub(crate) fn read() -> Result<Self, Failure> {
        path().map_or_else(|| Ok(Self::default()), |path| Self::read_from(&path))
    }

    fn read_from(path: &Path) -> Result<Self, Failure> {
        let text = match protocol::text::read(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            text => text.map_err(|error| Failure::file(path, &error))?,
        };
        toml::from_str(&text).map_err(|error| {
            let hint = protocol::text::space_hint(&text, error.span().map_or(0, |span| span.start));
            Failure::new(Exit::Failed, format!("{}: {}{hint}", path.display(), error.message()))
        })
    }

    /// Replaces the file atomically.
    fn write(&self, path: &Path) -> Result<(), Failure> {
        let temp_path = path.with_extension("unfinished");
        let try_write = || {
            DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
            let mut file = OpenOptions::new();
            let mut file =
                file.write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
            file.write_all(toml::to_string(self).map_err(io::Error::other)?.as_bytes())?;
            fs::rename(&temp_path, path)
        };
        try_write().map_err(|error: io::Error| Failure::file(path, &error))
    }

    /// Saves a context. Fails if a different context has that name, unless `replace` is set.
    fn insert(&mut self, name: &str, context: Context, replace: bool) -> Result<(), Failure> {
        if let Some(existing) =
            self.contexts.get(name).filter(|existing| **existing != context && !replace)
        {
            let message = format!("context {name} already exists: {}", describe(existing));
            return Err(
                Failure::new(Exit::Conflict, message).hint("pass --replace to overwrite it")
            );
        }
        self.contexts.insert(name.to_owned(), context);
        Ok(())
    }

    /// Returns the current context.
    pub(crate) fn current(&self) -> Option<&Context> {
        self.contexts.get(self.current.as_ref()?)
    }

    /// Returns the context called `name`.
    pub(crate) fn lookup(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            let failure = Failure::new(Exit::NotFound, format!("there is no context {name:?}"));
            failure
                .hint("`ottla context list` shows the contexts, and `ottla context add` saves one")
        })
    }
}

/// Runs an `ottla context` subcommand. `flags` holds the values of the connection flags.
pub fn run(command: ContextCommand, flags: &Context, output: &mut Output) -> Result<Exit, Failure> {
    let missing = || Failure::new(Exit::Failed, "neither XDG_CONFIG_HOME nor HOME is set");
    let path = path().ok_or_else(missing)?;
    let mut contexts = Contexts::read_from(&path)?;
    let selected = match command {
        ContextCommand::List => {
            output.result(&contexts, format_table)?;
            return Ok(Exit::Done);
        }
        ContextCommand::Add { name, replace } => {
            let context = absolute_context(flags, &name)?;
            contexts.insert(&name, context.clone(), replace)?;
            output.note(format!("{name} is {}", describe(&context)));
            name
        }
        ContextCommand::Use { name } => {
            contexts.lookup(&name)?;
            name
        }
        ContextCommand::Remove { name } => {
            contexts.lookup(&name)?;
            contexts.contexts.remove(&name);
            contexts.current.take_if(|current| *current == name);
            contexts.write(&path)?;
            output.deleted(&[&format!("context {name}")])?;
            return Ok(Exit::Done);
        }
    };
    contexts.current = Some(selected.clone());
    contexts.write(&path)?;
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let overrides: Vec<&str> = OVERRIDING_VARIABLES.into_iter().filter(is_set).collect();
    let row = serde_json::json!({ "current": selected, "overridden_by": overrides });
    output.done(&row, |_| format_current(&selected, &overrides))?;
    Ok(Exit::Done)
}

/// Returns the message that announces the current context, with a warning if the variables in
/// `overrides` override it.
fn format_current(name: &str, overrides: &[&str]) -> String {
    if overrides.is_empty() {
        return format!("the current context is {name}; commands use it unless --server is given");
    }
    let names = overrides.join(" and ");
    let verb = if overrides.len() == 1 { "is" } else { "are" };
    format!(
        "the current context is {name}, but {names} {verb} set in this shell and {verb} used instead: unset {}",
        overrides.join(" ")
    )
}

/// Returns the connection flags as a context with absolute paths, so that it works from any
/// directory.
fn absolute_context(flags: &Context, name: &str) -> Result<Context, Failure> {
    if flags.server.is_empty() {
        let failure = Failure::new(Exit::Usage, "--server is required");
        return Err(failure.hint(format!("`ottla context add {name} --server HOST:8080`")));
    }
    let absolute =
        |path: &PathBuf| fs::canonicalize(path).map_err(|error| Failure::file(path, &error));
    Ok(Context {
        server: flags.server.clone(),
        ca: flags.ca.as_ref().map(absolute).transpose()?,
        credentials: flags.credentials.as_ref().map(absolute).transpose()?,
    })
}

/// Describes every field of a context, because some values may have come from environment variables
/// unnoticed.
fn describe(context: &Context) -> String {
    let path = |kind: &str, path: &Option<PathBuf>| {
        path.as_ref().map_or_else(|| format!("no {kind}"), |it| format!("{kind} {}", it.display()))
    };
    let ca = path("--ca", &context.ca);
    let credentials = path("--credentials", &context.credentials);
    format!("{} with {ca} and {credentials}", context.server.join(","))
}

fn format_table(contexts: &Contexts) -> String {
    let mut table = Table::new(["", "NAME", "SERVER", "CREDENTIALS"]);
    for (name, context) in &contexts.contexts {
        let star = if contexts.current.as_ref() == Some(name) { "*" } else { "" };
        let credentials = context.credentials.as_ref().map(|path| path.display().to_string());
        table.row([
            star.to_owned(),
            name.clone(),
            context.server.join(","),
            credentials.unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn saved_contexts_round_trip_and_are_readable_only_by_the_owner() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ottla/contexts.toml");
        assert_eq!(Contexts::read_from(&path).unwrap().current(), None);
        let context = Context { server: vec!["https://a:1".to_owned()], ..Context::default() };
        let contexts = Contexts {
            current: Some("prod".to_owned()),
            contexts: BTreeMap::from([("prod".to_owned(), context.clone())]),
        };
        contexts.write(&path).unwrap();
        let read = Contexts::read_from(&path).unwrap();
        assert_eq!((read.current(), read.lookup("prod").unwrap()), (Some(&context), &context));
        assert!(read.lookup("test").unwrap_err().message.contains("\"test\""));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(' ', "\u{a0}")).unwrap();
        assert!(Contexts::read_from(&path).unwrap_err().message.contains("U+00A0"));
        fs::write(&path, "contexts = 7").unwrap();
        assert!(Contexts::read_from(&path).unwrap_err().message.contains("contexts.toml"));
    }
    #[test]
    fn a_saved_cluster_is_replaced_only_on_request() {
        let context_for =
            |server: &str| Context { server: vec![server.to_owned()], ..Context::default() };
        let mut contexts = Contexts::default();
        contexts.insert("dev", context_for("a:1"), false).unwrap();
        contexts
            .insert("dev", context_for("a:1"), false)
            .expect("an identical context is accepted");
        let failure = contexts.insert("dev", context_for("b:1"), false).unwrap_err();
        assert_eq!(failure.exit, Exit::Conflict);
        assert!(failure.message.contains("a:1"), "{}", failure.message);
        contexts.insert("dev", context_for("b:1"), true).unwrap();
        assert_eq!(contexts.lookup("dev").unwrap(), &context_for("b:1"));
    }

    #[test]
    fn environment_variables_that_override_a_context_are_reported() {
        assert!(
            format_current("dev", &[]).starts_with("the current context is dev; commands use it")
        );
        let message = format_current("dev", &["OTTLA_SERVER", "OTTLA_CA"]);
        assert!(message.contains("OTTLA_SERVER and OTTLA_CA are set in this shell"), "{message}");
        assert!(message.ends_with("unset OTTLA_SERVER OTTLA_CA"), "{message}");
    }
}
