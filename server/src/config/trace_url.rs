//! Where traces go, as a setting.

use reqwest::Url;
use std::fmt;
use std::str::FromStr;

/// The address of a receiver of traces, without the path that OTLP adds; or none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TraceUrl(Option<String>);

/// How none is written.
const NONE: &str = "none";
/// What OTLP adds. Some give the address with it.
const PATH: &str = "/v1/traces";

impl TraceUrl {
    /// The address, if there is one.
    pub fn address(&self) -> Option<&str> {
        self.0.as_deref()
    }
}

impl FromStr for TraceUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == NONE {
            return Ok(Self(None));
        }
        let url: Option<Url> = text.parse().ok();
        let is_web = |url: &Url| matches!(url.scheme(), "http" | "https") && url.query().is_none();
        let Some(url) = url.filter(is_web) else {
            return Err(format!("give none, or a URL such as http://collector:4318, not {text:?}"));
        };
        if !url.username().is_empty() || url.password().is_some() {
            let why = "no user or password in it: whoever may read settings would see them";
            return Err(format!("{why}. A Collector, such as http://collector:4318, can add them"));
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
    fn an_address_is_one_that_http_reaches() {
        for good in ["none", "http://127.0.0.1:4318", "https://traces.example/otlp/"] {
            assert_eq!(good.parse::<TraceUrl>().unwrap().to_string(), good);
        }
        let whole: TraceUrl = "http://collector:4318/v1/traces".parse().unwrap();
        assert_eq!(whole.address(), Some("http://collector:4318"));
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
            assert!(bad.parse::<TraceUrl>().unwrap_err().contains("4318"), "{bad}");
        }
    }
}
