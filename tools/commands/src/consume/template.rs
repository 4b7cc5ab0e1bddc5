//! The format string for text output of records, with the `%` and `\` escapes of `rpk` and `kcat`.

use super::clock;
use cli::escapes;
use cli::output::Output;
use cli::record::PrintableRecord;
use server_core::security::terminal::{escape_bytes, escape_line, escape_text};
use std::borrow::Cow;
use std::io::{self, Write as _};
use std::str::FromStr;

/// A parsed format string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OutputTemplate(Vec<TemplateToken>);

/// The default format is the value followed by a newline.
impl Default for OutputTemplate {
    fn default() -> Self {
        Self(vec![TemplateToken::Value, TemplateToken::Char('\n')])
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TemplateToken {
    Char(char),
    Topic,
    Partition,
    Offset,
    Key,
    KeyBytes,
    Value,
    ValueBytes,
    TimestampMs,
    Time,
    Headers,
    HeaderCount,
}

impl FromStr for OutputTemplate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut tokens = Vec::new();
        let mut chars = text.chars();
        while let Some(char) = chars.next() {
            tokens.push(match char {
                '%' => parse_placeholder(chars.next())?,
                '\\' => TemplateToken::Char(escapes::decode_escape(chars.next())?),
                other => TemplateToken::Char(other),
            });
        }
        Ok(Self(tokens))
    }
}

fn parse_placeholder(letter: Option<char>) -> Result<TemplateToken, String> {
    Ok(match letter {
        Some('%') => TemplateToken::Char('%'),
        Some('t') => TemplateToken::Topic,
        Some('p') => TemplateToken::Partition,
        Some('o') => TemplateToken::Offset,
        Some('k') => TemplateToken::Key,
        Some('K') => TemplateToken::KeyBytes,
        Some('v' | 's') => TemplateToken::Value,
        Some('V' | 'S') => TemplateToken::ValueBytes,
        Some('T') => TemplateToken::TimestampMs,
        Some('d') => TemplateToken::Time,
        Some('h') => TemplateToken::Headers,
        Some('H') => TemplateToken::HeaderCount,
        Some(other) => return Err(format!("unknown escape %{other}")),
        None => return Err("the format ends with a lone %".to_owned()),
    })
}

impl OutputTemplate {
    /// Returns whether the format is only a word, such as `csv`, which the user probably meant as
    /// the name of a format.
    pub(super) fn is_single_word(&self) -> bool {
        let is_letter =
            |token: &TemplateToken| matches!(token, TemplateToken::Char(it) if it.is_alphabetic());
        self.0.len() > 1 && self.0.iter().all(is_letter)
    }

    /// Prints a record: byte for byte into a file or a pipe, and escaped on a terminal.
    pub(super) fn print(
        &self,
        record: &impl PrintableRecord,
        output: &mut Output,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        self.write(&mut bytes, record, output.is_terminal());
        output.bytes(&bytes)
    }

    /// Appends a formatted record to `buffer`. A null key or value produces no output.
    fn write(&self, buffer: &mut Vec<u8>, record: &impl PrintableRecord, is_terminal: bool) {
        let write_data = |buffer: &mut Vec<u8>, bytes: &[u8], escape: fn(&str) -> Cow<'_, str>| {
            if is_terminal {
                buffer.write_all(escape_bytes(bytes, escape).as_bytes())
            } else {
                buffer.write_all(bytes)
            }
        };
        for token in &self.0 {
            let written = match *token {
                TemplateToken::Char(char) => write!(buffer, "{char}"),
                TemplateToken::Topic => write!(buffer, "{}", record.topic()),
                TemplateToken::Partition => write!(buffer, "{}", record.partition()),
                TemplateToken::Offset => write!(buffer, "{}", record.offset()),
                TemplateToken::Key => {
                    write_data(buffer, record.key().unwrap_or_default(), escape_line)
                }
                TemplateToken::KeyBytes => {
                    write!(buffer, "{}", record.key().unwrap_or_default().len())
                }
                TemplateToken::Value => {
                    write_data(buffer, record.value().unwrap_or_default(), escape_text)
                }
                TemplateToken::ValueBytes => {
                    write!(buffer, "{}", record.value().unwrap_or_default().len())
                }
                TemplateToken::TimestampMs => write!(buffer, "{}", record.timestamp()),
                TemplateToken::Time => {
                    write!(buffer, "{}", clock::format_timestamp(record.timestamp()))
                }
                TemplateToken::Headers => write_data(buffer, &format_headers(record), escape_line),
                TemplateToken::HeaderCount => write!(buffer, "{}", record.headers().count()),
            };
            written.expect("writing to a Vec cannot fail");
        }
    }
}

/// Formats the headers of a record as `name=value,name=value`.
fn format_headers(record: &impl PrintableRecord) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (name, value) in record.headers() {
        if !bytes.is_empty() {
            bytes.push(b',');
        }
        bytes.extend_from_slice(name.as_bytes());
        bytes.push(b'=');
        bytes.extend_from_slice(value.unwrap_or_default());
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use cli::record::BorrowedRecord;
    use protocol::batch::{BatchBuilder, Compression, RecordRef};
    use protocol::{PartitionId, TopicName};

    /// Runs `check` on a record with the key `key`, the given value and one header.
    fn with_record<T>(value: Option<&[u8]>, check: impl FnOnce(&RecordRef<'_>) -> T) -> T {
        let mut builder = BatchBuilder::new();
        let header: &[u8] = b"web";
        builder.push(1_700_000_000_123, Some(b"key"), value, [("source", Some(header))]);
        let records = builder.finish(Compression::None).decode(0).unwrap();
        check(&records.iter().next().unwrap().unwrap())
    }

    fn render(template: &str, value: Option<&[u8]>) -> String {
        let template = template.parse::<OutputTemplate>().unwrap();
        let topic = TopicName::new("t").unwrap();
        let mut bytes = Vec::new();
        with_record(value, |record| {
            template.write(
                &mut bytes,
                &BorrowedRecord { topic: &topic, partition: PartitionId(4), record },
                false,
            );
        });
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn every_format_escape_prints_its_field() {
        for (template, expected) in [
            ("%v\\n", "value\n"),
            ("%t/%p/%o", "t/4/0"),
            ("%k=%v", "key=value"),
            ("%s %S", "value 5"),
            ("%K %V %H", "3 5 1"),
            ("%h", "source=web"),
            ("%T", "1700000000123"),
            ("%d", "2023-11-14T22:13:20.123Z"),
            ("100%%\\t\\\\", "100%\t\\"),
        ] {
            assert_eq!(render(template, Some(b"value")), expected, "{template}");
        }
        assert_eq!(render("[%v]", None), "[]");
    }

    #[test]
    fn invalid_format_escapes_are_named_in_the_error() {
        for (template, expected) in [("%q", "%q"), ("\\q", "\\q"), ("%", "end"), ("\\", "end")] {
            assert!(
                template.parse::<OutputTemplate>().unwrap_err().contains(expected),
                "{template}"
            );
        }
    }
}
