"""Compares Ottla's compatibility verdicts with another registry's, on generated pairs of schemas.

    verdicts.py OTTLA_URL OTHER_URL SEED COUNT [Karapace|Confluent]

Each of the COUNT pairs per format is a random schema and a copy with one change, in either order. The first is registered
under a new subject, and the second is checked against it at the level BACKWARD. A difference fails the run unless
the list for that registry explains it.
"""

import collections
import copy
import itertools
import json
import random
import sys
import urllib.error
import urllib.request
import uuid

Pair = collections.namedtuple("Pair", "format change writer reader")

# What Karapace does differently: the format, whether Ottla finds the pair compatible, and the changes that show it.
KARAPACE = {
    # Avro's specification resolves such an alias in the namespace of its type.
    "ignores a relative alias": ("AVRO", True, {"add relative alias"}),
    # The side that requires the field cannot parse a record without it.
    "ignores required fields": ("PROTOBUF", False, {"add required field", "undo add required field"}),
    # The two messages use one field number for different types.
    "ignores a field's message type": ("PROTOBUF", False, {"change message type", "undo change message type"}),
    # Deserializers find a message's class by its full name.
    "ignores the package": ("PROTOBUF", False, {"change package", "undo change package"}),
    # The writer can set the moved field and a member of the oneof, and the reader loses one of them.
    "allows a move into an existing oneof": ("PROTOBUF", False, {"move 1 into existing oneof"}),
    # The label does not change how a value is encoded.
    "rejects proto3's optional on a number": ("PROTOBUF", True, {"make optional", "undo make optional"}),
    # This is a deliberate rule of Karapace. On the wire, one field is removed and another is added.
    "rejects a new number for a name": ("PROTOBUF", True, {"renumber field", "undo renumber field"}),
    # In both cases, a validator finds values of the writer that the reader rejects.
    "allows a property to become required": ("JSON", False, {"require properties"}),
    "allows a partially open object to close": ("JSON", False, {"close partial"}),
}
CONFLUENT = {
    # A list of enums is packed, and a reader of one value does not see it.
    "allows a list of enums for one": ("PROTOBUF", False, {"make repeated", "undo make repeated"}),
}
KNOWN = {"Karapace": KARAPACE, "Confluent": CONFLUENT}


class Generator:
    """Builds a random schema, and collects the changes that can be made to it."""

    def __init__(self, rng):
        self.rng = rng
        self.numbers = itertools.count(1)
        self.changes = collections.defaultdict(list)

    def name(self, prefix):
        return f"{prefix}{next(self.numbers)}"

    def offer(self, change, target, /, **attributes):
        self.changes[change].append((target, attributes))

    def pair(self):
        schema = self.root()
        before = self.text(schema)
        change = self.rng.choice(sorted(self.changes))
        target, attributes = self.rng.choice(self.changes[change])
        target.update(copy.deepcopy(attributes))
        if self.rng.random() < 0.5:
            return Pair(self.FORMAT, change, before, self.text(schema))
        return Pair(self.FORMAT, f"undo {change}", self.text(schema), before)

    def text(self, schema):
        return json.dumps(schema)


class Avro(Generator):
    FORMAT = "AVRO"
    PRIMITIVES = ("boolean", "int", "long", "float", "double", "string", "bytes")

    def root(self):
        return self.record(2)

    def named(self, kind, **content):
        schema = {"type": kind, "name": self.name("T"), "namespace": "shop", **content}
        self.offer("rename type", schema, name="Other")
        self.offer("add relative alias", schema, name="Other", aliases=[schema["name"]])
        self.offer("add full alias", schema, name="Other", aliases=[f"shop.{schema['name']}"])
        self.offer("change namespace", schema, namespace="other")
        return schema

    def record(self, depth):
        fields = [self.field(depth) for _ in range(self.rng.randint(1, 3))]
        if self.rng.random() < 0.2:
            schema = {"type": "record", "name": self.name("shop.List"), "fields": fields}
            fields.append({"name": "next", "type": ["null", schema["name"]]})
        else:
            schema = self.named("record", fields=fields)
        self.offer("add field", schema, fields=[*fields, {"name": "new", "type": "int"}])
        self.offer("add default field", schema, fields=[{"name": "new", "type": "int", "default": 0}, *fields])
        return schema

    def field(self, depth):
        inner = self.schema(depth)
        field = {"name": self.name("f"), "type": self.rng.choice([inner, inner, ["null", inner]])}
        self.offer("rename field", field, name="other")
        self.offer("alias field", field, name="other", aliases=[field["name"]])
        self.offer("make nullable", field, type=[inner, "null"])
        self.offer("change type", field, type=self.rng.choice(self.PRIMITIVES))
        self.offer("change to union", field, type=self.rng.sample(self.PRIMITIVES, 3))
        return field

    def schema(self, depth):
        kind = self.rng.choice([*self.PRIMITIVES, "enum", "fixed", *["record", "array", "map"] * depth])
        if kind == "record":
            return self.record(depth - 1)
        if kind in ("array", "map"):
            return {"type": kind, "items" if kind == "array" else "values": self.schema(depth - 1)}
        if kind == "enum":
            schema = self.named(kind, symbols=["A", "B"], **self.rng.choice([{}, {"default": "A"}]))
            self.offer("add symbol", schema, symbols=["C", "A", "B"])
        elif kind == "fixed":
            schema = self.named(kind, size=4)
            self.offer("change size", schema, size=8)
        else:
            schema = {"type": kind}
            self.offer("change primitive", schema, type=self.rng.choice(self.PRIMITIVES))
        return schema


class Protobuf(Generator):
    FORMAT = "PROTOBUF"
    SCALARS = (
        *("int32", "int64", "uint32", "uint64", "bool", "Color", "sint32", "sint64"),
        *("fixed32", "sfixed32", "fixed64", "sfixed64", "float", "double", "string", "bytes"),
    )

    def root(self):
        syntax = self.rng.choice(["proto2", "proto3"])
        self.singular = "optional" if syntax == "proto2" else ""
        file = {"syntax": syntax, "package": "shop", "colors": "RED = 0;", "message": self.message(2)}
        self.offer("change package", file, package="other")
        self.offer("add enum value", file, colors="RED = 0; BLUE = 1;")
        return file

    def message(self, depth):
        fields = [self.field() for _ in range(self.rng.randint(2, 4))]
        members = [self.field(in_oneof=True) for _ in range(self.rng.choice([0, 2]))]
        nested = [self.message(depth - 1) for _ in range(self.rng.randint(0, depth))]
        message = {"name": self.name("M"), "fields": fields, "oneof": members, "nested": nested, "extra": ""}
        self.offer("add field", message, extra=f"{self.singular} bool added = 999;")
        self.offer("add message", message, extra="message Added {}")
        self.offer("add enum", message, extra="enum Added { ZERO = 0; }")
        if self.singular:
            self.offer("add required field", message, extra="required bool added = 999;")
        self.offer("add oneof member", message, oneof=[*members, {"type": "bool", "name": "added", "number": 999}])
        for count in (1, 2):
            if all(field["label"] == self.singular and "map" not in field["type"] for field in fields[:count]):
                change = f"move {count} into {'existing' if members else 'new'} oneof"
                self.offer(change, message, fields=fields[count:], oneof=members + fields[:count])
        return message

    def field(self, in_oneof=False):
        kind, other = (self.rng.choice([*self.SCALARS, "Left", "Left"]) for _ in range(2))
        field = {"label": self.singular, "type": kind, "name": self.name("f"), "number": next(self.numbers)}
        self.offer("rename field", field, name="other")
        if not in_oneof and self.rng.random() < 0.2:
            field.update(label="", type=f"map<string, {kind}>")
            self.offer("change map value", field, type=f"map<string, {other}>")
            return field
        self.offer("change type", field, type=other)
        if kind == "Left":
            self.offer("change message type", field, type="Right")
        if not in_oneof:
            self.offer("renumber field", field, number=999)
            self.offer("make repeated", field, label="repeated")
            self.offer("make optional", field, label="optional")
        return field

    def text(self, file):
        return (
            f'syntax = "{file["syntax"]}";\npackage {file["package"]};\n{self.message_text(file["message"])}\n'
            f"message Left {{ {self.singular} string a = 1; }}\nmessage Right {{ {self.singular} double a = 1; }}\n"
            f"enum Color {{ {file['colors']} }}\n"
        )

    def message_text(self, message):
        lines = ["{label} {type} {name} = {number};".format(**field) for field in message["fields"]]
        if message["oneof"]:
            lines += ["oneof choice {", *("{type} {name} = {number};".format(**it) for it in message["oneof"]), "}"]
        lines += [message["extra"], *map(self.message_text, message["nested"])]
        return "\n".join([f"message {message['name']} {{", *lines, "}"])


class Json(Generator):
    FORMAT = "JSON"

    def root(self):
        self.definitions = {}
        schema = self.object(2)
        schema["definitions"] = self.definitions
        return schema

    def limit(self, schema, keyword, values):
        if self.rng.random() < 0.4:
            schema[keyword] = self.rng.choice(values)
        change = f"{'change' if keyword in schema else 'add'} {keyword}"
        self.offer(change, schema, **{keyword: self.rng.choice(values)})

    def object(self, depth):
        properties = {self.name("p"): self.schema(depth) for _ in range(self.rng.randint(1, 3))}
        required = [name for name in properties if self.rng.random() < 0.3]
        schema = {"type": "object", "properties": properties, "required": required}
        model = self.rng.choice(["open", "closed", "partial"])
        if model != "open":
            schema["additionalProperties"] = False if model == "closed" else {"type": "string"}
        more = {**properties, "added": {"type": self.rng.choice(["string", "boolean"])}}
        self.offer(f"add property to {model}", schema, properties=more)
        self.offer(f"add required to {model}", schema, properties=more, required=[*required, "added"])
        self.offer("require properties", schema, required=list(properties))
        self.offer(f"close {model}", schema, additionalProperties=False)
        self.offer("describe", schema, description="changed")
        return schema

    def schema(self, depth):
        kinds = ["string", "integer", "number", "boolean", "enum", *["object", "array", "choice", "ref"] * bool(depth)]
        kind = self.rng.choice(kinds)
        schema = {"type": kind}
        if kind == "object":
            return self.object(depth - 1)
        if kind == "ref":
            name = self.name("D")
            self.definitions[name] = self.object(depth - 1)
            return {"$ref": f"#/definitions/{name}"}
        if kind == "choice":
            keyword, branches = self.rng.choice(["oneOf", "anyOf"]), [{"type": "null"}, self.object(depth - 1)]
            schema = {keyword: branches}
            self.offer("add branch", schema, **{keyword: [{"type": "string"}, *branches]})
        elif kind == "array":
            schema["items"] = self.schema(depth - 1)
            self.limit(schema, "minItems", [1, 2])
            self.limit(schema, "maxItems", [3, 4])
        elif kind == "enum":
            schema = {"enum": ["a", "b"]}
            self.offer("add enum value", schema, enum=["a", "b", "c"])
        elif kind == "string":
            self.limit(schema, "minLength", [1, 2])
            self.limit(schema, "maxLength", [3, 4])
            self.limit(schema, "pattern", ["^a*$", "^b*$"])
        elif kind == "boolean":
            self.offer("change type", schema, type="string")
            self.offer("make nullable", schema, type=["boolean", "null"])
        else:
            self.limit(schema, "minimum", [1, 2])
            self.limit(schema, "maximum", [8, 9])
            self.offer("widen number", schema, type="number")
        return schema


def pairs(seed, count):
    rng = random.Random(seed)
    return [generator(rng).pair() for generator in (Avro, Protobuf, Json) for _ in range(count)]


def call(method, url, body):
    headers = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        sys.exit(f"{method} {url} returned {error.code}: {error.read().decode()}\n{body}")


def is_compatible(registry, pair):
    subject = f"verdicts-{uuid.uuid4()}"
    call("POST", f"{registry}/subjects/{subject}/versions", {"schemaType": pair.format, "schema": pair.writer})
    call("PUT", f"{registry}/config/{subject}", {"compatibility": "BACKWARD"})
    url = f"{registry}/compatibility/subjects/{subject}/versions/latest"
    return call("POST", url, {"schemaType": pair.format, "schema": pair.reader})["is_compatible"]


def classify(pair, ottla, other, name):
    """Names the outcome for a pair, or returns None for a difference without an explanation."""
    if ottla == other:
        return "both accept" if ottla else "both reject"
    for reason, (language, verdict, changes) in KNOWN[name].items():
        if (language, verdict) == (pair.format, ottla) and pair.change in changes:
            return f"{name} {reason}"
    return None


def main():
    if len(sys.argv) not in (5, 6):
        sys.exit(__doc__)
    registries = [url.rstrip("/") for url in sys.argv[1:3]]
    name = sys.argv[5] if len(sys.argv) == 6 else "Karapace"
    counts = collections.Counter()
    for pair in pairs(int(sys.argv[3]), int(sys.argv[4])):
        ottla, other = (is_compatible(registry, pair) for registry in registries)
        outcome = classify(pair, ottla, other, name)
        counts[pair.format, outcome or "UNEXPLAINED"] += 1
        if outcome is None:
            print(f"{pair.change}: Ottla {ottla}, {name} {other}\nwriter: {pair.writer}\nreader: {pair.reader}\n")
    for (language, outcome), count in sorted(counts.items()):
        print(f"{language:8} {count:6} {outcome}")
    sys.exit(any(outcome == "UNEXPLAINED" for _, outcome in counts))


if __name__ == "__main__":
    main()
