"""Protobuf schemas. The alternative JSON is the standard mapping, as Google's library prints it."""

import importlib
import itertools
import sys
import tempfile
from pathlib import Path

from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from google.protobuf import json_format, message_factory
from grpc_tools import protoc

from . import VALUES_PER_SCHEMA, Case, Sample, integer, real, show, text

INTEGERS = [kind + bits for kind in ("int", "uint", "sint", "fixed", "sfixed") for bits in ("32", "64")]
KEYS = [*INTEGERS, "bool", "string"]
SCALARS = [*KEYS, "float", "double", "bytes"]
WRAPPERS = ["Int64Value", "UInt64Value", "DoubleValue", "BytesValue", "BoolValue", "StringValue"]
WELL_KNOWN = [f"google.protobuf.{it}" for it in (*WRAPPERS, "Timestamp", "Duration", "FieldMask", "Struct", "Any", "Empty")]
IMPORTS = [f"google/protobuf/{it}" for it in ("wrappers", "timestamp", "duration", "field_mask", "struct", "any", "empty")]


class File:
    """The text of a .proto file."""

    def __init__(self, rng, name, imported=None):
        self.rng = rng
        self.name = name
        self.syntax = rng.choice(["proto2", "proto3", "proto3"])
        self.numbers = itertools.count()
        self.messages = []
        self.imported = imported.messages if imported else []
        imports = "".join(f'import "{it}.proto";\n' for it in IMPORTS + ([imported.name] if imported else []))
        messages = "\n".join(self.message(name, 2) for _ in range(rng.randint(1, 3)))
        # Using every import keeps protoc from warning.
        uses = " ".join(f"repeated {it} f{n} = {n};" for n, it in enumerate(WELL_KNOWN + self.imported, 1))
        self.text = f"""syntax = "{self.syntax}"; package {name};\n{imports}{messages}
            message Imports {{ {uses} }} enum Color {{ NONE = 0; RED = 1; BLUE = -5; }}"""

    def message(self, scope, depth):
        name = f"M{next(self.numbers)}"
        self.messages.append(f"{scope}.{name}")
        parts = [self.message(f"{scope}.{name}", depth - 1) for _ in range(self.rng.randint(0, depth))]
        parts += [self.field(number) for number in self.rng.sample([*range(1, 30, 2), 2047, 2**29 - 2], self.rng.randint(1, 8))]
        self.rng.shuffle(parts)
        return f"message {name} {{ {' '.join(parts)} }}"

    def type(self):
        return self.rng.choice(self.rng.choice([SCALARS, [*SCALARS, "Color"], ["Color", *WELL_KNOWN], self.messages + self.imported]))

    def field(self, number):
        rng = self.rng
        name = f"my_field_{number} = {number}"
        return rng.choice([
            f"{self.type()} {name};" if self.syntax == "proto3" else f"required {rng.choice(SCALARS)} {name};",
            f'optional {self.type()} {name} [json_name = "custom{number}"];',
            f"repeated {self.type()} {name};",
            f"repeated {rng.choice(INTEGERS)} {name} [packed = {rng.choice(['true', 'false'])}];",
            f"map<{rng.choice(KEYS)}, {self.type()}> {name};",
            f"oneof choice{number} {{ {self.type()} {name}; {self.type()} other{number} = {number + 1}; }}",
        ])


def load(files):
    """Compiles and imports the files, and returns the pool of their descriptors."""
    with tempfile.TemporaryDirectory() as work:
        for file in files:
            Path(work, f"{file.name}.proto").write_text(file.text, encoding="utf-8")
        options = [f"-I{work}", f"-I{Path(protoc.__file__).parent / '_proto'}", f"--python_out={work}"]
        assert protoc.main(["protoc", *options, *(f"{file.name}.proto" for file in files)]) == 0
        sys.path.append(work)
        module = importlib.import_module(f"{files[-1].name}_pb2")
        sys.path.remove(work)
    return module.DESCRIPTOR.pool


def is_map(field):
    return field.message_type and field.message_type.GetOptions().map_entry


def scalar(rng, field):
    return {
        field.CPPTYPE_INT32: lambda: integer(rng, 32),
        field.CPPTYPE_INT64: lambda: integer(rng, 64),
        field.CPPTYPE_UINT32: lambda: integer(rng, 32, signed=False),
        field.CPPTYPE_UINT64: lambda: integer(rng, 64, signed=False),
        field.CPPTYPE_FLOAT: lambda: real(rng, 32),
        field.CPPTYPE_DOUBLE: lambda: real(rng, 64),
        field.CPPTYPE_BOOL: lambda: rng.random() < 0.5,
        field.CPPTYPE_ENUM: lambda: rng.choice(field.enum_type.values).number,
        field.CPPTYPE_STRING: lambda: rng.randbytes(rng.randrange(9)) if field.type == field.TYPE_BYTES else text(rng),
    }[field.cpp_type]()


def fill(rng, message, depth):
    message.SetInParent()
    match message.DESCRIPTOR.name:
        case "Timestamp" | "Duration":
            message.FromNanoseconds(round(integer(rng, 64), -rng.randrange(10)))
        case "FieldMask":
            message.paths.extend(rng.sample(["id", "unit_price", "line.tea_name"], rng.randrange(3)))
        case "Struct":
            message.update({text(rng): rng.choice([None, True, rng.random(), text(rng), [0.5, {"a": None}, []], {}])})
        case "Any":
            content = message.DESCRIPTOR.file.pool.FindMessageTypeByName("google.protobuf.Duration")
            message.Pack(fill(rng, message_factory.GetMessageClass(content)(), 0))
        case _:
            for field in message.DESCRIPTOR.fields:
                if field.is_required or (depth > 0 and rng.random() < 0.8):
                    for _ in range(rng.randint(1, 3) if field.is_repeated else 1):
                        add_value(rng, message, field, depth - 1)
    return message


def add_value(rng, message, field, depth):
    current = getattr(message, field.name)
    if is_map(field):
        key, value = field.message_type.fields
        if value.message_type:
            fill(rng, current[scalar(rng, key)], depth)
        else:
            current[scalar(rng, key)] = scalar(rng, value)
    elif field.message_type:
        fill(rng, current.add() if field.is_repeated else current, depth)
    elif field.is_repeated:
        current.append(scalar(rng, field))
    else:
        setattr(message, field.name, scalar(rng, field))


def show_message(message):
    descriptor = message.DESCRIPTOR
    if descriptor.name in WRAPPERS:
        return show(message.value)
    if descriptor.full_name in WELL_KNOWN:
        return json_format.MessageToDict(message)
    fields = [it for it in descriptor.fields if not it.has_presence or message.HasField(it.name)]
    return {it.name: show_field(it, getattr(message, it.name)) for it in fields}


def show_field(field, value):
    if is_map(field):
        values = field.message_type.fields[1]
        return {key if isinstance(key, str) else str(key).lower(): show_value(values, value[key]) for key in value}
    return [show_value(field, item) for item in value] if field.is_repeated else show_value(field, value)


def show_value(field, value):
    if field.message_type:
        return show_message(value)
    if field.enum_type:
        return field.enum_type.values_by_number[value].name
    return show(float(f"{value:.6g}") if field.type == field.TYPE_FLOAT else value)


def generate(rng, name, client):
    files = []
    for index in range(rng.randint(1, 3)):
        files.append(File(rng, f"{name}_{index}", files[-1] if files else None))
    message_name = rng.choice(files[-1].messages)
    message_type = message_factory.GetMessageClass(load(files).FindMessageTypeByName(message_name))
    messages = [fill(rng, message_type(), 3) for _ in range(VALUES_PER_SCHEMA)]
    samples = [Sample(it, show_message(it), json_format.MessageToDict(it)) for it in messages]
    deserializer = ProtobufDeserializer(message_type)

    def deserialize(payload, context):
        # The deserializer skips the message indexes, so they are compared as bytes. Each takes one byte.
        prefix = payload[: 6 + payload[5] // 2]
        return prefix, str(deserializer(payload, context))

    invalid = [samples[0].decoded | {"unknown": 1}]
    named = None if message_name == files[-1].messages[0] else message_name
    schema = "\n".join(file.text for file in files)
    return Case(schema, ProtobufSerializer(message_type, client), deserialize, samples, invalid, named)
