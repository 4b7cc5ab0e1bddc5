//! The setting for the trace export endpoint.

use super::invalid_flag::InvalidFlag;
use reqwest::Url;
use std::fmt;
use std::str::FromStr;

/// The optional base URL of a trace receiver, without the path that OTLP appends.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TraceUrl(Option<String>);

/// The value that disables trace export.
const NONE: &str = "none";
/// The path that OTLP appends. It is stripped if the user includes it in the URL.
const PATH: &str = "/v1/traces";

impl TraceUrl {
    /// Returns the base URL, or `None` if trace export is disabled.
    pub fn address(&self) -> Option<&str> {
        self.0.as_deref()
    }
}

impl FromStr for TraceUrl {
    type Err = InvalidFlag;

    fn from_str(text: &str) -> Result<Self, InvalidFlag> {
        if text == NONE {
            return Ok(Self(None));
        }
        let url: Option<Url> = text.parse().ok();
        let is_web = |url: &Url| matches!(url.scheme(), "http" | "https") && url.query().is_none();
        let Some(url) = url.filter(is_web) else {
            return Err(InvalidFlag::TraceUrl(text.to_owned()));
        };
        if !url.username().is_empty() || url.password().is_some() {
            return Err(InvalidFlag::CredentialsInUrl);
        }
        Ok(Self(Some(text.strip_suffix(PATH).unwrap_or(text).to_owned())))
    }
}

impl fmt::Display for TraceUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.address().unwrap_or(NONE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_url_must_be_a_valid_http_url() {
        for good in ["none", "http://127.0.0.1:4318", "https://traces.example/otlp/"] {
            assert_eq!(good.parse::<TraceUrl>().unwrap().to_string(), good);
        }
        let full_url: TraceUrl = "http://collector:4318/v1/traces".parse().unwrap();
        assert_eq!(full_url.address(), Some("http://collector:4318"));
        assert_eq!("none".parse(), Ok(TraceUrl::default()));
        for bad in [
            "",
            "collector:4318",
            "grpc://collector:4317",
            "http://",
            "http://a/?b",
            "http://a:99999",
            "http://user:secret@a",
        ] {
            assert!(bad.parse::<TraceUrl>().unwrap_err().to_string().contains("4318"), "{bad}");
        }
    }
}
