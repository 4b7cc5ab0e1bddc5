//! Shows what the broker says that a change would destroy, and gets the user's consent. The
//! commands have no rules of their own.

use clap::Args;
use cli::failure::Failure;
use cli::output::Output;
use client::ErrorCause;
use protocol::api::Impact;
use server_core::security::terminal::escape_line;

/// The `--yes` flag.
#[derive(Debug, Clone, Copy, Args)]
pub struct YesFlag {
    /// Accept the change and its losses without a prompt; needed without a terminal
    #[arg(long, short)]
    pub(crate) yes: bool,
}

/// The flags of a command whose change can destroy data.
#[derive(Debug, Clone, Copy, Args)]
pub struct GuardFlags {
    /// Print the data loss of the change without applying it
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub sure: YesFlag,
}

/// When a change needs consent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prompt {
    /// A deletion also takes the settings and the name away.
    Always,
    IfLossy,
}

impl GuardFlags {
    /// Shows the losses of a change, and fails unless the user accepts them. Returns false after a
    /// dry run.
    pub(crate) async fn review(
        self,
        impacts: &[Impact],
        (prompt, question): (Prompt, &str),
        output: &mut Output,
    ) -> Result<bool, Failure> {
        if self.dry_run {
            for impact in impacts {
                let result = serde_json::json!({ "dry_run": true, "impact": impact });
                output.result(&result, |_| match lines(impact).join("\n") {
                    text if text.is_empty() => "no records or jobs would be lost".to_owned(),
                    text => text,
                })?;
            }
            output.flush()?;
            output.note("nothing was changed; omit --dry-run to make the change");
            return Ok(false);
        }
        let is_lossy = impacts.iter().fold(false, |any, impact| warn(impact, output) | any);
        output.confirm(self.sure.yes || (prompt == Prompt::IfLossy && !is_lossy), question).await?;
        Ok(true)
    }
}

/// Returns the result of a change that accepts no loss, or `None` if the guard has refused it.
pub(crate) fn unless_refused<T>(
    result: Result<T, client::Error>,
) -> Result<Option<T>, client::Error> {
    match result {
        Err(error) if error.error_cause() == Some(ErrorCause::LossNotAccepted) => Ok(None),
        result => result.map(Some),
    }
}

/// Prints the losses as warnings. Returns whether there are any.
pub(crate) fn warn(impact: &Impact, output: &Output) -> bool {
    for line in lines(impact) {
        output.warn(line);
    }
    !impact.losses.is_empty()
}

fn lines(impact: &Impact) -> Vec<String> {
    impact.losses.iter().map(|loss| escape_line(&loss.message).into_owned()).collect()
}
