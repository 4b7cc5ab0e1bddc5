//! `ottla completions`: generates shell completion scripts.

use crate::arguments;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};

/// Flags of `ottla completions`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ottla completions bash > ~/.local/share/bash-completion/completions/ottla
  ottla completions zsh > \"${fpath[1]}/_ottla\"
  ottla completions fish > ~/.config/fish/completions/ottla.fish")]
pub(crate) struct CompletionsArgs {
    /// The shell to generate completions for
    shell: clap_complete::Shell,
}

/// Prints the completion script.
pub(crate) fn run(args: &CompletionsArgs, output: &mut Output) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut arguments::command(), "ottla", &mut script);
    match output.format() {
        Format::Text => output.bytes(&script)?,
        Format::Json => {
            let script = String::from_utf8_lossy(&script);
            output
                .json(&serde_json::json!({ "shell": args.shell.to_string(), "script": script }))?;
        }
    }
    Ok(Exit::Done)
}
