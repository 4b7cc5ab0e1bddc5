//! Turns the rows of a CSV file into JSON objects, whose field names come from the header.
//!
//! A cell is never dropped or moved to another column: a row that does not fit the header is an error.

use super::dialect::{self, QuoteCheck};
use super::{ITEM_BYTES_MAX, Sink, count_lines, invalid, json, not_utf8, too_large};
use crate::cli::escapes;
use crate::cli::failure::Failure;
use clap::{Args, ValueEnum};
use csv::{ByteRecord, ReaderBuilder, Terminator};
use protocol::canonical;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader};
use textfile::stream::{PEEK_BYTES_MAX, Stream};

/// The maximum number of characters of a cell or of the header that an error quotes.
const QUOTED_CHARS_MAX: usize = 200;

/// The flags for `--input csv`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "CSV options")]
pub(in crate::commands::produce) struct CsvArgs {
    /// The character between fields; \t is a tab [default: a comma, semicolon, tab or |, whichever the file uses]
    #[arg(long, value_name = "CHAR", value_parser = parse_delimiter)]
    delimiter: Option<u8>,
    /// The column names, comma-separated, for a file without a header
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    columns: Vec<String>,
    /// Ignore this many lines at the start, such as a title
    #[arg(long, value_name = "N")]
    skip_lines: Option<u64>,
    /// Convert these columns from strings to number, boolean or json, as in price=number,paid=boolean
    #[arg(long, value_name = "NAME=TYPE", value_delimiter = ',', value_parser = parse_column_type)]
    types: Vec<(String, ColumnType)>,
    /// Read the columns of type number with a decimal comma, as in 1,5
    #[arg(long, requires = "types")]
    decimal_comma: bool,
    /// Accept rows with fewer fields than the header; the missing ones become null
    #[arg(long)]
    allow_short_rows: bool,
    /// The value of `--key-field`, which must name a column.
    #[arg(skip)]
    pub(in crate::commands::produce) key_column: Option<String>,
    /// The value of `--key`, which must not name a column.
    #[arg(skip)]
    pub(in crate::commands::produce) fixed_key: Option<String>,
    /// The value of `--null-marker`. A cell with this text becomes null.
    #[arg(skip)]
    pub(in crate::commands::produce) null_marker: Option<String>,
}

/// The JSON type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ColumnType {
    String,
    Number,
    Boolean,
    Json,
}

fn parse_delimiter(text: &str) -> Result<u8, String> {
    match *escapes::unescape(text)?.as_bytes() {
        [byte] if !b"\"\r\n".contains(&byte) => Ok(byte),
        _ => Err("expected one ASCII character other than a quote or a line ending".to_owned()),
    }
}

fn parse_column_type(text: &str) -> Result<(String, ColumnType), String> {
    let parsed = text.rsplit_once('=').and_then(|(name, column_type)| {
        Some((name.trim().to_owned(), ColumnType::from_str(column_type, true).ok()?))
    });
    parsed.ok_or_else(|| "expected NAME=TYPE, where TYPE is string, number, boolean or json".into())
}

/// Reads all rows.
pub(super) fn read(stream: Stream, args: &CsvArgs, sink: &Sink) -> Result<(), Failure> {
    let failure = |error| sink.failure(&error);
    let (mut stream, declared, skipped) = skip_preamble(stream, args).map_err(failure)?;
    let has_header = args.columns.is_empty();
    // No record can be sent before the first row below the header has arrived.
    let start = stream.peek(|start| has_rows(start, 1 + usize::from(has_header)));
    let start = start.map_err(failure)?;
    reject_other_syntax(start, sink)?;
    let delimiter = match args.delimiter.or(declared) {
        Some(delimiter) => delimiter,
        None => dialect::detect_delimiter(start)?,
    };
    let skips_spaces = has_header && dialect::has_spaced_header(start, delimiter);
    let mut quotes = QuoteCheck::new(delimiter, skips_spaces, skipped + 1);
    let stream = stream.convert(move |input, output| quotes.copy(input, output));
    // With a single terminator, the parser's line count is exact after every row.
    let mut parser = ReaderBuilder::new()
        .delimiter(delimiter)
        .terminator(Terminator::Any(b'\n'))
        .has_headers(false)
        .flexible(true)
        .buffer_capacity(PEEK_BYTES_MAX)
        .from_reader(sink.feed(stream));

    let names: Vec<&str> = args.columns.iter().map(String::as_str).collect();
    let mut table = (!has_header).then(|| Table::new(&names, args)).transpose()?;
    let (mut row, mut object, mut has_repeated_header) = (ByteRecord::new(), Vec::new(), false);
    while parser.read_byte_record(&mut row).map_err(|error| failure(io::Error::other(error)))? {
        let line = skipped + parser.position().line() - 1 - count_lines(row.as_slice());
        let cells = cells(&row).ok_or_else(|| not_utf8(line))?;
        match &table {
            _ if cells.iter().all(|cell| cell.trim().is_empty()) => {}
            None => table = Some(Table::new(&cells, args)?),
            Some(table) if has_header && table.is_header(&cells) => {
                if !std::mem::replace(&mut has_repeated_header, true) {
                    sink.note(format!("line {line} repeats the header; such lines were skipped"));
                }
            }
            Some(table) => {
                object.clear();
                table.write_object(line, &cells, &mut object)?;
                sink.push(line, &object)?;
            }
        }
    }
    Ok(())
}

/// Skips a `sep=` line and then those of `--skip-lines`. Returns the declared delimiter and the number of skipped lines.
fn skip_preamble(mut stream: Stream, args: &CsvArgs) -> io::Result<(Stream, Option<u8>, u64)> {
    let first_line = stream.peek_line()?.split_inclusive(|byte| *byte == b'\n').next();
    let declared = first_line.and_then(dialect::declared_delimiter);
    let count = args.skip_lines.unwrap_or(0).saturating_add(declared.is_some().into());
    let mut reader = BufReader::with_capacity(PEEK_BYTES_MAX, stream);
    let mut skipped = 0;
    while skipped < count && reader.skip_until(b'\n')? > 0 {
        skipped += 1;
    }
    Ok((Stream::new(reader), declared, skipped))
}

/// Returns whether `start` has at least `count` complete lines that are not blank.
fn has_rows(start: &[u8], count: usize) -> bool {
    let lines = start.split_inclusive(|byte| *byte == b'\n');
    let rows = lines.filter(|line| line.ends_with(b"\n") && !line.trim_ascii().is_empty());
    rows.take(count).count() == count
}

fn reject_other_syntax(start: &[u8], sink: &Sink) -> Result<(), Failure> {
    let (name, start) = (sink.name.display(), start.trim_ascii_start());
    if json::is_json(start) {
        return Err(invalid(format!("{name} is JSON, not CSV")).hint("pass --input json-values"));
    }
    let starts_with = |prefix: &&[u8]| {
        start.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
    };
    if [&b"<?xml"[..], b"<!doctype", b"<html", b"<table"].iter().any(starts_with) {
        return Err(
            invalid(format!("{name} is XML or HTML, not CSV")).hint("save the table as CSV")
        );
    }
    Ok(())
}

/// Returns the cells of a row without the carriage return of its line ending, or `None` if they are not UTF-8.
fn cells(row: &ByteRecord) -> Option<Vec<&str>> {
    let mut cells: Vec<&str> = row.iter().map(str::from_utf8).collect::<Result<_, _>>().ok()?;
    if let Some(last) = cells.last_mut() {
        *last = last.trim_end_matches('\r');
    }
    Some(cells)
}

/// The columns of a file.
struct Table<'a> {
    /// The columns up to the last one with a name. Spreadsheets often add empty columns on the right.
    columns: Vec<Column>,
    args: &'a CsvArgs,
}

struct Column {
    /// The name of the column. If it is empty, all cells of the column must be empty.
    name: String,
    json_type: ColumnType,
}

impl<'a> Table<'a> {
    fn new(header: &[&str], args: &'a CsvArgs) -> Result<Self, Failure> {
        let mut names: Vec<&str> = header.iter().map(|name| name.trim()).collect();
        names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
        let mut distinct = BTreeSet::new();
        if let Some(name) = names.iter().find(|name| !name.is_empty() && !distinct.insert(**name)) {
            let message = format!("the header has two columns named {:?}", excerpt(name));
            return Err(invalid(message).hint(RENAME_HINT));
        }
        let mut selected = args.types.iter().map(|(name, _)| name).chain(&args.key_column);
        if let Some(name) = selected.find(|name| !distinct.contains(name.as_str())) {
            return Err(invalid(format!("there is no column {name:?}")).hint(format!(
                "the columns are {}; if that is a title, pass --skip-lines",
                excerpt(&names.join(", "))
            )));
        }
        if let Some(key) = args.fixed_key.as_deref().filter(|key| distinct.contains(key)) {
            return Err(invalid(format!(
                "--key would give every record the key {key:?}, which is a column"
            ))
            .hint("take the key from that column with --key-field"));
        }
        let column = |name: &str| {
            let json_type = args.types.iter().rfind(|(typed, _)| typed == name);
            Column {
                name: name.to_owned(),
                json_type: json_type.map_or(ColumnType::String, |it| it.1),
            }
        };
        Ok(Self { columns: names.into_iter().map(column).collect(), args })
    }

    /// Returns whether a row repeats the header, as in files that were concatenated.
    fn is_header(&self, cells: &[&str]) -> bool {
        let names = cells.iter().map(|cell| cell.trim_start_matches('\u{feff}').trim());
        // In a single column, such a row is as likely to be data.
        self.columns.len() > 1
            && names.take(self.columns.len()).eq(self.columns.iter().map(|it| it.name.as_str()))
    }

    /// Appends a row to `object` as JSON.
    fn write_object(&self, line: u64, cells: &[&str], object: &mut Vec<u8>) -> Result<(), Failure> {
        self.check_shape(line, cells)?;
        for (index, Column { name, json_type }) in self.columns.iter().enumerate() {
            if name.is_empty() {
                continue;
            }
            object.push(if object.is_empty() { b'{' } else { b',' });
            write_string(name, object);
            object.push(b':');
            let cell = cells.get(index).filter(|it| Some(**it) != self.args.null_marker.as_deref());
            match cell {
                None => object.extend_from_slice(b"null"),
                Some(cell) if *json_type == ColumnType::String => write_string(cell, object),
                Some(cell) => {
                    let json = self.convert(cell.trim(), *json_type).map_err(|expected| {
                        invalid(format!("line {line} has {:?} in column {name:?}", excerpt(cell)))
                            .hint(format!("expected {expected}"))
                    })?;
                    object.extend_from_slice(json.as_bytes());
                }
            }
        }
        object.push(b'}');
        if object.len() > ITEM_BYTES_MAX {
            return Err(invalid(format!("the row at line {line} {}", too_large())));
        }
        Ok(())
    }

    /// Checks that every cell with a value has a named column, and that no cell is missing.
    fn check_shape(&self, line: u64, cells: &[&str]) -> Result<(), Failure> {
        let (actual, expected) = (cells.len(), self.columns.len());
        let is_unnamed =
            |index| self.columns.get(index).is_none_or(|it: &Column| it.name.is_empty());
        let stray =
            (0..actual).zip(cells).find(|(at, cell)| is_unnamed(*at) && !cell.trim().is_empty());
        match stray {
            Some((index, _)) if index < expected => {
                let message =
                    format!("line {line} has a value in column {}, which has no name", index + 1);
                Err(invalid(message).hint(RENAME_HINT))
            }
            Some(_) => Err(invalid(format!(
                "line {line} has {actual} fields, but the header names {expected}"
            ))
            .hint("quote values that contain the delimiter, or skip a title with --skip-lines")),
            None if actual < expected && !self.args.allow_short_rows => Err(invalid(format!(
                "line {line} has only {actual} of the {expected} fields in the header"
            ))
            .hint("pass --allow-short-rows to send the missing fields as null")),
            None => Ok(()),
        }
    }

    /// Returns the JSON text of a cell, or a description of what was expected. A number keeps its digits.
    fn convert<'c>(&self, cell: &'c str, to: ColumnType) -> Result<Cow<'c, str>, &'static str> {
        let is_json = |text: &str| serde_json::from_str::<&RawValue>(text).is_ok();
        let is_number = |text: &str| text.starts_with(|it: char| it == '-' || it.is_ascii_digit());
        match to {
            _ if cell.is_empty() => Ok("null".into()),
            ColumnType::Boolean if cell.eq_ignore_ascii_case("true") => Ok("true".into()),
            ColumnType::Boolean if cell.eq_ignore_ascii_case("false") => Ok("false".into()),
            ColumnType::Boolean => Err("true or false"),
            ColumnType::Number if self.args.decimal_comma => Some(cell.replace(',', "."))
                .filter(|number| !cell.contains('.') && is_number(number) && is_json(number))
                .map(Cow::Owned)
                .ok_or("a number such as -1234,5, without thousands separators or leading zeros"),
            ColumnType::Number if is_number(cell) && is_json(cell) => Ok(cell.into()),
            ColumnType::Number => Err(
                "a number such as -1234.5, without thousands separators or leading zeros; for 1234,5 pass \
                 --decimal-comma",
            ),
            ColumnType::Json | ColumnType::String => {
                is_json(cell).then(|| canonical::canonicalize(cell).ok()).flatten().ok_or("JSON")
            }
        }
    }
}

const RENAME_HINT: &str =
    "name the columns with --columns, and skip the header with --skip-lines 1";

fn write_string(text: &str, object: &mut Vec<u8>) {
    serde_json::to_writer(object, text).expect("a string can be written to memory");
}

fn excerpt(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::super::{Framing, read_all};
    use super::*;
    use clap::{Command, FromArgMatches as _};
    use std::io::Cursor;

    fn rows(bytes: impl Into<Vec<u8>>, flags: &str) -> (Vec<(u64, String)>, String) {
        let command = CsvArgs::augment_args(Command::new("test").no_binary_name(true));
        let args = CsvArgs::from_arg_matches(&command.get_matches_from(flags.split_whitespace()));
        read_all(Cursor::new(bytes.into()), Framing::Csv(args.unwrap()))
    }

    fn objects(bytes: impl Into<Vec<u8>>, flags: &str) -> Vec<String> {
        let (rows, error) = rows(bytes, flags);
        assert_eq!(error, "");
        rows.into_iter().map(|(_, object)| object).collect()
    }

    #[test]
    fn a_table_gives_the_same_objects_however_it_was_saved() {
        let expected = [r#"{"zip":"007","name":"Zoë, \"Z\""}"#, r#"{"zip":"2","name":"a\nb"}"#];
        let plain = "zip,name\n007,\"Zoë, \"\"Z\"\"\"\n2,\"a\nb\"\n";
        let with = |delimiter: &str| {
            format!(
                "zip{delimiter}name\r\n007{delimiter}\"Zoë, \"\"Z\"\"\"\r\n2{delimiter}\"a\nb\""
            )
        };
        let unicode_text = format!("\u{feff}{}", with("\t"));
        for (bytes, flags) in [
            (plain.into(), ""),
            (plain.replace('\n', "\r").into_bytes(), ""),
            (format!("\u{feff}{}", with(";")).into(), ""),
            (unicode_text.encode_utf16().flat_map(u16::to_le_bytes).collect(), ""),
            (with("|").into(), ""),
            (with(", ").into(), ""),
            (with(":").into(), "--delimiter :"),
            (format!("sep=:\r\n{}", with(":")).into(), ""),
            (format!("\n,\n{plain},\n \r\n").into(), ""),
            (format!("Orders\n\n{plain}").into(), "--skip-lines 1"),
            (plain.replace("zip,name\n", "").into(), "--columns zip,name"),
            (plain.replace("name\n", " name ,,\n").replace("b\"", "b\",,").into(), ""),
            (plain.replace("\n2", "\n\u{feff}zip,name\n2").into(), ""),
        ] {
            let text = String::from_utf8_lossy(&bytes).into_owned();
            assert_eq!(objects(bytes, flags), expected, "{text:?}");
        }
    }

    #[test]
    fn the_delimiter_is_the_one_that_fits_every_row() {
        assert_eq!(objects("a;b, c\n1;2\n", ""), [r#"{"a":"1","b, c":"2"}"#]);
        assert_eq!(objects("\"a,x\";b\n1;2,5\n", ""), [r#"{"a,x":"1","b":"2,5"}"#]);
        assert_eq!(objects("a\n5\" disk\na\n", ""), [r#"{"a":"5\" disk"}"#, r#"{"a":"a"}"#]);
        assert_eq!(objects("a,b\n", ""), [""; 0]);
    }

    #[test]
    fn cells_are_converted_only_on_request() {
        let types = "--types n=number,b=boolean,j=json";
        let table = "n,b,j,s\n1.10,TRUE,\"{\"\"a\"\": 1}\",1\n,,,\"x\r\ny\"\n";
        let expected = [
            r#"{"n":1.10,"b":true,"j":{"a":1},"s":"1"}"#,
            r#"{"n":null,"b":null,"j":null,"s":"x\r\ny"}"#,
        ];
        assert_eq!(objects(table, types), expected);
        let converted =
            objects("n;s\n-1,5\n", "--types n=number --decimal-comma --allow-short-rows");
        assert_eq!(converted, [r#"{"n":-1.5,"s":null}"#]);
    }

    #[test]
    fn rows_are_numbered_by_their_first_line() {
        for ending in ["\n", "\r\n"] {
            let (rows, _) = rows("sep=,\na,b\n\n1,\"x\ny\"\n\n2,z".replace('\n', ending), "");
            assert_eq!(rows.iter().map(|(line, _)| *line).collect::<Vec<_>>(), [4, 7]);
        }
    }

    #[test]
    fn an_ambiguous_or_malformed_table_is_rejected_with_the_cause() {
        for (bytes, flags, count, expected) in [
            (&b"a,b\n1,2\n3\n"[..], "", 1, "line 3 has only 1 of the 2 fields"),
            (b"a,b\n1,2\n3,4,5\n", "", 1, "line 3 has 3 fields"),
            (b"a,b\n1,2\n3,\"4\n5,6\n", "", 1, "line 3 has a quote that is never closed"),
            (b"a,b\n\"1,2\n\"3\",4\n", "", 0, "line 2 has a quoted field with text after"),
            (b"a,b,a\n1,2,3\n", "", 0, "two columns named \"a\""),
            (b",b\n1,2\n", "", 0, "column 1, which has no name"),
            (b"Orders\na;b\n1;2\n", "", 0, "--skip-lines"),
            (b"# Orders\n# 2026\na,b\n1,2\n", "", 0, "--skip-lines"),
            (b"Orders,\na,b\n1,2\n", "", 0, "--skip-lines"),
            (b"a;b,c\n1;2,5\n", "", 0, "could be ',' or ';'"),
            (b"a,b\n1,2\n3,caf\xe9\n", "", 0, "line 3 is not valid UTF-8"),
            (b"a,b\n1,2\n", "--types c=number", 0, "no column \"c\"; the columns are a, b"),
            (b"a;b\n1,5;2\n", "--types a=number", 0, "line 2 has \"1,5\" in column \"a\""),
            (b"a;b\n1.234;2\n", "--types a=number --decimal-comma", 0, "thousands"),
            (b"a,b\nyes,2\n", "--types a=boolean", 0, "true or false"),
            (b"{\"a\":1,\"b\":2}\n", "", 0, "is JSON, not CSV"),
            (b"<html>\n", "", 0, "HTML"),
            (b"PK\x03\x04", "", 0, ".xlsx"),
        ] {
            let (rows, error) = rows(bytes, flags);
            assert!(rows.len() == count && error.contains(expected), "{expected}: {error}");
        }
    }
}
