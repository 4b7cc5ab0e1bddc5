//! `ottla completions`: generates shell completion scripts.

use super::exit::Exit;
use super::failure::Failure;
use super::output::{Format, Output};
use super::words;

/// Flags of `ottla completions`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  ottla completions bash > ~/.local/share/bash-completion/completions/ottla
  ottla completions zsh > \"${fpath[1]}/_ottla\"
  ottla completions fish > ~/.config/fish/completions/ottla.fish")]
pub(super) struct CompletionsArgs {
    /// The shell to generate completions for
    shell: clap_complete::Shell,
}

/// Prints the completion script.
pub(super) fn run(args: &CompletionsArgs, output: &mut Output) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut words::command(), "ottla", &mut script);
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
