//! Starts and stops the program under test, and the check command.

use super::program_log::ProgramLog;
use super::proxy::Addresses;
use super::supervisor::SIGNAL_BASE;
use cli::exit::Exit;
use cli::failure::Failure;
use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::{Child, Command};

/// The variables that would point the program's `ottla` commands at another cluster.
const REMOVED_VARIABLES: [&str; 3] = ["OTTLA_CONTEXT", "OTTLA_CA", "OTTLA_CREDENTIALS"];

/// A command that runs under a supervisor, and can be started again.
#[derive(Debug)]
pub(super) struct Program {
    command: Command,
    supervisor: Child,
}

impl Program {
    pub(super) fn start(
        words: &[OsString],
        addresses: &Addresses,
        log: &ProgramLog,
    ) -> Result<Self, Failure> {
        let url = format!("http://{}", addresses.balanced);
        let servers: Vec<&str> = addresses.nodes.iter().map(|node| node.http.as_str()).collect();
        let urls = format!("http://{}", servers.join(",http://"));
        let kafka: Vec<&str> = addresses.nodes.iter().map(|node| node.kafka.as_str()).collect();
        let kafka = kafka.join(",");
        let placeholders = [("{url}", &*url), ("{urls}", &*urls), ("{kafka}", &*kafka)];

        let mut command = Command::new(own_path()?);
        command
            .args(["chaos", "--supervise-for", &std::process::id().to_string(), "--"])
            .args(words.iter().map(|word| fill_in(word, &placeholders)))
            .env("OTTLA_URL", &url)
            .env("OTTLA_URLS", &urls)
            .env("OTTLA_SERVER", servers.join(","))
            .env("KAFKA_BOOTSTRAP_SERVERS", &kafka)
            .env("SCHEMA_REGISTRY_URL", &url)
            // A background process group would be suspended when it reads from the terminal.
            .stdin(if io::stdin().is_terminal() { Stdio::null() } else { Stdio::inherit() })
            .stdout(log.writer().map_err(failure)?)
            .stderr(log.writer().map_err(failure)?)
            .process_group(0);
        for name in REMOVED_VARIABLES {
            command.env_remove(name);
        }
        Ok(Self { supervisor: command.spawn().map_err(failure)?, command })
    }

    /// Waits until all processes of the program are gone, and returns its exit code.
    pub(super) async fn wait(&mut self) -> Result<i32, Failure> {
        let status = self.supervisor.wait().await.map_err(failure)?;
        Ok(status.code().unwrap_or(SIGNAL_BASE + status.signal().unwrap_or_default()))
    }

    pub(super) fn is_running(&mut self) -> Result<bool, Failure> {
        Ok(self.supervisor.try_wait().map_err(failure)?.is_none())
    }

    /// Sends SIGTERM to the program's process group.
    pub(super) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Kills all processes of the program, and returns its exit code.
    pub(super) async fn kill(&mut self) -> Result<i32, Failure> {
        self.signal(Signal::HUP);
        self.wait().await
    }

    /// Starts the program again after it has ended.
    pub(super) fn restart(&mut self) -> Result<(), Failure> {
        self.supervisor = self.command.spawn().map_err(failure)?;
        Ok(())
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = self.supervisor.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // The supervisor may have just exited.
            kill_process(pid, signal).ok();
        }
    }
}

/// Returns the path of this executable.
pub(super) fn own_path() -> Result<PathBuf, Failure> {
    std::env::current_exe().map_err(failure)
}

#[expect(clippy::needless_pass_by_value, reason = "it is passed to map_err")]
fn failure(error: io::Error) -> Failure {
    Failure::new(Exit::Failed, format!("cannot run the program: {error}"))
}

/// Fails if `name` cannot be run, so that a typo costs no cluster start.
pub(super) fn check_runnable(name: &OsStr) -> Result<(), Failure> {
    let path = Path::new(name);
    let is_path = name.as_encoded_bytes().contains(&b'/');
    let candidates: Vec<PathBuf> = match std::env::var_os("PATH") {
        _ if is_path => vec![path.to_owned()],
        Some(directories) => {
            std::env::split_paths(&directories).map(|directory| directory.join(name)).collect()
        }
        // Without `PATH`, the system searches its default directories, so skip the check.
        None => return Ok(()),
    };
    if candidates.iter().any(|it| it.is_file() && access(it, Access::EXEC_OK).is_ok()) {
        return Ok(());
    }
    let name = path.display();
    if path.is_dir() {
        return Err(Failure::new(Exit::Usage, format!("{name} is a directory, not a program")));
    }
    if is_path && path.exists() {
        return Err(Failure::new(Exit::Usage, format!("{name} is not executable"))
            .hint("put its interpreter before it, or run chmod +x on it"));
    }
    let hint = if path.exists() {
        format!("write ./{name}, or put its interpreter before it")
    } else {
        "pass the program and its arguments as separate words, or use sh -c 'COMMAND'".to_owned()
    };
    Err(Failure::new(Exit::NotFound, format!("program not found: {name}")).hint(hint))
}

/// Replaces a placeholder that begins an argument, or the value in `NAME=VALUE`. Elsewhere it may
/// be part of a script, such as `${url}` in a shell.
fn fill_in(word: &OsStr, placeholders: &[(&str, &str)]) -> OsString {
    let text = word.to_str().unwrap_or_default();
    for (placeholder, value) in placeholders {
        if let Some((before, after)) = text.split_once(placeholder)
            && (before.is_empty() || before.ends_with('='))
            && !text.contains(char::is_whitespace)
        {
            return format!("{before}{value}{after}").into();
        }
    }
    word.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_outside_scripts() {
        for (word, expected) in [
            ("{url}", "U"),
            ("{url}/v1/topics", "U/v1/topics"),
            ("--server={url}", "--server=U"),
            ("{urls}", "{urls}"),
            ("${url}", "${url}"),
            ("print(f'at={url}', 1)", "print(f'at={url}', 1)"),
        ] {
            assert_eq!(fill_in(word.as_ref(), &[("{url}", "U")]), expected);
        }
    }
}
