//! The stored text, the descriptor, the identity and the compatibility of Protobuf schemas.
//!
//! ```text
//!   link       resolves imports and type names
//!   print      prints a file as source text
//!   literal    the values of options in source text
//!   options    converts options between source text and the binary form of descriptors
//!   wire       the fields of an encoded message
//!   order      sorts the declarations whose order does not matter
//!   compare    the rules of compatibility
//! ```
//!
//! In memory, options are always uninterpreted, because `FileDescriptorProto` has no room for
//! custom options otherwise.

mod compare;
mod link;
mod literal;
mod options;
mod order;
mod print;
mod wire;

use crate::compile::{Format, check_size};
use crate::error::Error;
use crate::protobuf::parse;
use crate::reference::Reference;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use link::Symbols;
use options::Unknown;
use prost_reflect::prost_types::FileDescriptorProto;
use protox::file::File;

pub(super) use compare::compare;

/// The file name in a served descriptor. The registry stores none, and clients replace it.
const FILE_NAME: &str = "default";

/// A schema whose imports and type names are resolved.
#[derive(Debug)]
pub(super) struct LinkedFile {
    package: String,
    symbols: Symbols,
    descriptor: Vec<u8>,
    pub(super) normalized_fingerprint: [u8; 32],
}

impl LinkedFile {
    pub(super) fn parse(source: &str, references: &[Reference]) -> Result<Self, Error> {
        let mut file = parse(FILE_NAME, source)?;
        file.source_code_info = None;
        let symbols = Symbols::link(&mut file, references)?;
        Ok(Self {
            package: file.package().to_owned(),
            descriptor: options::encode(&file, &symbols, Unknown::Drop)?,
            normalized_fingerprint: normalized_fingerprint(&file, &symbols, Unknown::Keep)?,
            symbols,
        })
    }

    pub(super) fn fingerprint_without_custom_options(&self) -> Result<[u8; 32], Error> {
        let file = options::decode(&self.descriptor, &self.symbols)?;
        normalized_fingerprint(&file, &self.symbols, Unknown::DropWithCustom)
    }

    pub(super) fn serialized(&self) -> String {
        BASE64_STANDARD.encode(&self.descriptor)
    }
}

fn normalized_fingerprint(
    file: &FileDescriptorProto,
    symbols: &Symbols,
    unknown: Unknown,
) -> Result<[u8; 32], Error> {
    // All spellings of an option have the same binary form.
    let mut normalized = options::decode(&options::encode(file, symbols, unknown)?, symbols)?;
    order::normalize(&mut normalized);
    Ok(super::hash(Format::Protobuf, &print::print(&normalized)?))
}

/// Formats a schema that is given as source text or as a descriptor in base64.
pub(super) fn stored_text(text: &str, references: &[Reference]) -> Result<String, Error> {
    if text.trim().is_empty() {
        return Err(Error::new("it is empty"));
    }
    let mut file = parse(FILE_NAME, text).map_err(|error| locate_error(text).unwrap_or(error))?;
    if let Ok(descriptor) = BASE64_STANDARD.decode(text) {
        let symbols = Symbols::link(&mut file, references)?;
        let source = print::print(&options::decode(&descriptor, &symbols)?)?;
        check_size(source.len(), 0)?;
        // The parser has its own spelling of numbers and bytes, which makes the text stable.
        file = parse(FILE_NAME, &source)?;
    }
    let source = print::print(&file)?;
    check_size(source.len(), 0)?;
    Ok(source)
}

/// Returns the syntax error of a source text with its line and column, which only the parser's
/// `Debug` output has.
fn locate_error(text: &str) -> Option<Error> {
    if BASE64_STANDARD.decode(text).is_ok() {
        return None;
    }
    let error = format!("{:?}", File::from_source(FILE_NAME, text).err()?);
    let located = error.strip_prefix(FILE_NAME)?.strip_prefix(':')?;
    located.starts_with(char::is_numeric).then(|| Error::new(format_args!("line {located}")))
}

/// Returns the same text for all layouts of a source text.
pub(super) fn canonical_text(text: &str) -> Result<String, Error> {
    if BASE64_STANDARD.decode(text).is_ok() {
        return Err(Error::new(
            "the options of a descriptor cannot be read without its references",
        ));
    }
    let mut file = parse(FILE_NAME, text)?;
    file.message_type.iter_mut().for_each(order::move_oneofs_last);
    print::print(&file)
}
