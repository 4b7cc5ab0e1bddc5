//! The imports that serializers do not register, because every registry is expected to know them.

use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use protox::file::{File, FileResolver, GoogleFileResolver};
use std::collections::BTreeMap;

/// The field numbers and types of the common types, by import path. The directory is the package.
const COMMON_TYPES: &[(&str, &str)] = &[
    (
        "confluent/type/decimal.proto",
        "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    ("confluent/type/variant.proto", "message Variant { bytes metadata = 1; bytes value = 2; }"),
    (
        "google/type/calendar_period.proto",
        "enum CalendarPeriod { CALENDAR_PERIOD_UNSPECIFIED = 0; DAY = 1; WEEK = 2; FORTNIGHT = 3; MONTH = 4;
           QUARTER = 5; HALF = 6; YEAR = 7; }",
    ),
    (
        "google/type/color.proto",
        "import 'google/protobuf/wrappers.proto';
         message Color { float red = 1; float green = 2; float blue = 3; google.protobuf.FloatValue alpha = 4; }",
    ),
    ("google/type/date.proto", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    (
        "google/type/datetime.proto",
        "import 'google/protobuf/duration.proto';
         message DateTime { int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5;
           int32 seconds = 6; int32 nanos = 7;
           oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }
         message TimeZone { string id = 1; string version = 2; }",
    ),
    (
        "google/type/dayofweek.proto",
        "enum DayOfWeek { DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4;
           FRIDAY = 5; SATURDAY = 6; SUNDAY = 7; }",
    ),
    ("google/type/decimal.proto", "message Decimal { string value = 1; }"),
    (
        "google/type/expr.proto",
        "message Expr { string expression = 1; string title = 2; string description = 3; string location = 4; }",
    ),
    ("google/type/fraction.proto", "message Fraction { int64 numerator = 1; int64 denominator = 2; }"),
    (
        "google/type/interval.proto",
        "import 'google/protobuf/timestamp.proto';
         message Interval { google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2; }",
    ),
    ("google/type/latlng.proto", "message LatLng { double latitude = 1; double longitude = 2; }"),
    (
        "google/type/money.proto",
        "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    (
        "google/type/month.proto",
        "enum Month { MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4; MAY = 5; JUNE = 6;
           JULY = 7; AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11; DECEMBER = 12; }",
    ),
    (
        "google/type/phone_number.proto",
        "message PhoneNumber { message ShortCode { string region_code = 1; string number = 2; }
           oneof kind { string e164_number = 1; ShortCode short_code = 2; } string extension = 3; }",
    ),
    (
        "google/type/postal_address.proto",
        "message PostalAddress { int32 revision = 1; string region_code = 2; string language_code = 3;
           string postal_code = 4; string sorting_code = 5; string administrative_area = 6; string locality = 7;
           string sublocality = 8; repeated string address_lines = 9; repeated string recipients = 10;
           string organization = 11; }",
    ),
    (
        "google/type/quaternion.proto",
        "message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }",
    ),
    (
        "google/type/timeofday.proto",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
];

/// Returns the built-in file with this import path: one of `google/protobuf`, or a common type.
pub(crate) fn find(path: &str) -> Option<FileDescriptorProto> {
    if let Ok(file) = GoogleFileResolver::new().open_file(path) {
        return Some(file.into());
    }
    // Older Python clients import the decimal under this path.
    let path =
        if path == "confluent/types/decimal.proto" { "confluent/type/decimal.proto" } else { path };
    let (_, definitions) = COMMON_TYPES.iter().find(|(known, _)| *known == path)?;
    let package = path.rsplit_once('/')?.0.replace('/', ".");
    let source = format!("syntax = 'proto3'; package {package}; {definitions}");
    Some(File::from_source(path, &source).expect("the built-in files are valid").into())
}

/// Returns the built-in types that a file uses, by full name, with the import path of each.
/// Confluent's registry resolves them without an import.
pub(crate) fn implied_imports(file: &FileDescriptorProto) -> BTreeMap<String, &'static str> {
    let mut fields: Vec<_> = file.extension.iter().collect();
    let mut messages: Vec<&DescriptorProto> = file.message_type.iter().collect();
    while let Some(message) = messages.pop() {
        fields.extend(message.field.iter().chain(&message.extension));
        messages.extend(&message.nested_type);
    }
    let names = fields.into_iter().flat_map(|field| [field.type_name(), field.extendee()]);
    let implied = names.map(|name| name.trim_start_matches('.')).filter_map(|name| {
        let (package, simple) = name.rsplit_once('.').filter(|parts| parts.0 != file.package())?;
        Some((name.to_owned(), path_of(package, simple)?))
    });
    implied.collect()
}

fn path_of(package: &str, name: &str) -> Option<&'static str> {
    match (package, name) {
        ("google.protobuf", "Any") => Some("google/protobuf/any.proto"),
        ("google.protobuf", "Duration") => Some("google/protobuf/duration.proto"),
        ("google.protobuf", "Empty") => Some("google/protobuf/empty.proto"),
        ("google.protobuf", "FieldMask") => Some("google/protobuf/field_mask.proto"),
        ("google.protobuf", "Timestamp") => Some("google/protobuf/timestamp.proto"),
        ("google.protobuf", "Struct" | "Value" | "ListValue" | "NullValue") => {
            Some("google/protobuf/struct.proto")
        }
        ("google.protobuf", _) if name.ends_with("Value") => Some("google/protobuf/wrappers.proto"),
        ("google.protobuf", _) => Some("google/protobuf/descriptor.proto"),
        ("google.type" | "confluent.type", _) => {
            let directory = package.replace('.', "/");
            let heads = [format!("message {name} "), format!("enum {name} ")];
            let mut files = COMMON_TYPES.iter().filter(|(path, _)| path.starts_with(&directory));
            files
                .find(|(_, text)| heads.iter().any(|head| text.contains(head)))
                .map(|(path, _)| *path)
        }
        _ => None,
    }
}
