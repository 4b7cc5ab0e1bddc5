//! Compact JSON output that enforces the limits on size and depth.
//!
//! Every decoded value writes at least one byte, so the size limit also bounds the time spent on
//! values that take no input, such as a huge array of nulls.

use crate::error::Error;
use crate::limits::{DECIMAL_BYTES_MAX, DECIMAL_SCALE_MAX, DEPTH_MAX, RECORD_BYTES_MAX};
use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use num_bigint::{BigInt, Sign};
use serde::Serialize;
use std::fmt::Display;
use std::io::{self, Write};

/// A JSON document under construction.
#[derive(Debug, Default)]
pub(crate) struct Output {
    json: Vec<u8>,
    depth: usize,
}

impl Output {
    /// Starts an object or an array.
    pub(crate) fn open(&mut self, bracket: u8) -> Result<(), Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Error::too_deep());
        }
        self.punctuation(bracket)
    }

    /// Ends an object or an array.
    pub(crate) fn close(&mut self, bracket: u8) -> Result<(), Error> {
        self.depth -= 1;
        self.punctuation(bracket)
    }

    /// Starts the next element of an array.
    pub(crate) fn element(&mut self) -> Result<(), Error> {
        if matches!(self.json.last(), Some(b'[' | b'{')) { Ok(()) } else { self.punctuation(b',') }
    }

    /// Starts the next field of an object.
    pub(crate) fn field(&mut self, name: &str) -> Result<(), Error> {
        self.element()?;
        self.value(name)?;
        self.punctuation(b':')
    }

    pub(crate) fn value(&mut self, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
        serde_json::to_writer(self, value).map_err(Error::new)
    }

    /// Writes the text of `value` as a string.
    pub(crate) fn text(&mut self, value: impl Display) -> Result<(), Error> {
        self.value(&format_args!("{value}"))
    }

    pub(crate) fn base64(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.text(Base64Display::new(bytes, &BASE64_STANDARD))
    }

    /// Writes a number, or one of the strings that Protobuf's JSON mapping has for values that JSON
    /// lacks.
    pub(crate) fn float(&mut self, value: impl Serialize + Into<f64> + Copy) -> Result<(), Error> {
        let wide: f64 = value.into();
        if wide.is_finite() {
            self.value(&value)
        } else if wide.is_nan() {
            self.value("NaN")
        } else {
            self.value(if wide > 0.0 { "Infinity" } else { "-Infinity" })
        }
    }

    /// Writes a decimal as a string, such as `"12.50"`. `unscaled` is a big-endian two's-complement
    /// integer. A decimal that is too large to convert is written as its two parts.
    pub(crate) fn decimal(&mut self, unscaled: &[u8], scale: i64) -> Result<(), Error> {
        let places = usize::try_from(scale.unsigned_abs()).unwrap_or(usize::MAX);
        if unscaled.len() > DECIMAL_BYTES_MAX || places > DECIMAL_SCALE_MAX {
            self.open(b'{')?;
            self.field("unscaled")?;
            self.base64(unscaled)?;
            self.field("scale")?;
            self.value(&scale)?;
            return self.close(b'}');
        }
        let unscaled = BigInt::from_signed_bytes_be(unscaled);
        let sign = if unscaled.sign() == Sign::Minus { "-" } else { "" };
        let digits = unscaled.magnitude().to_string();
        if scale <= 0 {
            let zeros = if unscaled.sign() == Sign::NoSign { 0 } else { places };
            return self.text(format_args!("{sign}{digits}{}", "0".repeat(zeros)));
        }
        let digits = format!("{digits:0>width$}", width = places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        self.text(format_args!("{sign}{whole}.{fraction}"))
    }

    pub(crate) fn finish(self) -> Result<String, Error> {
        String::from_utf8(self.json).map_err(Error::new)
    }

    fn punctuation(&mut self, byte: u8) -> Result<(), Error> {
        self.write_all(&[byte]).map_err(Error::new)
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.json.len() + bytes.len() > RECORD_BYTES_MAX {
            let message = format!("the JSON exceeds the limit of {RECORD_BYTES_MAX} bytes");
            return Err(io::Error::other(message));
        }
        self.json.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
