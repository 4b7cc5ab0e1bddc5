"""Generates schemas and values. Each module has a function generate(rng, name, client) that returns a Case."""

import base64
import math
import struct
from collections.abc import Callable
from typing import Any, NamedTuple

VALUES_PER_SCHEMA = 10


class Sample(NamedTuple):
    """A value for the serializer, the JSON that Ottla shows for it, and other JSON that Ottla accepts for it."""

    value: Any
    decoded: Any
    alternative: Any


class Case(NamedTuple):
    """A schema with its serializers, its values, and JSON that Ottla must reject."""

    schema: str
    serialize: Callable
    deserialize: Callable
    samples: list[Sample]
    invalid: list
    message: str | None = None


def plain(value):
    return Sample(value, value, value)


def integer(rng, bits, signed=True):
    low = -(2 ** (bits - 1)) if signed else 0
    high = low + 2**bits - 1
    return rng.choice([low, high, 0, rng.randint(low, high), rng.randint(low, high) >> rng.randrange(bits)])


def real(rng, bits):
    # Six digits survive a 32-bit float, so the decoded number is predictable.
    short = float(f"{rng.randint(-999_999, 999_999)}e{rng.randint(-30, 30)}")
    long = struct.unpack("d", rng.randbytes(8))[0] if bits == 64 else short
    return rng.choice([short, long, rng.choice([0.0, -0.0, math.inf, -math.inf, math.nan])])


def text(rng):
    return "".join(rng.choices('ab1 "\\\n\0é茶🍵', k=rng.choice([0, 1, 3, 8, 70])))


def show(scalar):
    """Returns the JSON form of a scalar."""
    if isinstance(scalar, bytes):
        return base64.b64encode(scalar).decode()
    if isinstance(scalar, float):
        return {"inf": "Infinity", "-inf": "-Infinity", "nan": "NaN"}.get(str(scalar), scalar)
    return scalar
