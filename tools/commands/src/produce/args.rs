//! The flags of `ottla produce`, and the rules for combining them.

use super::header::Header;
use super::input::{Input, KeySource, NullRules};
use super::read::{CsvArgs, Framing};
use super::schedule::Schedule;
use super::schema_args::SchemaArgs;
use crate::topic;
use clap::{Args, ValueEnum};
use cli::acks::AcksArg;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::position::{self, PartitionChoice};
use cli::{duration, escapes, size};
use encoding_rs::Encoding;
use protocol::TopicName;
use protocol::batch::Compression;
use std::path::PathBuf;
use std::time::Duration;

/// Flags of `ottla produce`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each line is a record. Lines with a key keep their order in the key's partition (chosen by murmur2,
as in Kafka's Java client; kcat and librdkafka need partitioner=murmur2_random to match). Lines
without a key are distributed round-robin, one batch at a time.
A line ends with \\n or \\r\\n, and its bytes are sent unchanged. Input in gzip format is decompressed.
If the input is JSON that spans several lines, each value or array element is a record.

With --input json, each line is a record as `ottla consume --format json` prints it. The key, value,
headers and timestamp are preserved, including nulls and binary data. Records without a key that
came from the same partition go to the same partition; with --keep-partitions, all records keep their
partition. A record that has value_schema.decoded but no value is encoded with its schema, and so is
a key.

A batch is retried until --timeout expires, and is stored only once. With --acks leader or none,
duplicates cannot be detected: if the outcome of a batch is unknown, the command reports the affected
lines and exits with code 6.
If a line is invalid, the command sends all earlier lines and exits with code 1.

Examples:
  echo 'hello' | ottla produce greetings
  ottla produce access-log access.log.gz -z zstd
  git log --format='%an:%s' | ottla produce commits --key-separator :
  ottla produce commits commits.json --key-field author.name
  ottla produce orders orders.csv --input csv --key-field id --types price=number
  ottla produce orders orders.json --value-schema --key-field id
  echo 'ada:' | ottla produce users --key-separator : --tombstone
  ottla consume users --no-follow --format json | ottla produce copy --input json
  rpk topic consume users -o :end | ottla produce users --input rpk")]
pub struct ProduceArgs {
    #[command(flatten)]
    pub(super) operands: Operands,
    /// The format of the input [default: text, or json-values for JSON that spans several lines]
    #[arg(long, value_enum)]
    input: Option<InputArg>,
    /// The character encoding of the input, such as utf-16le or windows-1252; records are sent as
    /// UTF-8
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    pub(super) encoding: Option<&'static Encoding>,
    #[command(flatten)]
    keying: KeyingArgs,
    #[command(flatten)]
    nulls: NullArgs,
    /// Add this header to every record, as NAME:VALUE or NAME=VALUE; repeatable
    #[arg(long = "header", short = 'H', value_name = "NAME:VALUE")]
    pub(super) headers: Vec<Header>,
    #[command(flatten)]
    pub(super) schedule: Schedule,
    /// Send all records to this partition; -1 is the same as omitting the flag
    #[arg(long, short, value_name = "P")]
    #[arg(value_parser = position::parse_partition_or_any, allow_negative_numbers = true)]
    pub(super) partition: Option<PartitionChoice>,
    /// With --input json or rpk, send each record to the partition that it came from, whichever
    /// partitioner chose that
    #[arg(long, conflicts_with = "partition")]
    pub(super) keep_partitions: bool,
    /// Compress batches: none, gzip, snappy, lz4, zstd
    #[arg(long, short = 'z', alias = "compression-codec")]
    #[arg(value_name = "CODEC", default_value = "none")]
    pub(super) compression: Compression,
    /// When a batch is acknowledged
    #[arg(long, alias = "request-required-acks", value_enum, default_value = "quorum")]
    #[arg(allow_negative_numbers = true)]
    pub(super) acks: AcksArg,
    /// With --acks leader, retry a batch whose outcome is unknown; its lines may be stored twice
    #[arg(long)]
    pub(super) retry_unknown: bool,
    #[command(flatten)]
    pub(super) batching: BatchingArgs,
    #[command(flatten)]
    other_tools: OtherToolArgs,
    #[command(flatten)]
    csv: CsvArgs,
    #[command(flatten)]
    pub(super) schemas: SchemaArgs,
}

/// The topic and the input file. With `--topic`, the first positional argument is the file.
#[derive(Debug, Args)]
pub(super) struct Operands {
    /// The topic to write to
    #[arg(required_unless_present = "topic_flag")]
    topic: Option<PathBuf>,
    /// The input file; omit it or pass - for standard input
    #[arg(conflicts_with = "topic_flag")]
    file: Option<PathBuf>,
    /// The topic to write to, in place of the first argument
    #[arg(long = "topic", short = 't', value_name = "TOPIC", value_parser = topic::parse_name)]
    topic_flag: Option<TopicName>,
}

impl Operands {
    /// Returns the topic and the path of the input, which is `-` for standard input.
    pub(super) fn resolve(self) -> Result<(TopicName, PathBuf), Failure> {
        let (topic, file) = if let Some(topic) = self.topic_flag {
            (topic, self.topic)
        } else {
            let name = self.topic.unwrap_or_default();
            (topic::parse_name(&name.to_string_lossy()).map_err(usage)?, self.file)
        };
        Ok((topic, file.unwrap_or_else(|| "-".into())))
    }
}

/// The flags that select the source of record keys.
#[derive(Debug, Args)]
#[group(multiple = false)]
struct KeyingArgs {
    /// Use this key for every record
    #[arg(long, short)]
    key: Option<String>,
    /// Split each line at the first SEPARATOR into key and value; \t is a tab
    #[arg(long, short = 'K', value_name = "SEPARATOR", value_parser = parse_separator)]
    key_separator: Option<String>,
    /// Use this field of a JSON object or this CSV column as the key; the value is the whole
    /// object. a.b selects the field b of the object a
    #[arg(long, alias = "key-column", value_name = "FIELD")]
    key_field: Option<String>,
}

/// The flags that select which keys and values become null.
#[derive(Debug, Args)]
struct NullArgs {
    /// Send an empty value as null: a tombstone, which deletes its key from a compacted topic
    #[arg(long, short = 'Z')]
    tombstone: bool,
    /// Send a key, value or CSV cell that equals TEXT as null
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,
}

/// The values of `--input`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum InputArg {
    /// Each line is a value, optionally with a key
    Text,
    /// Records, as `ottla consume --format json` or `kcat -J` prints them
    #[value(alias = "kcat")]
    Json,
    /// Records, as `rpk topic consume` prints them
    Rpk,
    /// Like rpk, but accept U+FFFD, which rpk prints in place of binary data
    RpkLossy,
    /// Each JSON value, or each element of a JSON array, is a value
    #[value(aliases = ["json-array", "jsonl", "ndjson"])]
    JsonValues,
    /// Each row of a table with a header becomes a JSON object
    #[value(alias = "tsv")]
    Csv,
    /// Like text, but split at \n only, without decompression or any other conversion
    Binary,
}

/// The flags that control when a batch is sent.
#[derive(Debug, Args)]
pub(super) struct BatchingArgs {
    /// Send a batch when it has this many records
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) batch_records: u32,
    /// Send a batch when it has this many bytes before compression, such as 65536 or 1MiB
    #[arg(long, value_name = "BYTES", default_value = "512KiB", value_parser = parse_batch_bytes)]
    pub(super) batch_bytes: usize,
    /// Send a batch this long after its first record, such as 1s; a bare number means milliseconds
    #[arg(long = "linger-ms", alias = "linger", value_name = "MS", default_value = "10")]
    #[arg(value_parser = parse_linger)]
    pub(super) linger: Duration,
}

/// Flags of kcat, rpk and `kafka-console-producer` that have an equivalent here.
#[derive(Debug, Args)]
struct OtherToolArgs {
    /// kcat's producer mode, which has no effect
    #[arg(short = 'P', hide = true)]
    _producer_mode: bool,
    /// kcat's flag for sending a file line by line, which is the default
    #[arg(short = 'l', hide = true)]
    _file_lines: bool,
    /// The input format of rpk, such as '%k %v\n'
    #[arg(short = 'f', hide = true, conflicts_with = "KeyingArgs")]
    template: Option<String>,
    /// A reader property of `kafka-console-producer`
    #[arg(long = "property", alias = "reader-property", hide = true)]
    properties: Vec<String>,
}

impl OtherToolArgs {
    /// Returns the key separator and the null marker that these flags select.
    fn translate(&self) -> Result<(Option<String>, Option<String>), Failure> {
        let mut has_key = false;
        let mut separator = "\t";
        let mut marker = None;
        for property in &self.properties {
            match property.split_once('=') {
                Some(("parse.key", value)) => has_key = value.eq_ignore_ascii_case("true"),
                Some(("key.separator", value)) if !value.is_empty() => separator = value,
                Some(("null.marker", value)) => marker = Some(value.to_owned()),
                Some(_) | None => {
                    return Err(usage(format!("--property {property} is not supported")).hint(
                        "the supported properties are parse.key, key.separator and null.marker",
                    ));
                }
            }
        }
        let Some(template) = &self.template else {
            return Ok((has_key.then(|| separator.to_owned()), marker));
        };
        let unescaped = escapes::unescape(template).map_err(usage)?;
        let before_value = unescaped.strip_suffix("%v\n");
        match before_value.map(|before| (before, before.strip_prefix("%k"))) {
            Some(("", _)) => Ok((None, marker)),
            Some((_, Some(separator))) if !separator.is_empty() && !separator.contains('%') => {
                Ok((Some(separator.to_owned()), marker))
            }
            Some(_) | None => Err(usage(format!("-f {template} is not supported")).hint(
                "-f accepts '%v\\n' and '%k SEPARATOR %v\\n' without the spaces; select other formats with --input",
            )),
        }
    }
}

impl ProduceArgs {
    /// Returns how the input is split into items, and how an item becomes a record.
    pub(super) fn format(&self) -> Result<(Framing, Input), Failure> {
        let (separator, marker) = self.other_tools.translate()?;
        let KeyingArgs { key, key_separator, key_field } = &self.keying;
        let keys = match (key, key_separator.clone().or(separator), key_field) {
            (None, None, None) => KeySource::None,
            (Some(key), None, None) => KeySource::Fixed(key.clone().into_bytes()),
            (None, Some(separator), None) => KeySource::Separator(separator.into_bytes()),
            (None, None, Some(field)) if self.schemas.key().is_some() => {
                KeySource::JsonField(field.clone())
            }
            (None, None, Some(field)) => KeySource::Field(field.clone()),
            _ => return Err(usage("parse.key cannot be combined with --key or --key-field")),
        };
        let marker = self.nulls.null_marker.clone().or(marker);
        let nulls = NullRules { empty_value: self.nulls.tombstone, marker };
        if self.input != Some(InputArg::Csv) && self.csv != CsvArgs::default() {
            return Err(usage("the CSV options require --input csv"));
        }
        let splits_lines = matches!(keys, KeySource::Separator(_));
        let framing = match self.input {
            Some(InputArg::Json | InputArg::Rpk | InputArg::RpkLossy)
                if keys != KeySource::None || nulls != NullRules::default() =>
            {
                return Err(usage("with --input json or rpk each record has its own key and value").hint(
                    "omit --key, --key-separator, --key-field, --tombstone and --null-marker, or pass \
                     --input json-values to send each JSON object as a value",
                ));
            }
            Some(InputArg::Json) => return Ok((Framing::JsonLines, Input::Json)),
            Some(format @ (InputArg::Rpk | InputArg::RpkLossy)) => {
                let is_lossy = format == InputArg::RpkLossy;
                return Ok((Framing::JsonLines, Input::Rpk { is_lossy }));
            }
            Some(InputArg::Csv | InputArg::JsonValues) if splits_lines || nulls.empty_value => {
                return Err(usage("--key-separator and --tombstone apply only to lines")
                    .hint("take the key from a field or column with --key-field"));
            }
            Some(InputArg::Binary) if self.encoding.is_some() => {
                return Err(usage("--input binary cannot be combined with --encoding"));
            }
            Some(InputArg::Csv) => {
                let mut csv = self.csv.clone();
                csv.key_column.clone_from(key_field);
                csv.fixed_key.clone_from(key);
                csv.null_marker = nulls.marker;
                return Ok((Framing::Csv(csv), Input::Text(keys, NullRules::default())));
            }
            Some(InputArg::JsonValues) => Framing::JsonValues,
            Some(InputArg::Binary) => Framing::Binary,
            Some(InputArg::Text) | None if key_field.is_some() => Framing::JsonLines,
            None if !splits_lines => Framing::Detect,
            Some(InputArg::Text) | None => Framing::Text,
        };
        Ok((framing, Input::Text(keys, nulls)))
    }
}

fn usage(message: impl Into<String>) -> Failure {
    Failure::new(Exit::Usage, message)
}

/// Python's names that the WHATWG Encoding Standard lacks, with its labels.
const PYTHON_ENCODINGS: [(&str, &str); 10] = [
    ("cp874", "windows-874"),
    ("cp932", "shift_jis"),
    ("cp936", "gbk"),
    ("cp949", "euc-kr"),
    ("cp950", "big5"),
    ("latin-1", "latin1"),
    ("mac-roman", "macintosh"),
    ("utf-8-sig", "utf-8"),
    ("utf-16-be", "utf-16be"),
    ("utf-16-le", "utf-16le"),
];

/// Parses a label of the WHATWG Encoding Standard, or Python's name for an encoding.
fn parse_encoding(label: &str) -> Result<&'static Encoding, &'static str> {
    let python_name = label.to_ascii_lowercase().replace('_', "-");
    let python = PYTHON_ENCODINGS.iter().find(|(name, _)| *name == python_name);
    // The standard takes this label for little-endian, which would garble big-endian input.
    // `REPLACEMENT` decodes nothing, so only a byte order mark can select the order.
    if python_name == "utf-16" {
        return Ok(encoding_rs::REPLACEMENT);
    }
    let standard = |label: &str| Encoding::for_label_no_replacement(label.as_bytes());
    standard(label)
        .or_else(|| standard(python.map_or(&python_name, |(_, label)| label)))
        .ok_or("expected an encoding, such as utf-8, utf-16le or windows-1252")
}

fn parse_separator(text: &str) -> Result<String, String> {
    match escapes::unescape(text)? {
        empty if empty.is_empty() => Err("the separator must not be empty".to_owned()),
        separator => Ok(separator),
    }
}

fn parse_batch_bytes(text: &str) -> Result<usize, String> {
    match text.parse().or_else(|_has_unit| size::parse(text)).map_err(|error| error.to_string())? {
        0 => Err("a batch must have at least 1 byte".to_owned()),
        bytes => Ok(usize::try_from(bytes).unwrap_or(usize::MAX)),
    }
}

fn parse_linger(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_millis).or_else(|_has_unit| duration::parse(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoding_may_have_its_python_name() {
        for (name, label) in
            PYTHON_ENCODINGS.into_iter().chain([("EUC_JP", "euc-jp"), ("utf_8_sig", "utf-8")])
        {
            assert_eq!(parse_encoding(name), Ok(Encoding::for_label(label.as_bytes()).unwrap()));
        }
    }
    use clap::{Command, FromArgMatches as _};

    fn parse(line: &str) -> ProduceArgs {
        let command = ProduceArgs::augment_args(Command::new("test").no_binary_name(true));
        ProduceArgs::from_arg_matches(&command.try_get_matches_from(line.split(' ')).unwrap())
            .unwrap()
    }

    #[test]
    fn the_flags_of_other_tools_mean_the_same_as_the_native_ones() {
        let meaning = |line| {
            let args = parse(line);
            let input = args.format().unwrap().1;
            (input, args.headers, args.compression, args.acks, args.operands.resolve().unwrap())
        };
        let native = meaning("t in.txt --key-separator : --header a:b --compression lz4");
        for line in [
            "-P -t t -K: -H a=b -z lz4 -l in.txt",
            r"t in.txt -f %k:%v\n -H a:b -z lz4 --acks -1",
            "--topic t in.txt --property parse.key=true --property key.separator=: -H a:b \
             --compression-codec lz4 --request-required-acks all",
        ] {
            assert_eq!(meaning(line), native, "{line}");
        }
        assert_eq!(meaning("t --property parse.key=true"), meaning(r"t - -K \t"));
    }

    #[test]
    fn flags_that_cannot_take_effect_are_usage_errors() {
        for (line, expected) in [
            ("t --delimiter ;", "require --input csv"),
            ("t --input csv -K :", "only to lines"),
            ("t --input binary --encoding utf-16", "--encoding"),
            ("t --property parse.headers=true", "parse.headers"),
            ("t --property parse.key=true -k a", "parse.key"),
            ("t -f json", "-f json"),
        ] {
            let failure = parse(line).format().unwrap_err();
            assert!(failure.exit == Exit::Usage && failure.message.contains(expected), "{line}");
        }
    }

    #[test]
    fn batch_limits_accept_units_and_bare_numbers() {
        for line in ["t --batch-bytes 2048 --linger-ms 2000", "t --batch-bytes 2KiB --linger 2s"] {
            let BatchingArgs { batch_bytes, linger, .. } = parse(line).batching;
            assert_eq!((batch_bytes, linger), (2048, Duration::from_secs(2)), "{line}");
        }
    }
}
