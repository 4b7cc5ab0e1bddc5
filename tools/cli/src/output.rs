//! All output of client commands: results go to standard output, and notes and errors go to
//! standard error.
//!
//! Clients choose much of the text that commands print, so everything except [`Output::bytes`] is
//! escaped on its way out.

pub mod log;
pub mod log_queue;
pub mod stderr;

use super::exit::Exit;
use super::failure::Failure;
use super::program;
use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressStyle};
use rustix::fs::{FileType, fstat};
use serde::Serialize;
use server_core::security::terminal::{escape_json, escape_line, escape_text};
use std::future::Future;
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};

/// The size of the standard output buffer.
const BUFFER_BYTES: usize = 64 * 1024;

/// The interval between spinner frames.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// The output format of results and errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Format {
    /// Human-readable tables and messages.
    #[default]
    Text,
    /// One JSON value per result; errors as one JSON object on standard error.
    Json,
}

/// Whether output may contain ANSI colour escapes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Colour {
    /// Never use colours
    Never,
    /// Use colours if the stream is a terminal.
    Auto,
}

/// Whether notes and progress are shown in addition to results.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notes {
    /// Notes are not shown.
    Quiet,
    /// Notes, progress and confirmations are shown.
    Shown,
}

/// The output streams of a command. Standard output is buffered, so call [`Output::flush`] before
/// waiting.
#[derive(Debug)]
pub struct Output {
    stdout: BufWriter<Sink>,
    is_terminal: bool,
    format: Format,
    colour: Colour,
    notes: Notes,
}

/// Where results are written.
#[derive(Debug)]
enum Sink {
    Stdout(Stdout),
    Memory(Vec<u8>),
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            // `Stdout::write` reports success if the descriptor is not open for writing.
            Self::Stdout(stdout) => Ok(rustix::io::write(&*stdout, bytes)?),
            Self::Memory(memory) => memory.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Output {
    /// Creates an output that writes to standard output and standard error.
    pub fn new(format: Format, colour: Colour, notes: Notes) -> Self {
        let stdout = BufWriter::with_capacity(BUFFER_BYTES, Sink::Stdout(io::stdout()));
        Self { stdout, is_terminal: io::stdout().is_terminal(), format, colour, notes }
    }

    /// Returns an output with the same settings that collects its results, as a pipe would get
    /// them.
    #[must_use]
    pub fn in_memory(&self) -> Self {
        Self { stdout: BufWriter::new(Sink::Memory(Vec::new())), is_terminal: false, ..*self }
    }

    /// Returns the results that an output of [`Output::in_memory`] has collected.
    pub fn into_bytes(self) -> io::Result<Vec<u8>> {
        match self.stdout.into_inner()? {
            Sink::Memory(bytes) => Ok(bytes),
            Sink::Stdout(_) => Ok(Vec::new()),
        }
    }

    /// Returns the output format.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns whether standard output is a terminal.
    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Returns whether progress is shown, which requires a terminal on standard error and no
    /// `--quiet`.
    pub fn shows_progress(&self) -> bool {
        self.notes == Notes::Shown && io::stderr().is_terminal()
    }

    /// Starts a spinner with the message `message`. The spinner is hidden unless progress is shown.
    pub fn spinner(&self, message: &str) -> ProgressBar {
        if !self.shows_progress() {
            return ProgressBar::hidden();
        }
        let style = ProgressStyle::with_template("{spinner} {msg} ({elapsed})");
        let bar = ProgressBar::new_spinner()
            .with_style(style.expect("the template is valid"))
            .with_message(escape_line(message).into_owned());
        bar.enable_steady_tick(TICK_INTERVAL);
        stderr::set_spinner(&bar);
        bar
    }

    /// Awaits `future` while showing a spinner with the message `message`.
    pub async fn with_spinner<T>(&self, message: &str, future: impl Future<Output = T>) -> T {
        let bar = self.spinner(message);
        let result = future.await;
        bar.finish_and_clear();
        result
    }

    /// Starts a spinner only if standard output is a regular file. In a pipeline, another command
    /// may be using the terminal.
    pub fn spinner_if_redirected(&self, message: &str) -> ProgressBar {
        let stat = fstat(io::stdout());
        let is_file = stat.is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
        if is_file { self.spinner(message) } else { ProgressBar::hidden() }
    }

    /// Writes bytes unchanged. The caller escapes untrusted data if [`Output::is_terminal`].
    pub fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stdout.write_all(bytes)
    }

    /// Writes one line of text output, with control characters escaped.
    pub fn line(&mut self, line: impl AsRef<str>) -> io::Result<()> {
        writeln!(self.stdout, "{}", escape_text(line.as_ref()))
    }

    /// Writes a line in the given ANSI colour, if colours are enabled.
    pub fn painted_line(&mut self, ansi: u8, line: &str) -> io::Result<()> {
        let painted = self.paint(&io::stdout(), ansi, &escape_text(line));
        writeln!(self.stdout, "{painted}")
    }

    /// Reports the names of deleted objects. Prints nothing if `names` is empty.
    pub fn deleted(&mut self, names: &[&str]) -> io::Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        let value = serde_json::json!({ "deleted": names });
        self.done(&value, |_| format!("deleted {}", names.join(", ")))
    }

    /// Writes a value as one line of JSON.
    pub fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        let json = serde_json::to_string(value)?;
        self.stdout.write_all(escape_json(&json).as_bytes())?;
        self.stdout.write_all(b"\n")
    }

    /// Writes a result in the selected format. `text` renders it for text output.
    pub fn result<T: Serialize>(
        &mut self,
        value: &T,
        text: impl FnOnce(&T) -> String,
    ) -> io::Result<()> {
        match self.format {
            Format::Json => self.json(value),
            Format::Text => self.line(text(value)),
        }
    }

    /// Writes the confirmation of a change. `--quiet` suppresses it in text output, but not in JSON
    /// output.
    pub fn done<T: Serialize>(
        &mut self,
        value: &T,
        text: impl FnOnce(&T) -> String,
    ) -> io::Result<()> {
        match (self.format, self.notes) {
            (Format::Text, Notes::Quiet) => Ok(()),
            (Format::Text | Format::Json, _) => self.result(value, text),
        }
    }

    /// Writes an informational message to standard error, unless `--quiet` is set.
    pub fn note(&self, note: impl AsRef<str>) {
        if self.notes == Notes::Shown {
            stderr::print(&escape_text(note.as_ref()));
        }
    }

    /// Prints a warning to standard error. `--quiet` does not suppress it, because it concerns the
    /// user's data.
    pub fn warn(&self, warning: impl AsRef<str>) {
        let label = self.paint(&io::stderr(), YELLOW, "warning:");
        stderr::print(&format!("{label} {}", escape_text(warning.as_ref())));
    }

    /// Returns whether [`Output::done`] prints text output.
    pub fn shows_done_as_text(&self) -> bool {
        (self.format, self.notes) == (Format::Text, Notes::Shown)
    }

    /// Returns whether prompts are possible, which requires terminals on standard input and
    /// standard error.
    pub fn can_prompt(&self) -> bool {
        io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Prompts for confirmation of a destructive action unless `yes` is set. Fails if the user
    /// declines, or if there is no terminal.
    pub async fn confirm(&self, yes: bool, question: &str) -> Result<(), Failure> {
        if yes {
            return Ok(());
        }
        if !self.can_prompt() {
            let message =
                format!("nothing was changed, because no terminal can answer: {question}");
            return Err(Failure::new(Exit::Usage, message).hint("pass --yes to confirm"));
        }
        drop(write!(io::stderr(), "{} [y/N] ", escape_text(question)));
        let mut input = String::new();
        BufReader::new(tokio::io::stdin()).read_line(&mut input).await?;
        match input.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::new(Exit::Failed, "cancelled; nothing was changed")),
        }
    }

    /// Flushes the standard output buffer.
    pub fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }

    /// Returns `text` in the given ANSI colour, if colours are enabled for `stream`.
    pub fn paint(&self, stream: &impl IsTerminal, ansi: u8, text: &str) -> String {
        match self.colour {
            Colour::Auto if stream.is_terminal() => format!("\x1b[1;{ansi}m{text}\x1b[0m"),
            Colour::Auto | Colour::Never => text.to_owned(),
        }
    }

    /// Flushes the output, prints the failure if there is one, and returns the exit status.
    pub fn finish(mut self, result: Result<Exit, Failure>) -> Exit {
        let result = match self.flush() {
            Ok(()) => result,
            Err(error) => result.and(Err(error.into())),
        };
        let failure = match result {
            Ok(exit) => return exit,
            Err(failure) => failure,
        };
        if !failure.message.is_empty() {
            stderr::print(&self.format_failure(&failure));
        }
        failure.exit
    }

    fn format_failure(&self, failure: &Failure) -> String {
        if self.format == Format::Json {
            let error = serde_json::json!({ "error": failure, "exit_code": failure.exit.code() });
            return escape_json(&error.to_string()).into_owned();
        }
        let message = escape_text(failure.message.trim_end());
        let mut text = format!("{} {message}", self.paint(&io::stderr(), RED, "error:"));
        if let Some(hint) = failure.hint.as_deref().map(escape_text) {
            text.push_str("\n  hint: ");
            // Use the name under which this program can be invoked, so that commands in a hint can
            // be pasted.
            text.push_str(&hint.replace("`ottla ", &format!("`{} ", program::name())));
        }
        text
    }
}

/// The ANSI code of red.
pub const RED: u8 = 31;
/// The ANSI code of green.
pub const GREEN: u8 = 32;
/// The ANSI colour of warnings.
const YELLOW: u8 = 33;
