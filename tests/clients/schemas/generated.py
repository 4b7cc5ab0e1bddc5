"""Compares Ottla's decoders and encoders with confluent-kafka's serializers, on generated schemas and values.

    generated.py HTTP_URL KAFKA_ADDRESS [SEED COUNT]

COUNT schemas of each format are registered at HTTP_URL. What the serializer writes must be decoded to the JSON that the
generator predicts, and what Ottla encodes from that JSON must be deserialized to the same value.
"""

import base64
import json
import random
import sys
import uuid

import httpx2
from confluent_kafka import Producer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.serialization import MessageField, SerializationContext
from generators import avro, json_schema, protobuf

DEADLINE = 300
GENERATORS = {"avro": avro.generate, "protobuf": protobuf.generate, "json": json_schema.generate}


class Topic:
    """A new topic with one partition, which is read from start to end."""

    def __init__(self, url, kafka):
        self.name = f"generated-{uuid.uuid4()}"
        self.http = httpx2.Client(base_url=url, timeout=DEADLINE)
        self.http.put(f"/v1/topics/{self.name}", json={"partitions": 1}).raise_for_status()
        self.path = f"/v1/topics/{self.name}/records"
        self.producer = Producer({"bootstrap.servers": kafka})
        self.offset = 0

    def produce(self, payloads):
        for payload in payloads:
            self.producer.produce(self.name, payload)
        assert self.producer.flush(DEADLINE) == 0

    def encode(self, schema, values):
        return self.http.post(self.path, json={"records": [{"value_schema": schema | {"decoded": it}} for it in values]})

    def read(self, count):
        records = []
        while len(records) < count:
            query = {"decode": "schema", "offsets": f"0:{self.offset}", "wait_ms": 10_000}
            page = self.http.get(self.path, params=query).raise_for_status().json()["records"]
            assert page, f"no record at offset {self.offset}"
            self.offset = page[-1]["offset"] + 1
            records += page
        return records


def stored_bytes(record):
    return base64.b64decode(record["value"]) if record.get("value_encoding") == "base64" else record["value"].encode()


def assert_decoded(record, expected):
    # Unlike ==, the text tells 1 from 1.0 and true, and 0.0 from -0.0.
    schema = record["value_schema"]
    assert "error" not in schema, schema
    assert json.dumps(schema["decoded"], sort_keys=True) == json.dumps(expected, sort_keys=True), (schema, expected)


def check(topic, case, context):
    payloads = [case.serialize(sample.value, context) for sample in case.samples]
    topic.produce(payloads)
    for sample, record in zip(case.samples, topic.read(len(payloads)), strict=True):
        assert_decoded(record, sample.decoded)

    schema = {"id": int.from_bytes(payloads[0][1:5])} | ({"message": case.message} if case.message else {})
    for values in [sample.decoded for sample in case.samples], [sample.alternative for sample in case.samples]:
        response = topic.encode(schema, values)
        assert response.is_success, response.text
        for sample, payload, record in zip(case.samples, payloads, topic.read(len(values)), strict=True):
            assert_decoded(record, sample.decoded)
            ours, theirs = (repr(case.deserialize(it, context)) for it in (stored_bytes(record), payload))
            assert ours == theirs, (ours, theirs)
    for value in case.invalid:
        response = topic.encode(schema, [value])
        assert response.is_client_error, (value, response.text)


def main(url, kafka, seed="1", count="20"):
    topic = Topic(url, kafka)
    for format_name, generate in GENERATORS.items():
        valid = invalid = 0
        for index in range(int(count)):
            name = f"{format_name}_{int(seed)}_{index}"
            client = SchemaRegistryClient({"url": url, "timeout": DEADLINE})
            case = generate(random.Random(name), name, client)
            try:
                # The context names the subject, which must differ between unrelated schemas.
                check(topic, case, SerializationContext(name, MessageField.VALUE))
            except Exception as error:
                error.add_note(f"{name}: {case.schema}")
                raise
            valid += len(case.samples)
            invalid += len(case.invalid)
        print(f"generated: {count} {format_name} schemas, {valid} valid and {invalid} invalid values", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
