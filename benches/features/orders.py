"""The records of all rows: JSON orders, and their schemas."""

import json
import random
from functools import cache
from typing import Any

# One order in so many has this status. No other field contains these words.
STATUS_EVERY = {"disputed": 100, "refunded": 10}
CITIES = ["Prague", "Vienna", "Berlin", "Merano", "Zürich", "Trieste", "Budapest"]
# The JSON type of each field.
FIELDS = {"id": "string", "email": "string", "city": "string", "status": "string", "quantity": "integer", "note": "string"}
PATTERNS = {"id": r"^order-\d+$", "email": r"^[\w.]+@[\w.]+\.[a-z]{2,6}$", "city": r"^\w[\w -]{1,40}$"}

_random = random.Random(1)
# Notes are slices of this text, so that they compress about as well as real records.
_words = ["".join(_random.choices("bcghjklmnpqvwxyz", k=_random.randint(3, 9))) for _ in range(500)]
_text = " ".join(_random.choices(_words, k=200_000))


def key(number: int) -> str:
    return f"order-{number}"


def status(number: int) -> str:
    return "disputed" if number % STATUS_EVERY["disputed"] == 0 else "refunded" if number % STATUS_EVERY["refunded"] == 1 else "paid"


def count_with(wanted: str, count: int) -> int:
    return sum(status(number) == wanted for number in range(count))


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def order(number: int, size: int) -> str:
    """Returns an order of `size` bytes, or without a note if the other fields need more."""
    head = (
        f'{{"id":"{key(number)}","email":"c{number % 997}@shop.test","city":"{CITIES[number % len(CITIES)]}",'
        f'"status":"{status(number)}","quantity":{number % 9 + 1},"note":"'
    )
    start = number * 7919 % (len(_text) - size)
    return f'{head}{_text[start : start + max(0, size - len(head.encode()) - 2)]}"}}'


@cache
def values(count: int, size: int) -> list[str]:
    return [order(number, size) for number in range(count)]


def schema(language: str) -> dict[str, str]:
    """Returns the body that registers the schema of an order in AVRO, PROTOBUF or JSON."""
    if language == "JSON":
        return json_schema("Order", {})
    if language == "AVRO":
        return avro_schema([{"name": name, "type": kind.replace("integer", "int")} for name, kind in FIELDS.items()])
    lines = "".join(f"  {kind.replace('integer', 'int32')} {name} = {tag};\n" for tag, (name, kind) in enumerate(FIELDS.items(), 1))
    return {"schemaType": language, "schema": f'syntax = "proto3";\nmessage Order {{\n{lines}}}\n'}


def avro_schema(fields: list[dict[str, Any]]) -> dict[str, str]:
    return {"schemaType": "AVRO", "schema": compact({"type": "record", "name": "Order", "fields": fields})}


def json_schema(title: str, patterns: dict[str, str]) -> dict[str, str]:
    properties = {name: {"type": kind} | ({"pattern": patterns[name]} if name in patterns else {}) for name, kind in FIELDS.items()}
    return {"schemaType": "JSON", "schema": compact({"title": title, "type": "object", "properties": properties})}
