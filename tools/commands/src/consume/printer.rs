//! Turns records into output. `ottla consume`, with or without a group, `ottla search` and
//! `ottla key` print through this module.

use super::decode::{DecodedRecord, Decoder};
use super::template::OutputTemplate;
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::record::{PrintableRecord, RecordAsJson};
use client::{Client, Search};
use std::str::FromStr;

/// The flags that control how records are printed.
#[derive(Debug, Args)]
pub(crate) struct PrintArgs {
    /// Format string for each record, or json for one JSON object per line [default: %v\n]
    #[arg(long = "output", short = 'f', value_name = "FORMAT")]
    record_format: Option<RecordFormat>,
    /// Show Avro, Protobuf and JSON Schema records as JSON, using the cluster's schema registry
    #[arg(long)]
    pub(crate) decode: bool,
}

/// The representation of a record in the output.
#[derive(Debug, Clone, PartialEq, Eq)]
enum RecordFormat {
    Json,
    Text(OutputTemplate),
}

impl FromStr for RecordFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("json") {
            return Ok(Self::Json);
        }
        text.parse().map(Self::Text)
    }
}

/// Prints records in the format that the flags select.
pub(crate) struct RecordPrinter {
    format: RecordFormat,
    decoder: Option<Decoder>,
}

impl RecordPrinter {
    /// Creates a printer. Fails if a format string is combined with `--format json`.
    pub(crate) fn new(args: &PrintArgs, client: &Client, output: &Output) -> Result<Self, Failure> {
        let format = match (args.record_format.clone(), output.format()) {
            (Some(RecordFormat::Text(_)), Format::Json) => {
                let message = "-f formats text output and cannot be used with --format json";
                let hint =
                    "omit one of them; the environment variable OTTLA_FORMAT also sets --format";
                return Err(Failure::new(Exit::Usage, message).hint(hint));
            }
            (Some(format), _) => format,
            (None, Format::Json) => RecordFormat::Json,
            (None, Format::Text) => RecordFormat::Text(OutputTemplate::default()),
        };
        if matches!(&format, RecordFormat::Text(template) if template.is_single_word()) {
            output.warn(
                "-f has no % placeholder, so the same word is printed for every record; \
                 use -f json, or a format string such as '%k %v\\n'",
            );
        }
        Ok(Self { format, decoder: args.decode.then(|| Decoder::new(client)) })
    }

    /// Returns whether records are printed as text or as JSON.
    pub(crate) fn format(&self) -> Format {
        match self.format {
            RecordFormat::Json => Format::Json,
            RecordFormat::Text(_) => Format::Text,
        }
    }

    /// Writes one record to the output buffer.
    pub(crate) async fn print(
        &mut self,
        record: &impl PrintableRecord,
        output: &mut Output,
    ) -> Result<(), Failure> {
        match &mut self.decoder {
            Some(decoder) => self.format.print_decoded(&decoder.decode(record).await?, output),
            None => self.format.print(record, output),
        }
    }

    /// Writes the last match of a search to the output buffer.
    pub(crate) fn print_match(
        &self,
        record: &impl PrintableRecord,
        search: &Search,
        output: &mut Output,
    ) -> Result<(), Failure> {
        if self.decoder.is_none() {
            return self.format.print(record, output);
        }
        self.format.print_decoded(&DecodedRecord::of_match(record, search)?, output)
    }
}

impl RecordFormat {
    fn print(&self, record: &impl PrintableRecord, output: &mut Output) -> Result<(), Failure> {
        match self {
            Self::Json => output.json(&RecordAsJson(record))?,
            Self::Text(template) => template.print(record, output)?,
        }
        Ok(())
    }

    fn print_decoded(
        &self,
        record: &DecodedRecord<'_, impl PrintableRecord>,
        output: &mut Output,
    ) -> Result<(), Failure> {
        match self {
            Self::Json => record.print_json(output)?,
            Self::Text(template) => {
                record.warn_of_failures(output)?;
                template.print(record, output)?;
            }
        }
        Ok(())
    }
}
