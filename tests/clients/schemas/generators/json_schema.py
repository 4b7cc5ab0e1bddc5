"""JSON Schemas. Values only roughly follow their schema, and the serializer decides which of them are valid."""

import json

from confluent_kafka.schema_registry import Schema, SchemaReference
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.serialization import (
    MessageField,
    SerializationContext,
    SerializationError,
)

from . import VALUES_PER_SCHEMA, Case, integer, plain, text

DRAFTS = [
    "http://json-schema.org/draft-04/schema#",
    "http://json-schema.org/draft-07/schema#",
    "https://json-schema.org/draft/2019-09/schema",
    "https://json-schema.org/draft/2020-12/schema",
]


def leaf(rng):
    """Returns a schema, and a function that generates values for it."""
    bound = integer(rng, 63)
    return rng.choice([
        ({"type": "integer", "maximum": bound}, lambda: bound + rng.randint(-3, 1)),
        ({"type": "number", "multipleOf": 0.5}, lambda: rng.randint(-9, 9) / rng.choice([1, 2, 4])),
        ({"type": "string", "maxLength": 8}, lambda: text(rng)),
        ({"type": "string", "pattern": "^[^b]{2}|茶"}, lambda: text(rng)),
        ({"type": "string", "format": "email"}, lambda: text(rng)),
        ({"type": ["boolean", "null"]}, lambda: rng.choice([True, False, None, 0])),
        ({"enum": [1, "a", [None]]}, lambda: rng.choice([1, 1.0, True, "a", [None]])),
    ])


def node(rng, depth, referenced):
    if depth == 0:
        return rng.choice([leaf(rng), leaf(rng), *referenced])
    (first, a), (second, b) = (node(rng, rng.randrange(depth), referenced) for _ in range(2))
    closed = {"type": "object", "properties": {"a": first}, "patternProperties": {"^b": second}, "additionalProperties": False}
    return rng.choice([
        ({"type": "array", "items": first, "uniqueItems": rng.random() < 0.5}, lambda: [a() for _ in range(rng.randrange(3))]),
        ({"type": "object", "additionalProperties": first}, lambda: {text(rng): a()}),
        (closed | {"required": ["a"]}, lambda: {rng.choice("aaaab"): a(), rng.choice("bbbbc"): b()}),
        ({rng.choice(["anyOf", "oneOf"]): [first, second]}, lambda: rng.choice([a, b])()),
        ({"allOf": [first, {"not": second}]}, a),
    ])


def generate(rng, name, client):
    draft = {"$schema": rng.choice(DRAFTS)}
    part, part_value = node(rng, 1, [])
    path = f"{name}.json"
    client.register_schema(path, Schema(json.dumps(draft | part), "JSON"))
    body, body_value = node(rng, 3, [({"$ref": path}, part_value)])
    root = json.dumps(draft | {"title": name, "type": "object", "properties": {"body": body, "next": {"$ref": "#"}}})
    schema = Schema(root, "JSON", [SchemaReference(path, path, 1)])
    serialize = JSONSerializer(schema, client)
    samples, invalid = [plain({})], []
    for _ in range(2 * VALUES_PER_SCHEMA):
        value = rng.choice([{"body": body_value()}, {"next": {"body": body_value()}}])
        try:
            serialize(value, SerializationContext(name, MessageField.VALUE))
            samples.append(plain(value))
        except SerializationError:
            invalid.append(value)
    return Case(root, serialize, JSONDeserializer(schema, schema_registry_client=client), samples, invalid)
