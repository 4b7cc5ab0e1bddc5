//! The one place that writes: results to standard output, notes and errors to standard error.
//!
//! Clients choose much of the text that commands print, so everything except [`Output::bytes`] is escaped on its way out.

pub(crate) mod log;

use super::exit::Exit;
use super::failure::Failure;
use super::program;
use clap::ValueEnum;
use indicatif::{ProgressBar, ProgressStyle};
use rustix::fs::{FileType, fstat};
use serde::Serialize;
use server::security::terminal::{escape_json, escape_line, escape_text};
use std::future::Future;
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};

/// Bytes collected before a system call.
const BUFFER_BYTES: usize = 64 * 1024;

/// Between two pictures of a spinner.
const TICK: Duration = Duration::from_millis(100);

/// For whom results are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Format {
    /// People: tables and sentences.
    #[default]
    Text,
    /// Programs: one JSON value per result; errors as one JSON object on standard error.
    Json,
}

/// Whether escapes for colour may be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Colour {
    /// Never use colours
    Never,
    /// Where it is a terminal.
    Auto,
}

/// How much is said beside what was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notes {
    /// Notes are not shown.
    Quiet,
    /// Notes, progress, and what a command did.
    Shown,
}

/// Where a command writes. Buffered: [`Output::flush`] before waiting for something.
#[derive(Debug)]
pub struct Output {
    stdout: BufWriter<Stdout>,
    is_terminal: bool,
    format: Format,
    colour: Colour,
    notes: Notes,
}

impl Output {
    /// Standard output and standard error.
    pub fn new(format: Format, colour: Colour, notes: Notes) -> Self {
        let stdout = BufWriter::with_capacity(BUFFER_BYTES, io::stdout());
        Self { stdout, is_terminal: io::stdout().is_terminal(), format, colour, notes }
    }

    /// Whether results are text or JSON.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns whether standard output is a terminal.
    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Whether a person watches standard error and wants to see progress.
    pub fn shows_progress(&self) -> bool {
        self.notes == Notes::Shown && io::stderr().is_terminal()
    }

    /// A sign for people that something goes on; hidden from programs.
    pub fn spinner(&self, what: &str) -> ProgressBar {
        if !self.shows_progress() {
            return ProgressBar::hidden();
        }
        let style = ProgressStyle::with_template("{spinner} {msg} ({elapsed})");
        let bar = ProgressBar::new_spinner()
            .with_style(style.expect("a fixed template"))
            .with_message(escape_line(what).into_owned());
        bar.enable_steady_tick(TICK);
        bar
    }

    /// Does something that may take long, with a sign for people.
    pub async fn waiting<T>(&self, what: &str, doing: impl Future<Output = T>) -> T {
        let bar = self.spinner(what);
        let done = doing.await;
        bar.finish_and_clear();
        done
    }

    /// The same while results go to a file; in a pipe, others may have something to show.
    pub fn spinner_beside_a_file(&self, what: &str) -> ProgressBar {
        let stat = fstat(io::stdout());
        let is_file = stat.is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode).is_file());
        if is_file { self.spinner(what) } else { ProgressBar::hidden() }
    }

    /// Writes bytes unchanged. The caller escapes untrusted data if [`Output::is_terminal`].
    pub fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stdout.write_all(bytes)
    }

    /// A result, for people.
    pub fn line(&mut self, line: impl AsRef<str>) -> io::Result<()> {
        writeln!(self.stdout, "{}", escape_text(line.as_ref()))
    }

    /// Writes a line in a colour (an ANSI number), where colours are wanted.
    pub fn painted_line(&mut self, ansi: u8, line: &str) -> io::Result<()> {
        let painted = self.paint(&io::stdout(), ansi, &escape_text(line));
        writeln!(self.stdout, "{painted}")
    }

    /// What a deletion deleted, if anything.
    pub fn deleted(&mut self, names: &[&str]) -> io::Result<()> {
        if names.is_empty() {
            return Ok(());
        }
        let value = serde_json::json!({ "deleted": names });
        self.done(&value, |_| format!("deleted {}", names.join(", ")))
    }

    /// A result, for programs: one line.
    pub fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        let json = serde_json::to_string(value)?;
        self.stdout.write_all(escape_json(&json).as_bytes())?;
        self.stdout.write_all(b"\n")
    }

    /// A result for whoever reads: `text` gives the lines for people.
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

    /// What a command did, where nothing was asked for: `--quiet` keeps it from people, not from programs.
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

    /// A remark that is not part of the result.
    pub fn note(&self, note: impl AsRef<str>) {
        if self.notes == Notes::Shown {
            Self::stderr(&escape_text(note.as_ref()));
        }
    }

    /// Prints a warning to standard error. `--quiet` does not suppress it, because it concerns the user's data.
    pub fn warn(&self, warning: impl AsRef<str>) {
        let label = self.paint(&io::stderr(), YELLOW, "warning:");
        Self::stderr(&format!("{label} {}", escape_text(warning.as_ref())));
    }

    /// Returns whether [`Output::done`] prints text for people.
    pub fn shows_done_as_text(&self) -> bool {
        (self.format, self.notes) == (Format::Text, Notes::Shown)
    }

    /// Whether there is a person to ask.
    pub fn can_ask(&self) -> bool {
        io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Asks a person before something is destroyed; without a terminal, or with `--yes`, nothing is asked.
    pub async fn confirm(&self, yes: bool, question: &str) -> Result<(), Failure> {
        if yes || !self.can_ask() {
            return Ok(());
        }
        drop(write!(io::stderr(), "{} [y/N] ", escape_text(question)));
        let mut answer = String::new();
        BufReader::new(tokio::io::stdin()).read_line(&mut answer).await?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::new(Exit::Failed, "nothing was done")),
        }
    }

    /// Everything written so far reaches the reader.
    pub fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }

    /// `text` in a colour (an ANSI number), where colours are wanted.
    pub fn paint(&self, stream: &impl IsTerminal, ansi: u8, text: &str) -> String {
        match self.colour {
            Colour::Auto if stream.is_terminal() => format!("\x1b[1;{ansi}m{text}\x1b[0m"),
            Colour::Auto | Colour::Never => text.to_owned(),
        }
    }

    /// Writes what is buffered, says what went wrong, and tells how to leave.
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
            Self::stderr(&self.told(&failure));
        }
        failure.exit
    }

    fn told(&self, failure: &Failure) -> String {
        if self.format == Format::Json {
            let error = serde_json::json!({ "error": failure, "exit_code": failure.exit.code() });
            return escape_json(&error.to_string()).into_owned();
        }
        let message = escape_text(failure.message.trim_end());
        let mut told = format!("{} {message}", self.paint(&io::stderr(), RED, "error:"));
        if let Some(hint) = failure.hint.as_deref().map(escape_text) {
            told.push_str("\n  hint: ");
            // Commands in a hint work as they stand.
            told.push_str(&hint.replace("`ottla ", &format!("`{} ", program::name())));
        }
        told
    }

    /// Standard error may be closed; there is nobody left to tell.
    fn stderr(line: &str) {
        drop(writeln!(io::stderr(), "{line}"));
    }
}

/// The ANSI code of red.
pub const RED: u8 = 31;
/// The ANSI code of green.
pub const GREEN: u8 = 32;
/// The ANSI colour of warnings.
const YELLOW: u8 = 33;
