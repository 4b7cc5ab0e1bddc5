//! `ottla schema compatibility` and `ottla schema mode`. A subject inherits each from the registry
//! unless it has its own.

use super::registry::{Registry, code, parse_subject, tolerate};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::Call;
use protocol::path::segment;
use reqwest::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use std::fmt;

const LEVELS: [&str; 7] = [
    "BACKWARD",
    "BACKWARD_TRANSITIVE",
    "FORWARD",
    "FORWARD_TRANSITIVE",
    "FULL",
    "FULL_TRANSITIVE",
    "NONE",
];
const MODES: [&str; 4] = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];

pub(super) const COMPATIBILITY: Setting =
    Setting { name: "compatibility", route: "/config", unset_code: code::NO_OWN_LEVEL };
pub(super) const MODE: Setting =
    Setting { name: "mode", route: "/mode", unset_code: code::NO_OWN_MODE };

/// Flags of `ottla schema compatibility`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
With BACKWARD, a new schema must read the data of the latest version. With FORWARD, that version
must read the data of the new schema. FULL requires both. A transitive level checks all versions.")]
pub struct CompatibilityArgs {
    /// Set this level
    #[arg(long, value_name = "LEVEL", value_parser = LEVELS, ignore_case = true)]
    set: Option<String>,
    #[command(flatten)]
    scope: ScopeArgs,
}

/// Flags of `ottla schema mode`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
In IMPORT mode, `ottla schema register --id` chooses the ids, and compatibility is not checked.
As the mode of the registry, READONLY_OVERRIDE also applies to subjects with a mode of their own.")]
pub struct ModeArgs {
    /// Set this mode
    #[arg(long, value_name = "MODE", value_parser = MODES, ignore_case = true)]
    set: Option<String>,
    /// Enter IMPORT mode although there are versions already
    #[arg(long, requires = "set")]
    force: bool,
    #[command(flatten)]
    scope: ScopeArgs,
}

#[derive(Debug, clap::Args)]
struct ScopeArgs {
    /// The subject, which need not exist yet [default: the whole registry]
    #[arg(value_parser = parse_subject)]
    subject: Option<String>,
    /// Make the subject follow the registry, or restore the registry's default
    #[arg(long, conflicts_with = "set")]
    reset: bool,
}

/// One of the two settings.
pub(super) struct Setting {
    /// The field in requests and in JSON output.
    name: &'static str,
    route: &'static str,
    /// The error code for a subject without a value of its own.
    unset_code: u32,
}

/// The value of a setting that is in effect.
#[derive(Deserialize)]
pub(super) struct SettingValue {
    #[serde(rename = "mode", alias = "compatibilityLevel")]
    pub(super) value: String,
    #[serde(skip)]
    is_inherited: bool,
}

/// Shows or changes a compatibility level.
pub(super) async fn compatibility(
    args: CompatibilityArgs,
    registry: &Registry,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let change = COMPATIBILITY.change(&args.scope, args.set.as_deref(), "");
    COMPATIBILITY.run(args.scope.subject.as_deref(), change, registry, output).await
}

/// Shows or changes a mode.
pub(super) async fn mode(
    args: ModeArgs,
    registry: &Registry,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let query = if args.force { "?force=true" } else { "" };
    let change = MODE.change(&args.scope, args.set.as_deref(), query);
    let needs_empty =
        !args.force && args.set.is_some_and(|mode| mode.eq_ignore_ascii_case("import"));
    MODE.run(args.scope.subject.as_deref(), change, registry, output).await.map_err(|failure| {
        if needs_empty && failure.error_code == Some(code::NOT_PERMITTED) {
            return failure.hint("pass --force to import beside the existing versions");
        }
        failure
    })
}

impl Setting {
    /// Reads the value of a subject, or of the registry.
    pub(super) async fn read(
        &self,
        registry: &Registry,
        subject: Option<&str>,
    ) -> Result<SettingValue, Failure> {
        match tolerate(&[self.unset_code], registry.get(self.path(subject)).await)? {
            Some(own) => Ok(own),
            None => Ok(SettingValue { is_inherited: true, ..registry.get(self.path(None)).await? }),
        }
    }

    fn path(&self, subject: Option<&str>) -> String {
        subject
            .map_or_else(|| self.route.to_owned(), |it| format!("{}/{}", self.route, segment(it)))
    }

    /// Returns the request that the flags ask for, unless they only show the value.
    fn change(&self, scope: &ScopeArgs, value: Option<&str>, query: &str) -> Option<Call> {
        let target = self.path(scope.subject.as_deref()) + query;
        match value {
            Some(value) => {
                Some(Call::new(Method::PUT, target).json(&json!({ self.name: value })).repeatable())
            }
            None => scope.reset.then(|| Call::new(Method::DELETE, target)),
        }
    }

    /// Makes the change, and prints the value that is in effect afterwards.
    async fn run(
        &self,
        subject: Option<&str>,
        change: Option<Call>,
        registry: &Registry,
        output: &mut Output,
    ) -> Result<Exit, Failure> {
        if let Some(call) = &change {
            registry.call::<IgnoredAny>(call.clone()).await?;
        }
        let current = self.read(registry, subject).await?;
        let result = json!({ "subject": subject, self.name: current.value, "inherited": current.is_inherited });
        if change.is_some() {
            let owner = subject.unwrap_or("the registry");
            output.done(&result, |_| format!("the {} of {owner} is now {current}", self.name))?;
        } else {
            output.result(&result, |_| current.to_string())?;
        }
        Ok(Exit::Done)
    }
}

impl fmt::Display for SettingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.value, if self.is_inherited { " (inherited)" } else { "" })
    }
}
