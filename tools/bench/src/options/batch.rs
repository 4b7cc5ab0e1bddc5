//! Parses the `--batch` option, which gives the size of a request as a record count or in bytes.

pub(crate) use cli::size::parse as size;
use std::fmt;
use std::str::FromStr;

/// The size of a request, such as `1000` records or `64KiB`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestSize {
    /// A fixed number of records.
    Records(usize),
    /// As many records as fit in this many bytes, but at least one.
    Bytes(usize),
}

impl RequestSize {
    /// Returns the number of records per request for the given record size.
    pub(crate) fn records(self, record_bytes: usize) -> usize {
        match self {
            Self::Records(records) => records,
            Self::Bytes(bytes) => (bytes / record_bytes.max(1)).max(1),
        }
    }
}

impl FromStr for RequestSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let batch = match text.parse() {
            Ok(records) => Some(Self::Records(records)),
            Err(_not_a_number) => {
                size(text).ok().and_then(|bytes| usize::try_from(bytes).ok()).map(Self::Bytes)
            }
        };
        match batch {
            Some(Self::Records(0) | Self::Bytes(0)) => Err(format!("{text:?} must be at least 1")),
            Some(batch) => Ok(batch),
            None => {
                Err(format!("{text:?} is neither a record count (1000) nor a size (64KiB, 1MiB)"))
            }
        }
    }
}

impl fmt::Display for RequestSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Records(records) => write!(f, "{records}"),
            Self::Bytes(bytes) => write!(f, "{bytes}B"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_value_with_a_unit_is_parsed_as_a_byte_size() {
        assert_eq!("1000".parse(), Ok(RequestSize::Records(1000)));
        assert_eq!("64KiB".parse(), Ok(RequestSize::Bytes(65_536)));
        assert_eq!("1MiB".parse(), Ok(RequestSize::Bytes(1 << 20)));
        for invalid in ["", "0", "0B", "KiB", "64k", "1,5MiB", "-1"] {
            assert!(invalid.parse::<RequestSize>().is_err(), "{invalid}");
        }
        assert_eq!((size("4GiB"), size("7B")), (Ok(4 << 30), Ok(7)));
        for invalid in ["", "4", "4G", "99999999TiB", "GiB"] {
            size(invalid).unwrap_err();
        }
    }
}
