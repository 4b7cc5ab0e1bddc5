//! Where `ottla consume -g` and `ottla queue receive --ack` put records, and when those count as
//! processed.
//!
//! | destination | the records are processed when |
//! |---|---|
//! | `-- COMMAND` | the command has exited with 0 |
//! | a file | it is synced |
//! | a terminal or another device | they are written |
//! | any output, with `--at-most-once` | they are received, before they are written |
//!
//! A pipe or a socket cannot say whether its reader has processed a record, so it is refused.

use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use rustix::fs::{FileType, fstat, fsync};
use server_core::tasks::blocking;
use std::ffi::OsString;
use std::io;
use std::process::Stdio;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Destination {
    /// A program and its arguments.
    Command(OsString, Vec<OsString>),
    File,
    Device,
    AtMostOnce,
}

impl Destination {
    /// Returns `command`, or standard output if that is empty.
    pub(crate) fn of(command: &[OsString], is_at_most_once: bool) -> Result<Self, Failure> {
        if let Some((program, arguments)) = command.split_first() {
            return Ok(Self::Command(program.clone(), arguments.to_vec()));
        }
        if is_at_most_once {
            return Ok(Self::AtMostOnce);
        }
        let kind = FileType::from_raw_mode(fstat(io::stdout()).map_err(io::Error::from)?.st_mode);
        if kind.is_fifo() || kind.is_socket() {
            let message =
                "the output is a pipe or a socket, which loses records if its reader fails";
            return Err(Failure::new(Exit::Usage, message)
                .hint("name the reader after `--`, or accept that loss with --at-most-once"));
        }
        Ok(if kind.is_file() { Self::File } else { Self::Device })
    }

    /// Hands over what `print` writes.
    pub(crate) async fn deliver(
        &self,
        output: &mut Output,
        print: impl AsyncFnOnce(&mut Output) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let Self::Command(program, arguments) = self else {
            print(output).await?;
            return Ok(output.flush()?);
        };
        let mut input = output.in_memory();
        print(&mut input).await?;
        run(program, arguments, &input.into_bytes()?).await
    }

    /// Waits until the records that were handed over count as processed.
    pub(crate) async fn await_processed(&self) -> io::Result<()> {
        if *self == Self::File {
            blocking(|| fsync(io::stdout())).await??;
        }
        Ok(())
    }
}

/// Runs a command with `input` on its standard input, and fails unless it succeeds.
async fn run(program: &OsString, arguments: &[OsString], input: &[u8]) -> Result<(), Failure> {
    let failure = |reason: &dyn std::fmt::Display| {
        let message = format!("{}: {reason}", program.display());
        Failure::new(Exit::Failed, message)
            .hint("its records do not count as processed, and are delivered again")
    };
    let child = Command::new(program).args(arguments).stdin(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| failure(&error))?;
    if let Some(mut stdin) = child.stdin.take() {
        match stdin.write_all(input).await {
            // The command may stop reading early; its exit status decides.
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => return Err(failure(&error)),
            Ok(()) | Err(_) => {}
        }
    }
    let status = child.wait().await.map_err(|error| failure(&error))?;
    if status.success() { Ok(()) } else { Err(failure(&status)) }
}
