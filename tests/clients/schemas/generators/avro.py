"""Avro schemas. The alternative JSON has tagged unions and raw times, and leaves out fields that have their default."""

import datetime
import decimal
import itertools
import json
import uuid
from collections.abc import Callable
from typing import Any, NamedTuple

from confluent_kafka.schema_registry import Schema, SchemaReference
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer

from . import VALUES_PER_SCHEMA, Case, Sample, integer, plain, real, show, text

EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
DAY = 86_400


class Type(NamedTuple):
    schema: Any
    tag: str
    sample: Callable[[], Sample]


def scalar(value):
    return Sample(value, show(value), show(value))


def as_object(samples):
    return Sample(*({name: sample[part] for name, sample in samples.items()} for part in range(3)))


def as_array(samples):
    return Sample(*([sample[part] for sample in samples] for part in range(3)))


class Generator:
    def __init__(self, rng, namespace):
        self.rng = rng
        self.namespace = namespace
        self.numbers = itertools.count()
        self.referenced = []

    def named(self, kind, sample, **attributes):
        name = f"{self.namespace}.T{next(self.numbers)}"
        return Type({"type": kind, "name": name} | attributes, name, sample)

    def any(self, depth):
        if depth > 0 and self.rng.random() < 0.55:
            return self.rng.choice([self.record, self.array, self.map, self.union])(depth - 1)
        if self.referenced and self.rng.random() < 0.2:
            return self.rng.choice(self.referenced)
        return self.rng.choice([self.primitive, self.textual])()

    def primitive(self, *names):
        rng = self.rng
        values = {
            "boolean": lambda: rng.random() < 0.5,
            "int": lambda: integer(rng, 32),
            "long": lambda: integer(rng, 64),
            "float": lambda: real(rng, 32),
            "double": lambda: real(rng, 64),
            "string": lambda: text(rng),
            "bytes": lambda: rng.randbytes(rng.randint(1, 9)),
        }
        name = rng.choice(names or list(values))
        return Type(name, name, lambda: scalar(values[name]()))

    def textual(self):
        """Returns a type whose values are shown as strings."""
        rng = self.rng
        symbols = ["RED", "GREEN", "BLUE"]
        token = {"type": "string", "logicalType": "uuid"}
        simple = [
            self.primitive("string", "bytes"),
            self.named("enum", lambda: plain(rng.choice(symbols)), symbols=symbols),
            self.named("fixed", lambda: scalar(rng.randbytes(5)), size=5),
            Type(token, "string", lambda: plain(str(uuid.UUID(bytes=rng.randbytes(16))))),
        ]
        return rng.choice([rng.choice(simple), self.decimal(), self.temporal()])

    def decimal(self):
        precision = self.rng.randint(1, 38)
        scale = self.rng.randint(0, precision)
        attributes = {"logicalType": "decimal", "precision": precision, "scale": scale}

        def sample():
            limit = 10 ** self.rng.randint(0, precision) - 1
            value = decimal.Decimal(f"{self.rng.randint(-limit, limit)}e-{scale}")
            return Sample(value, f"{value:f}", f"{value:e}")

        in_bytes = Type({"type": "bytes"} | attributes, "bytes", sample)
        return self.rng.choice([in_bytes, self.named("fixed", sample, size=16, **attributes)])

    def temporal(self):
        kind = self.rng.choice(["date", "time", "timestamp", "local-timestamp"])
        unit, micros = ("", DAY * 10**6) if kind == "date" else self.rng.choice([("-millis", 1000), ("-micros", 1)])
        first_day, end_day = (0, 1) if kind == "time" else (-700_000, 2_900_000)

        def sample():
            units = self.rng.randrange(first_day * DAY * 10**6, end_day * DAY * 10**6) // micros
            moment = EPOCH + datetime.timedelta(microseconds=units * micros)
            date, time = moment.date().isoformat(), f"{moment:%H:%M:%S.%f}".rstrip("0").rstrip(".")
            forms = {
                "date": (moment.date(), date),
                "time": (moment.time(), time),
                "timestamp": (moment, f"{date}T{time}Z"),
                "local-timestamp": (units, f"{date}T{time}"),
            }
            return Sample(*forms[kind], units)

        underlying = "int" if kind + unit in ("date", "time-millis") else "long"
        return Type({"type": underlying, "logicalType": kind + unit}, underlying, sample)

    def array(self, depth):
        item = self.any(depth)
        schema = {"type": "array", "items": item.schema}
        return Type(schema, "array", lambda: as_array([item.sample() for _ in range(self.rng.randrange(4))]))

    def map(self, depth):
        item = self.any(depth)
        schema = {"type": "map", "values": item.schema}
        return Type(schema, "map", lambda: as_object({text(self.rng): item.sample() for _ in range(self.rng.randrange(4))}))

    def record(self, depth):
        types = {f"f{next(self.numbers)}": self.any(depth) for _ in range(self.rng.randint(1, 6))}
        default = integer(self.rng, 64)
        fields = [{"name": name, "type": it.schema} for name, it in types.items()]
        fields.insert(self.rng.randint(0, len(fields)), {"name": "extra", "type": "long", "default": default})

        def sample():
            result = as_object({name: it.sample() for name, it in types.items()})
            return result._replace(decoded=result.decoded | {"extra": default})

        return self.named("record", sample, fields=fields)

    def union(self, depth):
        """Returns a union whose branches look different in JSON, so that a decoded value determines its branch."""
        objects = self.rng.choice([[self.map(depth)], [self.record(depth), self.record(depth)]])
        scalars = self.rng.choice([self.textual(), self.primitive("float", "double")])
        null = Type("null", "null", lambda: plain(None))
        options = [null, self.primitive("boolean"), self.primitive("int", "long"), scalars, self.array(depth), *objects]
        branches = list({it.tag: it for it in self.rng.sample(options, self.rng.randint(1, 5))}.values())
        has_map = any(it.tag == "map" for it in branches)

        def sample():
            branch = self.rng.choice(branches)
            value, decoded, alternative = branch.sample()
            # A map could hold a tagged value, and would take precedence.
            return Sample((branch.tag, value), decoded, decoded if has_map else {branch.tag: alternative})

        return Type([it.schema for it in branches], "union", sample)


def generate(rng, name, client):
    generator = Generator(rng, name)
    references = []
    # Each schema may refer to the one before it.
    for _ in range(rng.randrange(3)):
        record = generator.record(1)
        client.register_schema(record.tag, Schema(json.dumps(record.schema), "AVRO", references))
        references = [SchemaReference(record.tag, record.tag, 1)]
        generator.referenced = [record._replace(schema=record.tag)]
    root = generator.record(3) if references else generator.any(3)
    if root.tag == "bytes":
        # This serializer writes a length in front of such a value. Confluent's Java serializer and Ottla do not.
        root = generator.record(1)
    # The serializer fails on a schema that is only the name of a primitive.
    schema = json.dumps({"type": root.schema} if isinstance(root.schema, str) else root.schema)
    samples = [root.sample() for _ in range(VALUES_PER_SCHEMA)]
    invalid = [samples[0].decoded | {"unknown": 1}, {}] if references else []
    return Case(schema, AvroSerializer(client, Schema(schema, "AVRO", references)), AvroDeserializer(client), samples, invalid)
