//! A parser for web server log lines in the Common Log Format.
#![allow(dead_code, reason = "each example uses only part of this module")]

use crate::cluster::Outcome;
use jiff::Timestamp;
use jiff::fmt::strtime;

/// One HTTP request from the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    /// The host that sent the request.
    pub(crate) host: &'a str,
    /// The time of the request, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// The requested path.
    pub(crate) path: &'a str,
    /// The status code of the response.
    pub(crate) status: u16,
    /// The size of the response in bytes.
    pub(crate) bytes: u64,
}

impl<'a> Request<'a> {
    /// Parses a line of the form `host - - [time] "GET path HTTP/1.0" status bytes`.
    pub(crate) fn parse(line: &'a str) -> Outcome<Self> {
        let fields = || {
            let (host, rest) = line.split_once(" - - [")?;
            let (time, rest) = rest.split_once("] \"")?;
            let (request_line, response) = rest.rsplit_once("\" ")?;
            let path = request_line.split(' ').nth(1)?;
            let (status, bytes) = response.split_once(' ')?;
            Some((host, time, path, status, bytes))
        };
        let invalid = || format!("invalid log line: {line}");
        let (host, time, path, status, bytes) = fields().ok_or_else(invalid)?;
        let timestamp: Timestamp = strtime::parse("%d/%b/%Y:%H:%M:%S %z", time)?.to_timestamp()?;
        let status = status.parse()?;
        let bytes = bytes.parse()?;
        Ok(Self { host, at_ms: timestamp.as_millisecond(), path, status, bytes })
    }

    /// Returns the extension of the requested file, or `page` if it has none.
    pub(crate) fn kind(&self) -> &'a str {
        let file = self.path.rsplit('/').next().unwrap_or_default();
        file.rsplit_once('.').map_or("page", |(_, kind)| kind)
    }
}
