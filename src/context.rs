//! `ottla context`: clusters that are noted under a name, so that no command has to say where they are and who asks.
//!
//! The file has addresses and paths, and no secrets: those stay where they are.

use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use super::table::Table;
use clap::Subcommand;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// What to do with noted clusters.
#[derive(Debug, Subcommand)]
pub(super) enum ContextCommand {
    /// List them; the one in use has a star
    #[command(visible_alias = "ls")]
    List,
    /// Note a cluster, as --server, --ca and --credentials say, and use it
    Add {
        /// What to call it
        name: String,
        /// Take it in place of another one that is noted under this name
        #[arg(long)]
        replace: bool,
    },
    /// Use another one from now on
    Use {
        /// What it is called
        name: String,
    },
    /// Forget one; the cluster stays as it is
    #[command(visible_alias = "rm")]
    Remove {
        /// What it is called
        name: String,
    },
}

/// A noted cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Context {
    /// The addresses of the cluster's brokers.
    pub(super) server: Vec<String>,
    /// Who vouches for them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) ca: Option<PathBuf>,
    /// The file with the user's name and password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) credentials: Option<PathBuf>,
}

/// The variables that go before what is noted.
const VARIABLES: [&str; 4] = ["OTTLA_CONTEXT", "OTTLA_SERVER", "OTTLA_CA", "OTTLA_CREDENTIALS"];

/// The file with all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Contexts {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    #[serde(default)]
    contexts: BTreeMap<String, Context>,
}

/// Where the file is (XDG Base Directory Specification); nowhere without a home.
fn path() -> Option<PathBuf> {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let config = set("XDG_CONFIG_HOME").map(PathBuf::from);
    let config = config.or_else(|| Some(PathBuf::from(set("HOME")?).join(".config")));
    Some(config?.join("ottla").join("contexts.toml"))
}

impl Contexts {
    /// Those of this user.
    pub(super) fn read() -> Result<Self, Failure> {
        path().map_or_else(|| Ok(Self::default()), |path| Self::read_from(&path))
    }

    fn read_from(path: &Path) -> Result<Self, Failure> {
        let text = match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            text => text.map_err(|error| Failure::file(path, &error))?,
        };
        toml::from_str(&text).map_err(|error| {
            Failure::new(Exit::Failed, format!("{}: {}", path.display(), error.message()))
        })
    }

    /// Writes the file whole, or not at all.
    fn write(&self, path: &Path) -> Result<(), Failure> {
        let unfinished = path.with_extension("unfinished");
        let written = || {
            DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
            let mut file = OpenOptions::new();
            let mut file =
                file.write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
            file.write_all(toml::to_string(self).map_err(io::Error::other)?.as_bytes())?;
            fs::rename(&unfinished, path)
        };
        written().map_err(|error: io::Error| Failure::file(path, &error))
    }

    /// Notes a cluster. Another one under its name is not lost by mistake.
    fn note(&mut self, name: &str, context: Context, replace: bool) -> Result<(), Failure> {
        if let Some(there) = self.contexts.get(name).filter(|there| **there != context && !replace)
        {
            let message = format!("{name} is noted already: {}", told(there));
            return Err(Failure::new(Exit::Conflict, message).hint("--replace takes the new one"));
        }
        self.contexts.insert(name.to_owned(), context);
        Ok(())
    }

    /// The one in use.
    pub(super) fn current(&self) -> Option<&Context> {
        self.contexts.get(self.current.as_ref()?)
    }

    /// The one of that name.
    pub(super) fn named(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            let failure = Failure::new(Exit::NotFound, format!("no cluster is noted as {name:?}"));
            failure.hint("`ottla context list` shows those that are, `ottla context add` notes one")
        })
    }
}

/// Runs one of them; `given` is what the flags say.
pub(super) fn run(
    command: ContextCommand,
    given: &Context,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let missing = || Failure::new(Exit::Failed, "neither XDG_CONFIG_HOME nor HOME is set");
    let path = path().ok_or_else(missing)?;
    let mut all = Contexts::read_from(&path)?;
    let noted = match command {
        ContextCommand::List => {
            output.result(&all, table)?;
            return Ok(Exit::Done);
        }
        ContextCommand::Add { name, replace } => {
            let context = whole(given, &name)?;
            all.note(&name, context.clone(), replace)?;
            output.note(format!("{name} is {}", told(&context)));
            name
        }
        ContextCommand::Use { name } => {
            all.named(&name)?;
            name
        }
        ContextCommand::Remove { name } => {
            all.named(&name)?;
            all.contexts.remove(&name);
            all.current.take_if(|current| *current == name);
            all.write(&path)?;
            output.deleted(&[&format!("context {name}")])?;
            return Ok(Exit::Done);
        }
    };
    all.current = Some(noted.clone());
    all.write(&path)?;
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    let before: Vec<&str> = VARIABLES.into_iter().filter(is_set).collect();
    let row = serde_json::json!({ "current": noted, "overridden_by": before });
    output.done(&row, |_| in_use(&noted, &before))?;
    Ok(Exit::Done)
}

/// What the next commands speak to, beside variables that go before what is noted.
fn in_use(noted: &str, before: &[&str]) -> String {
    if before.is_empty() {
        return format!("commands speak to {noted} from now on, unless they name a server");
    }
    let (names, verb) = (before.join(" and "), if before.len() == 1 { "is" } else { "are" });
    format!(
        "{noted} is in use, but {names} {verb} set in this shell and {verb} taken before it: unset {}",
        before.join(" ")
    )
}

/// What the flags and their variables say, with paths that hold wherever a command is run.
fn whole(given: &Context, name: &str) -> Result<Context, Failure> {
    if given.server.is_empty() {
        let failure = Failure::new(Exit::Usage, "--server is missing: where is it?");
        return Err(failure.hint(format!("`ottla context add {name} --server HOST:8080`")));
    }
    let whole =
        |path: &PathBuf| fs::canonicalize(path).map_err(|error| Failure::file(path, &error));
    Ok(Context {
        server: given.server.clone(),
        ca: given.ca.as_ref().map(whole).transpose()?,
        credentials: given.credentials.as_ref().map(whole).transpose()?,
    })
}

/// All that is noted of a cluster: a part of it may have come from variables.
fn told(context: &Context) -> String {
    let path = |kind: &str, path: &Option<PathBuf>| {
        path.as_ref().map_or_else(|| format!("no {kind}"), |it| format!("{kind} {}", it.display()))
    };
    let (ca, credentials) =
        (path("--ca", &context.ca), path("--credentials", &context.credentials));
    format!("{} with {ca} and {credentials}", context.server.join(","))
}

fn table(all: &Contexts) -> String {
    let mut table = Table::new(["", "NAME", "SERVER", "CREDENTIALS"]);
    for (name, context) in &all.contexts {
        let star = if all.current.as_ref() == Some(name) { "*" } else { "" };
        let credentials = context.credentials.as_ref().map(|path| path.display().to_string());
        table.row([
            star.to_owned(),
            name.clone(),
            context.server.join(","),
            credentials.unwrap_or_else(|| "-".to_owned()),
        ]);
    }
    table.lines()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn what_is_noted_is_found_again_by_its_owner_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ottla/contexts.toml");
        assert_eq!(Contexts::read_from(&path).unwrap().current(), None);
        let context = Context { server: vec!["https://a:1".to_owned()], ..Context::default() };
        let all = Contexts {
            current: Some("prod".to_owned()),
            contexts: BTreeMap::from([("prod".to_owned(), context.clone())]),
        };
        all.write(&path).unwrap();
        let read = Contexts::read_from(&path).unwrap();
        assert_eq!((read.current(), read.named("prod").unwrap()), (Some(&context), &context));
        assert!(read.named("test").unwrap_err().message.contains("\"test\""));
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        fs::write(&path, "contexts = 7").unwrap();
        assert!(Contexts::read_from(&path).unwrap_err().message.contains("contexts.toml"));
    }
    #[test]
    fn a_cluster_that_is_noted_is_replaced_only_on_request() {
        let at = |server: &str| Context { server: vec![server.to_owned()], ..Context::default() };
        let mut all = Contexts::default();
        all.note("dev", at("a:1"), false).unwrap();
        all.note("dev", at("a:1"), false).expect("it says the same");
        let failure = all.note("dev", at("b:1"), false).unwrap_err();
        assert_eq!(failure.exit, Exit::Conflict);
        assert!(failure.message.contains("a:1"), "{}", failure.message);
        all.note("dev", at("b:1"), true).unwrap();
        assert_eq!(all.named("dev").unwrap(), &at("b:1"));
    }

    #[test]
    fn variables_that_go_before_a_context_are_named() {
        assert!(in_use("dev", &[]).starts_with("commands speak to dev from now on"));
        let told = in_use("dev", &["OTTLA_SERVER", "OTTLA_CA"]);
        assert!(told.contains("OTTLA_SERVER and OTTLA_CA are set in this shell"), "{told}");
        assert!(told.ends_with("unset OTTLA_SERVER OTTLA_CA"), "{told}");
    }
}
