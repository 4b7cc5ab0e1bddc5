//! Writes a node's log on a thread of its own, because standard error may be a file on a stalled
//! disk, or a pipe that nobody reads.
//!
//! A caller waits briefly for its line, so that a crash does not lose the lines that explain it.
//! Once that wait expires, nobody waits until the thread has caught up.

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::LazyLock;
use std::thread::Builder;
use std::time::Duration;

/// The size of the unwritten lines beyond which new lines are dropped.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// How long a caller waits for its line.
const LINE_TIMEOUT: Duration = Duration::from_millis(20);
/// How long the process waits for unwritten lines before it exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: LazyLock<LogQueue> = LazyLock::new(LogQueue::default);

#[derive(Default)]
struct LogQueue {
    state: Mutex<State>,
    queued: Condvar,
    drained: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// The size of `lines` and of the line that is being written.
    bytes: usize,
    dropped: u64,
    is_behind: bool,
}

impl LogQueue {
    fn push(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.bytes >= QUEUE_BYTES_MAX {
            state.dropped += 1;
            return;
        }
        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        self.queued.notify_one();
        if !state.is_behind && self.drained.wait_for(&mut state, LINE_TIMEOUT).timed_out() {
            state.is_behind = state.bytes > 0;
        }
    }

    /// Waits for a line and writes it. After the last one, returns how many were dropped.
    fn write_next(&self, output: &mut impl Write) -> u64 {
        let mut state = self.state.lock();
        self.queued.wait_while(&mut state, |state| state.lines.is_empty());
        let line = state.lines.pop_front().unwrap_or_default();
        drop(state);
        // There is nowhere to report an error.
        drop(output.write_all(&line));
        let mut state = self.state.lock();
        state.bytes -= line.len();
        if state.bytes > 0 {
            return 0;
        }
        state.is_behind = false;
        self.drained.notify_all();
        std::mem::take(&mut state.dropped)
    }
}

fn write_continually() {
    loop {
        let dropped = QUEUE.write_next(&mut io::stderr());
        if dropped > 0 {
            tracing::warn!(dropped, "log lines were dropped because standard error was blocked");
        }
    }
}

/// Waits for the unwritten lines. Call it before the process exits.
pub fn flush() {
    QUEUE.drained.wait_while_for(&mut QUEUE.state.lock(), |state| state.bytes > 0, FLUSH_TIMEOUT);
}

/// Standard error behind the queue. Each write must be a whole line.
pub struct QueuedStderr;

impl Write for QueuedStderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        static HAS_THREAD: LazyLock<bool> =
            LazyLock::new(|| Builder::new().name("log".into()).spawn(write_continually).is_ok());
        if !*HAS_THREAD {
            return io::stderr().write(line);
        }
        QUEUE.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_output_keeps_the_first_lines_and_counts_the_rest() {
        let queue = LogQueue::default();
        for byte in 0..5 {
            queue.push(&vec![byte; QUEUE_BYTES_MAX / 2]);
        }
        let mut output = Vec::new();
        assert_eq!([(); 2].map(|()| queue.write_next(&mut output)), [0, 3]);
        queue.push(&[9]);
        assert_eq!(queue.write_next(&mut output), 0);
        output.dedup();
        assert_eq!(output, [0, 1, 9]);
    }
}
