//! Shows the plans, warnings and progress of backups, restores and mirrors.

use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use super::wait::Wait;
use copy::{Error, ErrorKind, ProgressDisplay, Reporter};
use indicatif::ProgressBar;
use parking_lot::Mutex;
use serde::Serialize;
use std::io;

/// A [`Reporter`] that writes to the output of a command.
pub struct OutputReporter<'a>(Mutex<&'a mut Output>);

/// One line of a plan in JSON output.
#[derive(Serialize)]
struct Change<'a> {
    change: &'a str,
}

impl<'a> OutputReporter<'a> {
    pub fn new(output: &'a mut Output) -> Self {
        Self(Mutex::new(output))
    }

    /// Writes to the output while a copy is running. A closed pipe stops the copy without an error
    /// message.
    pub fn write(&self, write: impl FnOnce(&mut Output) -> io::Result<()>) -> Result<(), Error> {
        write(&mut self.0.lock()).map_err(|error| {
            let failure = Failure::from(error);
            let kind =
                if failure.exit == Exit::Done { ErrorKind::Stopped } else { ErrorKind::Other };
            Error::new(kind, failure.message)
        })
    }
}

impl Reporter for OutputReporter<'_> {
    fn note(&self, note: &str) {
        self.0.lock().note(note);
    }

    fn warn(&self, warning: &str) {
        self.0.lock().warn(warning);
    }

    /// If the plan is not shown as text, its warnings are also written to standard error.
    fn plan(&self, lines: &[String]) -> Result<(), Error> {
        self.write(|output| {
            for line in lines {
                output.done(&Change { change: line }, |_| line.clone())?;
                if let Some(warning) = line.strip_prefix("! ")
                    && !output.shows_done_as_text()
                {
                    output.warn(warning);
                }
            }
            output.flush()
        })
    }

    fn progress(&self, message: &str) -> Box<dyn ProgressDisplay> {
        Box::new(Spinner(self.0.lock().spinner(message)))
    }

    fn wait(&self, subject: &str) -> Box<dyn copy::Wait> {
        Box::new(Wait::begin(subject))
    }
}

struct Spinner(ProgressBar);

impl ProgressDisplay for Spinner {
    fn set_message(&self, message: String) {
        self.0.set_message(message);
    }

    fn is_hidden(&self) -> bool {
        self.0.is_hidden()
    }
}

impl Drop for Spinner {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

impl copy::Wait for Wait {
    fn set_cause(&self, cause: &str) {
        Wait::set_cause(self, cause);
    }
}
