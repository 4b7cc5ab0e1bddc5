//! The exit codes, which let scripts distinguish failures without parsing messages. `--help` lists
//! them.

use std::process::ExitCode;

/// The exit status of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Done,
    /// The command failed for a reason that has no specific code.
    Failed,
    /// The command line is invalid.
    Usage,
    /// The topic, partition, key, group, schema or file does not exist.
    NotFound,
    /// The resource already exists, or a precondition failed.
    Conflict,
    /// No broker or leader is available, a request timed out, or the outcome of a write is unknown.
    Unavailable,
    /// The cluster reported that it is not healthy.
    Unhealthy,
    /// The server's disk is full.
    DiskFull,
    /// The server's disk failed, or its data is corrupt.
    DiskFailed,
    /// The server cannot start with its configuration, so a restart will not help.
    Configuration,
    /// The command was interrupted by Ctrl-C.
    Interrupted,
}

impl Exit {
    /// The table of exit codes that `--help` prints.
    pub const HELP: &str = "\
Exit codes:
    0  done
    1  failed; search: no record matched; mirror verify: a difference
    2  invalid usage; search, mirror verify: also any other failure
    3  no such topic, partition, key, group, schema or file
    5  already exists, or a precondition failed; schema: the registry refuses it
    6  no broker or leader available, a timeout, or an unknown outcome
    7  the cluster is not healthy
   10  server: the disk is full
   74  server: the disk failed, or its data is corrupt
   78  server: cannot start with this configuration; a restart will not help
  130  Ctrl-C";

    /// Returns the numeric exit code.
    pub const fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::NotFound => 3,
            Self::Conflict => 5,
            Self::Unavailable => 6,
            Self::Unhealthy => 7,
            Self::DiskFull => 10,
            Self::DiskFailed => 74,
            Self::Configuration => 78,
            Self::Interrupted => 130,
        }
    }

    /// Returns the exit status that corresponds to an HTTP error status.
    pub const fn of_status(status: u16) -> Self {
        match status {
            404 => Self::NotFound,
            409 | 412 => Self::Conflict,
            408 | 429 | 502 | 503 | 504 | 507 => Self::Unavailable,
            _ => Self::Failed,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::error::ErrorKind;

    #[test]
    fn every_error_of_the_table_has_its_exit_code() {
        for kind in ErrorKind::ALL {
            let row = kind.row();
            let exit = Exit::of_status(row.status);
            assert_eq!(exit == Exit::NotFound, row.status == 404, "{kind:?}");
            assert_eq!(exit == Exit::Unavailable, row.retriable, "{kind:?}");
        }
    }

    #[test]
    fn help_lists_every_code() {
        for exit in [
            Exit::Done,
            Exit::Failed,
            Exit::Usage,
            Exit::NotFound,
            Exit::Conflict,
            Exit::Unavailable,
            Exit::Unhealthy,
            Exit::DiskFull,
            Exit::DiskFailed,
            Exit::Configuration,
            Exit::Interrupted,
        ] {
            let line = format!("{:>5}  ", exit.code());
            assert!(Exit::HELP.contains(&line), "{exit:?}");
        }
    }
}
