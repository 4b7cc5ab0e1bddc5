//! Parses the argument of `--header`: `name:value` as in rpk or, if it has no colon, `name=value`
//! as in kcat.

use std::str::FromStr;

/// A header that is added to every record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Header {
    /// The name of the header.
    pub(super) name: String,
    /// The value of the header, which may contain `:`.
    pub(super) value: String,
}

impl FromStr for Header {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once(':').or_else(|| text.split_once('=')) {
            Some((name, value)) if !name.is_empty() => {
                Ok(Self { name: name.to_owned(), value: value.to_owned() })
            }
            Some(_) | None => Err(format!("{text:?} is not NAME:VALUE")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_is_split_at_its_first_colon() {
        let header: Header = "at:12:30".parse().unwrap();
        assert_eq!((header.name.as_str(), header.value.as_str()), ("at", "12:30"));
        assert!("plain".parse::<Header>().is_err());
        assert!(":value".parse::<Header>().is_err());
    }
}
