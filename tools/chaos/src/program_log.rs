//! Collects the output of the program, whose amount is unlimited, in a bounded file and a tail.

use std::fs::File;
use std::io::{self, PipeWriter, Write};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The maximum size of the start of the output, which the file keeps.
const FILE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum size of the end of the output, which the report shows.
const TAIL_BYTES_MAX: usize = 32 * 1024;
/// How long to wait for the end of the output. A process that could not be killed keeps it open.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// A pipe whose contents are copied to a file.
#[derive(Debug)]
pub(super) struct ProgramLog {
    writer: PipeWriter,
    reader: JoinSet<String>,
}

impl ProgramLog {
    pub(super) fn create(file: File) -> io::Result<Self> {
        let (output, writer) = io::pipe()?;
        let mut reader = JoinSet::new();
        reader.spawn(copy(pipe::Receiver::from_owned_fd(output.into())?, file));
        Ok(Self { writer, reader })
    }

    pub(super) fn writer(&self) -> io::Result<PipeWriter> {
        self.writer.try_clone()
    }

    /// Returns the end of the output. All writers must be closed.
    pub(super) async fn into_tail(mut self) -> String {
        drop(self.writer);
        match timeout(END_TIMEOUT, self.reader.join_next()).await {
            Ok(Some(Ok(tail))) => tail,
            _ => "(a process still holds the output open)".to_owned(),
        }
    }
}

async fn copy(mut output: pipe::Receiver, file: File) -> String {
    let mut file = Some(file);
    let mut total = 0_usize;
    let mut tail = Vec::new();
    let mut chunk = Vec::with_capacity(TAIL_BYTES_MAX);
    while matches!(output.read_buf(&mut chunk).await, Ok(1..)) {
        total = total.saturating_add(chunk.len());
        let is_full = total > FILE_BYTES_MAX;
        let bytes: &[u8] = if is_full { b"\n(the rest is omitted)\n" } else { &chunk };
        // Reading continues without the file, because a closed pipe would kill the program.
        file.take_if(|file| file.write_all(bytes).is_err() || is_full);
        tail.append(&mut chunk);
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES_MAX));
    }
    String::from_utf8_lossy(&tail).into_owned()
}
