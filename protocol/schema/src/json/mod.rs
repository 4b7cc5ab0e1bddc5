//! JSON Schema. A record is JSON already, so decoding only compacts it, and encoding also validates
//! it.

mod meter;
mod metered;
mod survey;
mod validator;

use crate::encoding::Json;
use crate::error::Error;
use crate::limits::DEPTH_MAX;
use crate::reference::Reference;
use protocol::canonical;
use serde::de::IgnoredAny;
use std::panic::AssertUnwindSafe;
use std::sync::OnceLock;
use validator::Validator;

/// A JSON Schema. Its validator is built at the first use, so that decoding neither pays for it nor
/// fails with it.
#[derive(Debug)]
pub(crate) struct JsonSchema {
    text: String,
    references: Vec<Reference>,
    /// `Schema` is unwind safe in the public API. A panic leaves this cell either empty or
    /// complete.
    validator: AssertUnwindSafe<OnceLock<Result<Box<Validator>, Error>>>,
}

impl JsonSchema {
    pub(crate) fn new(text: &str, references: &[Reference]) -> Self {
        Self {
            text: text.to_owned(),
            references: references.to_vec(),
            validator: AssertUnwindSafe(OnceLock::new()),
        }
    }

    fn validator(&self) -> Result<&Validator, &Error> {
        let build = || Validator::build(&self.text, &self.references).map(Box::new);
        self.validator.get_or_init(build).as_deref()
    }

    pub(crate) fn pattern_bytes(&self) -> usize {
        self.validator().map_or(0, |validator| validator.pattern_bytes)
    }

    pub(crate) fn encode(&self, json: &str) -> Result<Vec<u8>, Error> {
        let validator = self.validator().map_err(|error| {
            Error::new(format_args!("the schema cannot validate records: {error}"))
        })?;
        // This checks the limits, and rejects duplicate fields, of which the validator would see
        // only one.
        Json::parse(json)?;
        validator.validate(json)?;
        Ok(canonical::canonicalize(json).map_err(Error::new)?.into_owned().into_bytes())
    }
}

pub(crate) fn decode(payload: &[u8]) -> Result<String, Error> {
    let text = std::str::from_utf8(payload).map_err(Error::new)?;
    serde_json::from_str::<IgnoredAny>(text).map_err(Error::new)?;
    if canonical::scan(text).depth > DEPTH_MAX {
        return Err(Error::too_deep());
    }
    Ok(canonical::canonicalize(text).map_err(Error::new)?.into_owned())
}
