//! Where `ottla consume -g` puts records, and when they count as processed.
//!
//! | destination | the records are processed when |
//! |---|---|
//! | `-- COMMAND` | the command has exited with 0 |
//! | a file | it is synced |
//! | a pipe | its reader has taken them out, and has not closed it |
//! | anything else, such as a terminal | they are written |

use super::printer::RecordPrinter;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use client::consumer::Record;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat, fsync};
use server_core::tasks::blocking;
use std::ffi::OsString;
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::sleep;

/// The interval at which a pipe is checked for being empty. No event reports that.
const PIPE_CHECK_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Debug, Clone)]
pub(crate) enum Destination {
    /// A program and its arguments.
    Command(OsString, Vec<OsString>),
    File,
    Pipe,
    Other,
}

impl Destination {
    /// Returns `command`, or standard output if that is empty.
    pub(crate) fn of(command: &[OsString]) -> io::Result<Self> {
        if let Some((program, arguments)) = command.split_first() {
            return Ok(Self::Command(program.clone(), arguments.to_vec()));
        }
        let kind = FileType::from_raw_mode(fstat(io::stdout())?.st_mode);
        Ok(if kind.is_file() {
            Self::File
        } else if kind.is_fifo() {
            Self::Pipe
        } else {
            Self::Other
        })
    }

    /// Hands over the records of one poll.
    pub(super) async fn deliver(
        &self,
        records: &[Record],
        printer: &mut RecordPrinter,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let Self::Command(program, arguments) = self else {
            return print(records, printer, output).await;
        };
        if records.is_empty() {
            return Ok(());
        }
        let mut input = output.in_memory();
        print(records, printer, &mut input).await?;
        run(program, arguments, &input.into_bytes()?).await
    }

    /// Waits until the records that were handed over count as processed.
    pub(crate) async fn await_processed(&self) -> io::Result<()> {
        match self {
            Self::File => Ok(blocking(|| fsync(io::stdout())).await??),
            Self::Pipe => loop {
                let is_empty = rustix::io::ioctl_fionread(io::stdout())? == 0;
                if has_lost_reader()? {
                    return Err(io::ErrorKind::BrokenPipe.into());
                }
                if is_empty {
                    return Ok(());
                }
                sleep(PIPE_CHECK_INTERVAL).await;
            },
            Self::Command(..) | Self::Other => Ok(()),
        }
    }
}

fn has_lost_reader() -> io::Result<bool> {
    let stdout = io::stdout();
    let mut descriptors = [PollFd::new(&stdout, PollFlags::OUT)];
    poll(&mut descriptors, Some(&Timespec::default()))?;
    Ok(descriptors.iter().any(|it| it.revents().intersects(PollFlags::ERR | PollFlags::HUP)))
}

async fn print(
    records: &[Record],
    printer: &mut RecordPrinter,
    output: &mut Output,
) -> Result<(), Failure> {
    for record in records {
        printer.print(record, output).await?;
    }
    Ok(output.flush()?)
}

/// Runs a command with `input` on its standard input, and fails unless it succeeds.
async fn run(program: &OsString, arguments: &[OsString], input: &[u8]) -> Result<(), Failure> {
    let failure = |reason: &dyn std::fmt::Display| {
        let message = format!("{}: {reason}", program.display());
        Failure::new(Exit::Failed, message)
            .hint("its records were not committed, and are read again")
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
