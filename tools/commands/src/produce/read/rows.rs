//! Turns the rows of a CSV file into JSON objects, whose field names come from the header.
//!
//! A cell is never dropped or moved to another column: a row that does not fit the header is an
//! error.

use super::dialect::{self, QuoteCheck, Quotes};
use super::marks::MARK;
use super::stream::{PEEK_BYTES_MAX, Stream};
use super::{ITEM_BYTES_MAX, Sink, count_lines, invalid, json, not_utf8, too_large};
use clap::{Args, ValueEnum};
use cli::escapes;
use cli::failure::Failure;
use csv::{ByteRecord, ReaderBuilder, Terminator};
use protocol::canonical;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead as _, BufReader, Read as _};

/// The maximum number of characters of a cell or of the header that an error quotes.
const QUOTED_CHARS_MAX: usize = 200;
/// The maximum total size of the skipped lines that are recognized again in a joined file.
const PREAMBLE_BYTES_MAX: u64 = 64 << 10;

/// The flags for `--input csv`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "CSV options")]
pub(in crate::produce) struct CsvArgs {
    /// The character between fields; \t is a tab [default: a comma, semicolon, tab or |, whichever
    /// the file uses]
    #[arg(long, value_name = "CHAR", value_parser = parse_delimiter)]
    delimiter: Option<u8>,
    /// The meaning of quotes [default: csv, with an error if a tab-separated file can be read both
    /// ways]
    #[arg(long, value_enum, value_name = "MEANING")]
    quotes: Option<Quotes>,
    /// The column names, comma-separated, for a file without a header
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    columns: Vec<String>,
    /// Ignore this many lines at the start, such as a title
    #[arg(long, value_name = "N")]
    skip_lines: Option<u64>,
    /// Convert these columns from strings to number, boolean or json, as in
    /// price=number,paid=boolean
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
    pub(in crate::produce) key_column: Option<String>,
    /// The value of `--key`, which must not name a column.
    #[arg(skip)]
    pub(in crate::produce) fixed_key: Option<String>,
    /// The value of `--null-marker`. A cell with this text becomes null.
    #[arg(skip)]
    pub(in crate::produce) null_marker: Option<String>,
}

impl CsvArgs {
    pub(super) fn has_quotes(&self) -> bool {
        self.quotes != Some(Quotes::Literal)
    }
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
    let (mut stream, preamble) = skip_preamble(stream, args).map_err(failure)?;
    let quotes = args.quotes.unwrap_or(Quotes::Csv);
    let has_header = args.columns.is_empty();
    // Wait for the first data row. This delays nothing, because no record can be sent before it.
    let start = stream.peek(|start| has_rows(start, 1 + usize::from(has_header)));
    let start = start.map_err(failure)?;
    reject_other_syntax(start, sink)?;
    let delimiter = match args.delimiter.or(preamble.delimiter) {
        Some(delimiter) => delimiter,
        None => dialect::detect_delimiter(start, quotes)?,
    };
    let skips_spaces = has_header && dialect::has_spaced_header(start, delimiter, quotes);
    let mut check = QuoteCheck::new(delimiter, quotes, skips_spaces, preamble.lines + 1);
    let stream = stream.convert(move |input, output| check.copy(input, output));
    // With a single terminator, the parser's line count is exact after every row.
    let mut builder = ReaderBuilder::new();
    builder.delimiter(delimiter).terminator(Terminator::Any(b'\n')).quoting(quotes == Quotes::Csv);
    builder.has_headers(false).flexible(true).buffer_capacity(PEEK_BYTES_MAX);
    let mut parser = builder.from_reader(sink.feed(stream));
    let skipped = builder.from_reader(preamble.text.as_slice()).into_byte_records();
    let skipped: Vec<ByteRecord> = skipped.flatten().collect();

    let names: Vec<&str> = args.columns.iter().map(String::as_str).collect();
    let mut table = (!has_header).then(|| Table::new(&names, args, sink)).transpose()?;
    let mut row = ByteRecord::new();
    let mut object = Vec::new();
    let mut has_repeated_header = false;
    let mut has_records = false;
    let mut marks = 0;
    // Whether a joined file has begun, and none of its rows has been read.
    let mut is_file_start = false;
    while parser.read_byte_record(&mut row).map_err(|error| failure(io::Error::other(error)))? {
        if row.len() == 1 && row.as_slice() == MARK.as_bytes() {
            marks += 1;
            is_file_start = true;
            continue;
        }
        let last_line = (preamble.lines + parser.position().line() - 1).saturating_sub(marks);
        let line = last_line.saturating_sub(count_lines(row.as_slice()));
        let cells = cells(&row).ok_or_else(|| not_utf8(line))?;
        let is_preamble = || skipped.iter().any(|it| self::cells(it).as_ref() == Some(&cells));
        match &table {
            _ if cells.iter().all(|cell| cell.trim().is_empty()) => {}
            _ if is_file_start && is_preamble() => {}
            None => table = Some(Table::new(&cells, args, sink)?.announced(sink)),
            Some(table) if has_header && table.is_header(&cells, is_file_start) => {
                is_file_start = false;
                if !std::mem::replace(&mut has_repeated_header, true) {
                    sink.note(format!("line {line} repeats the header; such lines were skipped"));
                }
            }
            Some(table) => {
                if has_header {
                    table.reject_other_header(line, &cells, is_file_start)?;
                } else if skipped.first() == Some(&row)
                    && !std::mem::replace(&mut has_repeated_header, true)
                {
                    sink.note(format!("line {line} repeats a skipped line, and was sent as a row"));
                }
                is_file_start = false;
                has_records = true;
                table.check_one_row(line, &cells, delimiter)?;
                object.clear();
                table.write_object(line, &cells, &mut object)?;
                sink.push(line, &object)?;
            }
        }
    }
    // Without records, the first line may be the only row of a file that has no header.
    let has_lost_row = match &table {
        Some(table) if has_header => table.has_numeric_name(),
        Some(_) => preamble.lines < args.skip_lines.unwrap_or(0),
        None => preamble.lines > 0,
    };
    if !has_records && has_lost_row {
        let name = sink.name.display();
        return Err(invalid(format!("{name} has no rows below its header or skipped lines"))
            .hint("if the first line is a row, name the columns with --columns"));
    }
    Ok(())
}

/// The lines above the table.
struct Preamble {
    /// The delimiter that a `sep=` line declares.
    delimiter: Option<u8>,
    lines: u64,
    /// The start of their text.
    text: Vec<u8>,
}

/// Skips a `sep=` line and then those of `--skip-lines`.
fn skip_preamble(mut stream: Stream, args: &CsvArgs) -> io::Result<(Stream, Preamble)> {
    let first_line = stream.peek_line()?.split_inclusive(|byte| *byte == b'\n').next();
    let delimiter = first_line.and_then(dialect::declared_delimiter);
    let count = args.skip_lines.unwrap_or(0).saturating_add(delimiter.is_some().into());
    let mut reader = BufReader::with_capacity(PEEK_BYTES_MAX, stream);
    let mut preamble = Preamble { delimiter, lines: 0, text: Vec::new() };
    let mut room = PREAMBLE_BYTES_MAX;
    while preamble.lines < count && !reader.fill_buf()?.is_empty() {
        let mut limited = reader.by_ref().take(room);
        let kept = limited.read_until(b'\n', &mut preamble.text)?;
        room = limited.limit();
        if kept == 0 || !preamble.text.ends_with(b"\n") {
            reader.skip_until(b'\n')?;
        }
        preamble.lines += 1;
    }
    Ok((Stream::new(reader), preamble))
}

/// Returns whether `start` has at least `count` complete lines that are not blank.
fn has_rows(start: &[u8], count: usize) -> bool {
    let lines = start.split_inclusive(|byte| *byte == b'\n');
    let rows = lines.filter(|line| line.ends_with(b"\n") && !line.trim_ascii().is_empty());
    rows.take(count).count() == count
}

fn reject_other_syntax(start: &[u8], sink: &Sink) -> Result<(), Failure> {
    let name = sink.name.display();
    let start = start.trim_ascii_start();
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

/// Returns the cells of a row without the carriage return of its line ending, or `None` if they are
/// not UTF-8.
fn cells(row: &ByteRecord) -> Option<Vec<&str>> {
    let mut cells: Vec<&str> = row.iter().map(str::from_utf8).collect::<Result<_, _>>().ok()?;
    if let Some(last) = cells.last_mut() {
        *last = last.trim_end_matches('\r');
    }
    Some(cells)
}

/// The columns of a file.
struct Table<'a> {
    /// The columns up to the last one with a name. Spreadsheets often add empty columns on the
    /// right.
    columns: Vec<Column>,
    /// The [folded](fold) names of the columns, sorted.
    folded_names: Vec<String>,
    args: &'a CsvArgs,
}

struct Column {
    /// The name of the column. If it is empty, all cells of the column must be empty.
    name: String,
    json_type: ColumnType,
    /// Whether the header has no name for the column, because it holds the row labels that pandas
    /// and R write first.
    is_index: bool,
}

impl<'a> Table<'a> {
    fn new(header: &[&str], args: &'a CsvArgs, sink: &Sink) -> Result<Self, Failure> {
        let mut names: Vec<&str> = header.iter().map(|name| name.trim()).collect();
        // Spreadsheets allow tabs and line breaks in a name.
        let is_control = |c: &char| {
            c.is_control() && !"\t\r\n".contains(*c) || matches!(c, '\u{2028}' | '\u{2029}')
        };
        if let Some(control) = names.iter().flat_map(|name| name.chars()).find(is_control) {
            let code = u32::from(control);
            return Err(invalid(format!("the header has the control character U+{code:04X}")).hint(
                "rows must end with LF, CRLF or CR; if the character separates fields, pass --delimiter",
            ));
        }
        if names.iter().any(|name| name.replace("\r\n", "").contains('\r')) {
            return Err(invalid(
                "the header has a CR in it, and the file has LF line endings".to_owned(),
            )
            .hint("CR ends rows only in a file without LF; save it with one kind of line ending"));
        }
        let mut folded_names: Vec<String> = names.iter().map(|name| fold(name).collect()).collect();
        folded_names.sort_unstable();
        names.truncate(names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1));
        let mut distinct = BTreeSet::new();
        if let Some(name) = names.iter().find(|name| !name.is_empty() && !distinct.insert(**name)) {
            let message = format!("the header has two columns named {:?}", excerpt(name));
            return Err(invalid(message).hint(RENAME_HINT));
        }
        let index_names = index_names(&names);
        for (name, index_name) in names.iter_mut().zip(&index_names) {
            *name = index_name.as_str();
            distinct.insert(*name);
        }
        let mut types = BTreeMap::new();
        for (name, json_type) in &args.types {
            types.insert(find_column(&names, name)?, *json_type);
        }
        if let Some(name) = &args.key_column {
            sink.chunk.borrow_mut().key_column = Some(find_column(&names, name)?.to_owned());
        }
        if let Some(key) = args.fixed_key.as_deref().filter(|key| distinct.contains(key)) {
            return Err(invalid(format!(
                "--key would give every record the key {key:?}, which is a column"
            ))
            .hint("take the key from that column with --key-field"));
        }
        let column = |(position, name): (usize, &str)| Column {
            name: name.to_owned(),
            json_type: types.get(name).copied().unwrap_or(ColumnType::String),
            is_index: position < index_names.len(),
        };
        Ok(Self {
            columns: names.into_iter().enumerate().map(column).collect(),
            folded_names,
            args,
        })
    }

    /// Notes the columns, because a title that is as wide as the table looks like a header.
    fn announced(self, sink: &Sink) -> Self {
        let names: Vec<&str> = self.columns.iter().map(|it| it.name.as_str()).collect();
        sink.note(format!("the header names the columns {}", excerpt(&names.join(", "))));
        self
    }

    fn has_numeric_name(&self) -> bool {
        let is_number = |name: &str| {
            name.bytes().any(|it| it.is_ascii_digit()) && !name.contains(char::is_alphabetic)
        };
        self.columns.iter().any(|column| is_number(&column.name))
    }

    /// Returns whether a row repeats the header, as in files that were concatenated.
    fn is_header(&self, cells: &[&str], is_file_start: bool) -> bool {
        let mut cells = cells.iter().map(|cell| cell.trim());
        let mut names = self.columns.iter().map(|it| if it.is_index { "" } else { &it.name });
        // With a single column, a row that equals the header may well be data, unless it starts a
        // file.
        (self.columns.len() > 1 || is_file_start)
            && names.all(|name| cells.next() == Some(name))
            && cells.all(str::is_empty)
    }

    /// Rejects the header of a joined file whose columns differ in order, spelling or number. In
    /// such a row, several cells and more than half of them are names of columns. After a byte
    /// order mark, one is enough.
    fn reject_other_header(
        &self,
        line: u64,
        cells: &[&str],
        is_file_start: bool,
    ) -> Result<(), Failure> {
        let filled = || cells.iter().map(|cell| cell.trim()).filter(|cell| !cell.is_empty());
        let is_name = |cell: &&str| {
            self.folded_names.binary_search_by(|name| name.chars().cmp(fold(cell))).is_ok()
                // Ignore names without letters within a file, because numeric column names are
                // likely to occur as values too.
                && (is_file_start || cell.contains(char::is_alphabetic))
        };
        let names = filled().filter(is_name).collect::<BTreeSet<_>>().len();
        if names == 0 || !is_file_start && (names == 1 || 2 * names <= filled().count()) {
            return Ok(());
        }
        Err(invalid(format!(
            "line {line} is a header with other columns, or another order or spelling"
        ))
        .hint(format!("produce joined files one at a time; if the line is a row, {RENAME_HINT}")))
    }

    /// Rejects a row whose quotes may have merged several rows. Files with commas or semicolons
    /// follow RFC 4180, but many programs that write other delimiters do not quote.
    fn check_one_row(&self, line: u64, cells: &[&str], delimiter: u8) -> Result<(), Failure> {
        let separator = char::from(delimiter);
        let spans_rows = |cell: &&str| cell.contains('\n') && cell.contains(separator);
        if self.args.quotes.is_some() || b",;".contains(&delimiter) || !cells.iter().any(spans_rows)
        {
            return Ok(());
        }
        let text = cells.join(&separator.to_string());
        let is_row = |line: &str| line.split(separator).count() >= self.columns.len();
        let mut outer_lines = text.split('\n').take(1).chain(text.rsplit('\n').take(1));
        if !self.args.allow_short_rows && !outer_lines.all(is_row) {
            return Ok(());
        }
        Err(invalid(format!("line {line} has a quote that joins lines which are also valid rows")).hint(
            "pass --quotes literal if quotes are ordinary characters, or --quotes csv if they enclose fields",
        ))
    }

    /// Appends a row to `object` as JSON.
    fn write_object(&self, line: u64, cells: &[&str], object: &mut Vec<u8>) -> Result<(), Failure> {
        self.check_shape(line, cells)?;
        for (index, Column { name, json_type, is_index }) in self.columns.iter().enumerate() {
            // Skip an empty index cell, because a spreadsheet's empty left columns look like an
            // index.
            let is_margin = *is_index && cells.get(index).is_none_or(|it| it.trim().is_empty());
            if name.is_empty() || is_margin {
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
        let actual = cells.len();
        let expected = self.columns.len();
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

    /// Returns the JSON text of a cell, or a description of what was expected. A number keeps its
    /// digits.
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

/// Returns the characters of a name in lower case, without its spaces.
fn fold(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|it| !it.is_whitespace()).flat_map(char::to_lowercase)
}

/// Returns the column that a flag names: the exact match, or else the only one that differs in case
/// or spacing.
fn find_column<'a>(names: &[&'a str], wanted: &str) -> Result<&'a str, Failure> {
    let columns = || names.iter().copied().filter(|name| !name.is_empty());
    if let Some(exact) = columns().find(|name| *name == wanted) {
        return Ok(exact);
    }
    let words = |name: &str| name.split_whitespace().map(str::to_lowercase).collect::<Vec<_>>();
    let mut similar = columns().filter(|name| words(name) == words(wanted));
    match (similar.next(), similar.next()) {
        (Some(only), None) => Ok(only),
        (Some(first), Some(second)) => {
            let [first, second] = [first, second].map(excerpt);
            Err(invalid(format!("column {wanted:?} could be {first:?} or {second:?}"))
                .hint("write the name exactly as in the header"))
        }
        (None, _) => Err(invalid(format!("there is no column {wanted:?}")).hint(format!(
            "the columns are {}; if that is a title, pass --skip-lines",
            excerpt(&names.join(", "))
        ))),
    }
}

/// Returns names for the unnamed columns at the start of a header, as `reset_index` in pandas does.
/// Returns none if a column already has one of them.
fn index_names(header: &[&str]) -> Vec<String> {
    let names: Vec<String> = match header.iter().take_while(|name| name.is_empty()).count() {
        1 if !header.contains(&"index") => vec!["index".to_owned()],
        count => (0..count).map(|level| format!("level_{level}")).collect(),
    };
    if names.iter().any(|name| header.contains(&name.as_str())) { Vec::new() } else { names }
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
        assert_eq!(objects("\n", ""), [""; 0]);
    }

    #[test]
    fn each_row_may_have_its_own_line_ending() {
        let expected = [(2, r#"{"a":"1","b":"x\ny"}"#.into()), (4, r#"{"a":"2","b":"z"}"#.into())];
        let endings = ["\n", "\r\n", "\r\r\n"];
        for (first, second) in endings.iter().flat_map(|first| endings.map(|it| (first, it))) {
            for last in endings {
                let table = format!("a,b{first}1,\"x\ny\"{second}2,z{last}");
                assert_eq!(
                    rows(table.as_str(), ""),
                    (expected.to_vec(), String::new()),
                    "{table:?}"
                );
            }
        }
    }

    #[test]
    fn a_carriage_return_ends_rows_only_in_a_file_without_other_line_endings() {
        assert_eq!(objects("a,b\n1,x\ry\n", ""), [r#"{"a":"1","b":"x\ry"}"#]);
        assert_eq!(objects("1,x\ry\n", "--columns a,b"), [r#"{"a":"1","b":"x\ry"}"#]);
        assert_eq!(objects("a,b\r1,\"x\ny\"\r", ""), [r#"{"a":"1","b":"x\ny"}"#]);
    }

    #[test]
    fn an_export_without_rows_is_valid() {
        assert_eq!(objects("shape_id,lat2\r\n", ""), [""; 0]);
        assert_eq!(objects("a,b\n", "--skip-lines 1 --columns x,y"), [""; 0]);
    }

    #[test]
    fn the_header_of_a_joined_file_is_never_stored_as_a_row() {
        for mark in ["", MARK] {
            for header in
                ["city,id,é", "ID,City,É", "É, CITY, id", "city,id,x", "city,id", "id,city,é,x"]
            {
                let table = format!("id,city,é\n1,Leeds,a\n{mark}{header}\nYork,2,b\n");
                let (rows, error) = rows(table, "--allow-short-rows");
                assert!(
                    rows.len() == 1 && error.starts_with("line 3 is a header"),
                    "{header}: {error}"
                );
            }
        }
    }

    #[test]
    fn a_row_may_contain_the_names_of_columns() {
        for (table, flags) in [
            ("name,type\nname,text\n", ""),
            ("home,away\nhome,home\n", ""),
            ("0,1,2\n2,0,1\n", ""),
            ("a,b\nb,a\n", "--columns a,b --skip-lines 1"),
            ("\"a\r\nb\",c\n1,2\n", ""),
        ] {
            assert_eq!(objects(table, flags).len(), 1, "{table}");
        }
    }

    #[test]
    fn quotes_are_literal_on_request() {
        let table = "id\tsize\"\n1\t\"big\n2\tsmall\"\n3\t\"Best\" tea\n";
        let expected = [
            r#"{"id":"1","size\"":"\"big"}"#,
            r#"{"id":"2","size\"":"small\""}"#,
            r#"{"id":"3","size\"":"\"Best\" tea"}"#,
        ];
        assert_eq!(objects(table, "--quotes literal"), expected);
        let ambiguous = "a\tb\n1\t\"x\n2\ty\"\n";
        assert_eq!(objects(ambiguous, "--quotes csv"), [r#"{"a":"1","b":"x\n2\ty"}"#]);
        assert_eq!(objects("a\tb\n1\t\"x\ty\nz\"\n", ""), [r#"{"a":"1","b":"x\ty\nz"}"#]);
    }

    #[test]
    fn joined_files_have_the_rows_of_each_file() {
        for (file, flags, expected) in [
            ("\"id\",\"item\"\r\n\"1\",\"tea\"\r\n", "", r#"{"id":"1","item":"tea"}"#),
            ("sep=;\r\nid;item\r\n1;tea\r\n", "", r#"{"id":"1","item":"tea"}"#),
            ("Orders\r\nid\r\n1\r\n", "--skip-lines 1", r#"{"id":"1"}"#),
            ("a,b\r\n1,2\r\n", "--skip-lines 1 --columns x,y", r#"{"x":"1","y":"2"}"#),
            ("\"1\",\u{feff}\r\n", "--columns x,y", "{\"x\":\"1\",\"y\":\"\u{feff}\"}"),
            ("x\r\n\u{fefc}\r\n", "", "{\"x\":\"\u{fefc}\"}"),
        ] {
            let (rows, error) = rows(format!("{MARK}{file}").repeat(2), flags);
            let lines = count_lines(file.as_bytes());
            assert_eq!(rows, [(lines, expected.into()), (2 * lines, expected.into())], "{error}");
        }
    }

    #[test]
    fn unnamed_columns_at_the_start_are_an_index() {
        for (table, expected) in [
            (",id\n0,7\n,id\n", r#"{"index":"0","id":"7"}"#),
            ("\"\",\"index\"\n\"0\",7\n", r#"{"level_0":"0","index":"7"}"#),
            (",,id\na,b,7\n", r#"{"level_0":"a","level_1":"b","id":"7"}"#),
            (",id\n,7\n", r#"{"id":"7"}"#),
        ] {
            assert_eq!(objects(table, ""), [expected]);
        }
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
    fn a_flag_names_the_exact_column_or_the_only_similar_one() {
        let names = ["ID", "id", "", "Émis\u{a0}le"];
        for (wanted, expected) in [
            ("id", Some("id")),
            ("ID", Some("ID")),
            ("émis le", Some("Émis\u{a0}le")),
            ("Id", None),
            ("émisle", None),
            ("", None),
        ] {
            assert_eq!(find_column(&names, wanted).ok(), expected, "{wanted}");
        }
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
            (b"a,b\n1,first\rsecond, third\n", "", 0, "line 2 has 3 fields"),
            (b"a,b\rx,y\n", "", 0, "the header has a CR"),
            (b"a,b,a\n1,2,3\n", "", 0, "two columns named \"a\""),
            (b"a,,b\n1,2,3\n", "", 0, "column 2, which has no name"),
            (b"a,b\n1,2\n\xef\xbb\xbfx,a\n", "", 1, "line 3 is a header"),
            (b"a,b\x1e1,2\x1e", "", 0, "control character U+001E"),
            (b"a,b\xe2\x80\xa81,2", "", 0, "control character U+2028"),
            (b"1,2\n", "", 0, "no rows below its header"),
            (b"a,b\n1,2\n", "--skip-lines 2", 0, "no rows below its header"),
            (b"a\tb\n1\t\"Best\" tea\n", "", 0, "--quotes literal"),
            (b"a\tb\tc\n1\t\"big\tok\n2\tsmall\"\tok\n", "", 0, "line 2 has a quote that joins"),
            (b"a|b\n1|\"big\n2\n3|small\"\n", "", 0, "--quotes literal"),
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
            (b"PK\x03\x04\x14\0", "", 0, "save a spreadsheet as CSV"),
        ] {
            let (rows, error) = rows(bytes, flags);
            assert!(rows.len() == count && error.contains(expected), "{expected}: {error}");
        }
    }
}
