//! The rules and the identity of Protobuf schemas.

use super::{assert_identities, assert_rejected, assert_verdicts, findings, parse, reference};
use schema::Format::Protobuf;

fn message(body: &str) -> String {
    format!(
        "syntax = 'proto3'; package shop; import 'confluent/meta.proto';
         message M {{ {body} }} message A {{}} message B {{}} enum E {{ ZERO = 0; }}"
    )
}

#[test]
fn fields_match_by_number_and_encoding() {
    let table = "
int32 a = 1; | string a = 2; |
int32 a = 1; bool b = 2; E c = 3; | uint64 x = 1; int64 y = 2; uint32 z = 3; |
sint32 a = 1; fixed32 b = 2; fixed64 c = 3; string d = 4; | sint64 a = 1; sfixed32 b = 2; sfixed64 c = 3; bytes d = 4; |
int32 a = 1; | sint32 a = 1; | FIELD_SCALAR_KIND_CHANGED M.a
float a = 1; | double a = 1; | FIELD_SCALAR_KIND_CHANGED M.a
bytes a = 1; | A a = 1; | FIELD_KIND_CHANGED M.a
map<int32, A> a = 1; | repeated A a = 1; | FIELD_KIND_CHANGED M.a
A a = 1; | B a = 1; | FIELD_NAMED_TYPE_CHANGED M.a
A a = 1; M m = 2; | .shop.A a = 1; shop.M m = 2; |
map<int32, A> a = 1; | map<int64, A> b = 1; |
map<int32, A> a = 1; | map<int32, B> a = 1; | FIELD_NAMED_TYPE_CHANGED M.a.value
| map<int32, A> a = 1; enum F { X = 0; } |
int32 a = 1; | repeated int32 a = 1; | FIELD_NUMERIC_LABEL_CHANGED M.a
string a = 1; A b = 2; | repeated string a = 1; repeated A b = 2; |
int32 a = 1; optional int32 b = 2; | optional int32 a = 1; int32 b = 2; |
message N {} | |
| message N {} | MESSAGE_REMOVED M.N
oneof o { A a = 1; B b = 2; } | A a = 1; |
oneof o { A a = 1; B b = 2; } | oneof renamed { A a = 1; B b = 2; } |
A a = 1; B b = 2; | oneof o { A a = 1; B b = 2; } |
oneof o { A a = 1; } | oneof o { A a = 1; B b = 2; } | ONEOF_FIELD_REMOVED M.b
oneof o { A a = 1; B b = 2; } | A a = 1; B b = 2; | MULTIPLE_FIELDS_MOVED_TO_ONEOF M.o
oneof o { A a = 1; B b = 2; } | oneof o { A a = 1; } B b = 2; | FIELD_MOVED_TO_EXISTING_ONEOF M.o
";
    assert_verdicts(Protobuf, message, table);
}

#[test]
fn packages_and_required_fields_must_stay() {
    let table = "
package a; message M {} | package b; message M {} | PACKAGE_CHANGED $
message M {} message N {} | syntax = 'proto3'; message N {} message M {} |
message M { required bool a = 1; } | message M { optional bool a = 1; } | REQUIRED_FIELD_ADDED M.a
message M { optional bool a = 1; } | message M { required bool a = 1; } |
message M {} | message M { required bool a = 1; } | REQUIRED_FIELD_REMOVED M.a
";
    assert_verdicts(Protobuf, str::to_owned, table);
}

#[test]
fn imported_messages_are_compared_where_they_are_used() {
    for (text, expected) in [
        ("import 'a.proto'; message M { optional A a = 1; }", "FIELD_SCALAR_KIND_CHANGED A.x"),
        ("import public 'a.proto';", "FIELD_SCALAR_KIND_CHANGED A.x"),
        ("import 'a.proto'; message M {}", ""),
    ] {
        let [reader, writer] = ["bool", "string"].map(|kind| {
            parse(
                Protobuf,
                text,
                &[reference("a.proto", &format!("message A {{ optional {kind} x = 1; }}"))],
            )
        });
        assert_eq!(findings(&reader, &writer), expected, "{text}");
    }
}

#[test]
fn identity_ignores_layout_but_never_the_encoding() {
    let table = "
A a = 1; | /* note */ A  a=0x1 ; | same
oneof o { A a = 1; } message N {} B b = 2; | B b = 2; oneof o { A a = 1; } message N {} | same
map<bool, A> a = 1;
    | repeated AEntry a = 1; message AEntry { option map_entry = true; bool key = 1; A value = 2; } | same
option (confluent.message_meta) = { tags: 'a' tags: 'b' doc: 'c' 'd' };
    | option (confluent.message_meta) = { doc: 'cd', tags: ['a', 'b'] }; | same
A a = 1; B b = 2; | shop.B b = 2; .shop.A a = 1; | normalized
A a = 1 [deprecated = true, (confluent.field_meta).doc = 'a'];
    | A a = 1 [(.confluent.field_meta) = { doc: 'a' }, deprecated = true]; | normalized
option deprecated = true; | option deprecated = 'true'; | normalized
A a = 1; | A b = 1; | different
A a = 1; message A {} | .shop.A a = 1; message A {} | different
message X {} message Y {} | message Y {} message X {} | different
repeated bool a = 1; | repeated bool a = 1 [packed = false]; | different
bool a = 1; | optional bool a = 1; | different
option (undefined) = 1; | option (undefined) = 2; | different
";
    assert_identities(Protobuf, message, table);
    let table = "
import 'google/type/date.proto'; import 'google/type/money.proto';
    | import 'google/type/money.proto'; import 'google/type/date.proto'; | normalized
enum E { A = 1; B = 2; } | enum E { B = 2; A = 1; } | different
message M { optional bool a = 1 [default = true]; } | message M { optional bool a = 1; } | different
";
    assert_identities(Protobuf, str::to_owned, table);
}

#[test]
fn invalid_schemas_are_rejected() {
    let table = "
| empty
message M { | expected
message + {} | line 1:9: 
abcd | decode
edition = '2023'; | edition
import 'a.proto'; message M { optional A a = 1; } | 'a.proto' is not one of its references
message M { optional A a = 1; } | A is not defined
service S { rpc Get (A) returns (A); } | A is not defined
message M {} message M {} | M is defined twice
message M { optional bool a = 1; optional bool a = 2; } | M.a is defined twice
message M { optional bool a = 1; optional bool b = 1; } | number 1 is defined twice
enum E { A = 1; } message M { optional E e = 1 [default = B]; } | the default of e
option (a) = { b: }; | not valid
";
    assert_rejected(Protobuf, table);
}
