"""Requests that real producers and tools send to a registry, for sequences.py."""

import json


def record(name, *fields, **attributes):
    return {"type": "record", "name": name, **attributes, "fields": list(fields)}


def field(name, kind, **attributes):
    return {"name": name, "type": kind, **attributes}


def avro(schema, **extras):
    return {"schema": schema if isinstance(schema, str) else json.dumps(schema, separators=(",", ":")), **extras}


def protobuf(text, syntax="proto3"):
    return {"schemaType": "PROTOBUF", "schema": f'syntax = "{syntax}";\n{text}'}


def evolving(kind, name, number):
    """Returns one of five schemas, of which the first three can follow each other."""
    if kind == "AVRO":
        extra = [[], [field("b", "int", default=0)], [field("b", "long", default=0)], [field("c", "int")], [field("b", "string")]]
        return avro(record(name, field("a", "int"), *extra[number]))["schema"]
    if kind == "PROTOBUF":
        extra = ["", "int32 b = 2;", "int64 b = 2;", "double c = 2;", "string b = 2;"]
        return protobuf(f"message {name} {{ int32 a = 1; {extra[number]} }}")["schema"]
    extra = [{}, {"b": {"type": "integer"}}, {"b": {"type": "number"}}, {"c": {"type": "integer"}}, {"b": {"type": "string"}}]
    return json.dumps({"title": name, "type": "object", "properties": extra[number], "additionalProperties": False})


def register(subject, body):
    return ["POST", f"/subjects/{subject}/versions", body]


def find(subject, body):
    return ["POST", f"/subjects/{subject}", body]


def get(path):
    return ["GET", path, None]


def accepted(subject, body):
    return [register(subject, body), find(subject, body), register(subject, body)]


def references(name):
    money = record("Money", field("cents", "long"), namespace="shop")
    links = [{"name": "shop.Money", "subject": f"{name}-money", "version": 1}]
    referring = record(name, field("net", "Money"), field("tax", "Money"), namespace="shop")
    inline = record(name, field("net", record("Money", field("cents", "long"))), field("tax", "Money"), namespace="shop")
    return [
        register(f"{name}-money", avro(money)),
        register(name, avro(referring, references=links)),
        find(name, avro(inline)),
        register(name, avro(inline)),
        get(f"/subjects/{name}/versions"),
    ]


def metadata(name):
    first, second = (avro(evolving("AVRO", name, number)) for number in (0, 1))
    tagged = {"metadata": {"tags": {"a": ["PII", "ID"]}, "properties": {"owner": "ann"}}}
    return [
        register(name, first | tagged | {"metadata": {**tagged["metadata"], "tags": {"a": ["ID", "PII"]}}}),
        register(name, first | tagged),
        register(name, first),
        register(name, second),
        register(name, first),
        find(name, first),
        get(f"/subjects/{name}/versions/latest"),
        register(name, first | {"version": -1}),
        get(f"/subjects/{name}/versions/latest"),
    ]


def paths(name):
    first, second = (avro(evolving("AVRO", name, number)) for number in (0, 1))
    versions = f"/subjects/{name}/versions"
    return [
        ["POST", f"{versions}/", first],
        register(f":.:{name}", second),
        *map(get, [f"{versions}/", f"/subjects/:.:{name}/versions/1", "/config/", f"/config/{name}/?defaultToGlobal=true"]),
        ["DELETE", f"{versions}/2", None],
        *map(get, [f"{versions}/2?deleted=true", f"{versions}/latest?deleted=true"]),
        ["DELETE", f"{versions}/latest?permanent=true", None],
        get(f"{versions}?deleted=true"),
    ]


def defaults(name):
    def check(kind, default):
        changed = record(name, field("a", "int"), field("b", kind, default=default))
        return ["POST", f"/compatibility/subjects/{name}/versions/latest", avro(changed)]

    inner = record("Inner", field("x", "int"), field("y", "int", default=1))
    fitting = [(["null", "string"], "x"), ("double", 1), ("float", "NaN"), (inner, {"x": 1}), ("bytes", "")]
    return [register(name, avro(record(name, field("a", "int")))), *(check(*it) for it in fitting)]


def labels(name):
    return [
        register(name, protobuf(f"message {name} {{ {label} string a = 1; }}", "proto2")) for label in ("required", "optional")
    ]


def unusual(name):
    colour = {"type": "enum", "name": "Colour", "symbols": ["RED"]}
    failure = {"type": "error", "name": "Failure", "fields": [field("code", "int")]}
    nested = record("Inner", field("colour", "Colour"), namespace="shop")
    return {
        "comments": avro(f'/* a */ {{"type": "record", // b\n "name": "{name}", "fields": [], "doc": "// c"}}'),
        "error": avro(record(name, field("a", failure))),
        "forward": avro(record(name, field("a", "Colour"), field("b", colour))),
        "repeated": avro(record(name, field("a", colour), field("b", colour))),
        "namespace": avro(record(name, field("a", colour), field("b", nested))),
        "hyphen": protobuf(f"package my-srv.public.t; message {name} {{ Value after = 1; message Value {{ string my-key = 1; }} }}"),
        "digit": protobuf(f"package srv.public.2024_t; message {name} {{ .srv.public.2024_t.{name} before = 1; }}"),
        "import": protobuf(f'import "rules.proto"; message {name} {{ string a = 1 [(rules.size).max = 3]; }}'),
        "implied": protobuf(f"message {name} {{ google.protobuf.Timestamp at = 1; }}"),
        "siblings": protobuf(f"message {name} {{ enum A {{ NONE = 0; }} enum B {{ NONE = 0; }} A a = 1; B b = 2; }}"),
        "control": protobuf(f'option java_package = "a\0b"; message {name} {{}}'),
        "dangling": {"schemaType": "JSON", "schema": json.dumps({"title": name, "definitions": {"a": {"$ref": "#/missing"}}})},
    }


def sequences(seed):
    for case in (references, metadata, paths, defaults, labels):
        yield case.__name__, case(f"{case.__name__}{seed}")
    for case, body in unusual(f"Unusual{seed}").items():
        yield case, accepted(f"{case}{seed}", body)
