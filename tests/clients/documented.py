"""Every call that the Confluent REST Proxy, Karapace, the Strimzi bridge and Redpanda document, with the bodies of
their documentation, and what a node answers: the table of docs/reference/rest-proxy.md as it can be run.
Usage: documented.py URL"""

import json
import sys

import requests

BASE = sys.argv[1].rstrip("/")
V2, JSON = "application/vnd.kafka.v2+json", "application/json"
JSON_V2, BINARY_V2, TEXT_V2 = (f"application/vnd.kafka.{form}.v2+json" for form in ("json", "binary", "text"))
CLUSTER = requests.get(f"{BASE}/v3/clusters").json()["data"][0]["cluster_id"]
V3 = f"/v3/clusters/{CLUSTER}"
ASKED = 0


def call(method, path, status, body=None, type=V2, accept=None, holds=None):
    """Asks as `requests` does, and checks the status and what `holds` of the answer."""
    global ASKED
    ASKED += 1
    headers = {name: value for name, value in (("Content-Type", type if body is not None else None),
                                               ("Accept", accept)) if value}
    data = body if body is None else json.dumps(body)
    response = requests.request(method, BASE + path, headers=headers, data=data)
    what = f"{method} {path} {body}: {response.status_code} {response.text[:500]}"
    assert response.status_code == status, f"{what}; expected {status}"
    answer = response.json() if response.content and "json" in response.headers.get("Content-Type", "") else None
    if status >= 400:
        assert answer["error_code"] and answer["message"], what
    assert holds is None or holds(answer), what
    return answer


def poll(path, accept, count):
    """Polls until so many records have come."""
    records = []
    for _ in range(60):
        records += call("GET", f"{path}/records?timeout=1000&max_bytes=300000", 200, accept=accept)
        if len(records) >= count:
            return records
    raise AssertionError(f"{path}: {len(records)} records, not {count}")


def metadata():
    call("GET", "/", 200, holds=lambda it: it == {})
    call("POST", "/", 200)
    call("GET", "/brokers", 200, holds=lambda it: it["brokers"])
    call("GET", "/topics", 200, holds=lambda it: "documented" in it)
    call("GET", "/topics/documented", 200, holds=lambda it: it["configs"] and it["partitions"][0]["replicas"][0]["in_sync"])
    call("GET", "/topics/documented/partitions", 200, holds=lambda it: len(it) == 2)
    call("GET", "/topics/documented/partitions/1", 200, holds=lambda it: it["partition"] == 1)
    call("GET", "/topics/documented/partitions/0/offsets", 200, holds=lambda it: it == {"beginning_offset": 0, "end_offset": 0})
    call("GET", "/topics/documented/partitions/7", 404, holds=lambda it: it["error_code"] == 40402)


def produce():
    """Confluent's, then the Strimzi bridge's and Karapace's records."""
    ok = lambda count: lambda it: [each["error_code"] for each in it["offsets"]] == [None] * count
    call("POST", "/topics/documented", 200, {"records": [{"key": "a2V5", "value": "Y29uZmx1ZW50"},
         {"value": "a2Fma2E=", "partition": 1}, {"value": "bG9ncw=="}]}, BINARY_V2, holds=ok(3))
    call("POST", "/topics/documented/partitions/0", 200, {"records": [{"value": {"name": "testUser"}}]}, JSON_V2, holds=ok(1))
    headers = [{"key": "key1", "value": "dmFsdWUx"}, {"key": "key2", "value": "dmFsdWUy"}]
    strimzi = {"key": "key1", "partition": 0, "timestamp": 1790000000000, "value": "value1", "headers": headers}
    for type in (JSON_V2, TEXT_V2):
        call("POST", "/topics/documented?async=true", 200, {"records": [strimzi]}, type, holds=ok(1))
    for type in ("avro", "jsonschema", "protobuf"):
        call("POST", "/topics/documented", 422, {"value_schema": "{", "records": [{"value": 1}]},
             f"application/vnd.kafka.{type}.v2+json")
    fetched = call("GET", "/topics/documented/partitions/0/records?offset=0&timeout=1000&max_bytes=100000", 200, accept=JSON_V2)
    assert [each["headers"] for each in fetched if each["key"] == "key1"] == [headers] * 2, fetched
    call("POST", "/admin/topics", 404, {"topic_name": "t", "partitions_count": 1, "replication_factor": 1}, JSON)
    for path, status in (("/subjects", 200), ("/schemas/ids/1", 404), ("/config", 200)):
        call("GET", path, status)


def consumer(group, options, accept, first):
    """The life of an instance, as all of them document it; gives the offset that its group has in the end."""
    made = call("POST", f"/consumers/{group}", 200, options)
    assert made == {"instance_id": options["name"], "base_uri": f"{BASE}/consumers/{group}/instances/{options['name']}"}, made
    at = f"/consumers/{group}/instances/{options['name']}"
    call("POST", f"/consumers/{group}", 409, options, holds=lambda it: it["error_code"] == 40902)
    call("GET", f"{at}/records", 409)
    call("POST", f"{at}/subscription", 204, {"topics": ["documented"]})
    call("GET", f"{at}/subscription", 200, holds=lambda it: it["topics"] == ["documented"])
    call("POST", f"{at}/assignments", 409, {"partitions": [{"topic": "documented", "partition": 0}]})
    records = poll(at, accept, 6)
    assert first(records), records
    call("GET", f"{at}/assignments", 200, holds=lambda it: len(it["partitions"]) == 2)
    place = {"topic": "documented", "partition": 0}
    call("POST", f"{at}/positions", 204, {"offsets": [{**place, "offset": 1}]})
    call("POST", f"{at}/positions/end", 204, {"partitions": [place]})
    call("POST", f"{at}/positions/beginning", 204, {"partitions": [place]})
    strimzi = "enable.auto.commit" in options
    call("POST", f"{at}/offsets", 204 if strimzi else 200, {"offsets": [{**place, "offset": 1}]})
    committed = call("GET", f"{at}/offsets", 200, {"partitions": [place]})["offsets"][0]["offset"]
    call("POST", f"{at}/offsets", 200)
    call("DELETE", f"{at}/subscription", 204)
    call("POST", f"{at}/assignments", 204, {"partitions": [place]})
    call("DELETE", at, 204)
    call("DELETE", at, 404, holds=lambda it: it["error_code"] == 40403)
    return committed


def consumers():
    confluent = {"name": "my_consumer", "format": "binary", "auto.offset.reset": "earliest", "auto.commit.enable": "false"}
    has = lambda name, value: lambda records: any(record[name] == value for record in records)
    assert consumer("confluent", confluent, BINARY_V2, has("value", "Y29uZmx1ZW50")) == 2
    karapace = {"name": "k", "format": "json", "auto.offset.reset": "earliest", "fetch.min.bytes": 0,
                "consumer.request.timeout.ms": 2000, "auto.commit.enable": "false"}
    assert consumer("karapace", karapace, JSON_V2, has("value", {"name": "testUser"})) == 2
    strimzi = {"name": "consumer1", "format": "text", "auto.offset.reset": "earliest", "enable.auto.commit": False,
               "fetch.min.bytes": 512, "consumer.request.timeout.ms": 30000, "isolation.level": "read_committed"}
    # It commits the offset to go on at, the others the one of the last record.
    assert consumer("strimzi", strimzi, TEXT_V2, has("value", "value1")) == 1
    call("POST", "/consumers/g", 422, {"format": "xml"})
    call("POST", "/consumers/g", 400, {"topic.metadata.refresh.interval.ms": 1})
    made = call("POST", "/consumers/pattern", 200, {})["instance_id"]
    call("POST", f"/consumers/pattern/instances/{made}/subscription", 204, {"topic_pattern": "docu.*"})
    call("DELETE", f"/consumers/pattern/instances/{made}", 204)


def version_3():
    call("GET", "/v3/clusters", 200, holds=lambda it: it["kind"] == "KafkaClusterList")
    call("GET", V3, 200, holds=lambda it: it["kind"] == "KafkaCluster")
    brokers = call("GET", f"{V3}/brokers", 200)["data"]
    call("GET", f"{V3}/brokers/{brokers[0]['broker_id']}", 200)
    topic = {"topic_name": "three", "partitions_count": 2, "replication_factor": 1,
             "configs": [{"name": "cleanup.policy", "value": "compact"}]}
    call("POST", f"{V3}/topics", 200, {**topic, "validate_only": True}, JSON)
    call("POST", f"{V3}/topics", 201, topic, JSON)
    call("POST", f"{V3}/topics", 400, {"topic_name": "x", "replicas_assignments": [{"partition_id": 0, "broker_ids": [1, 2]}]}, JSON)
    at = f"{V3}/topics/three"
    call("GET", at, 200)
    call("PATCH", at, 200, {"partitions_count": 3}, JSON)
    call("GET", f"{at}/configs", 200)
    call("GET", f"{at}/configs/cleanup.policy", 200, holds=lambda it: it["value"] == "compact")
    call("PUT", f"{at}/configs/cleanup.policy", 204, {"value": "delete"}, JSON)
    call("DELETE", f"{at}/configs/cleanup.policy", 204)
    alter = {"data": [{"name": "cleanup.policy", "operation": "DELETE"}, {"name": "compression.type", "value": "gzip"}]}
    call("POST", f"{at}/configs:alter", 204, alter, JSON)
    call("POST", f"{at}/configs:alter", 400, {**alter, "validate_only": True}, JSON)
    for path in ("partitions", "partitions/0", "partitions/0/replicas", f"partitions/0/replicas/{brokers[0]['broker_id']}"):
        call("GET", f"{at}/{path}", 200)
    record = {"partition_id": 1, "headers": [{"name": "Header-1", "value": "SGVhZGVyLTE="}],
              "key": {"type": "BINARY", "data": "Zm9vYmFy"}, "value": {"type": "JSON", "data": {"foo": "bar"}},
              "timestamp": "2026-02-05T19:14:42Z"}
    call("POST", f"{at}/records", 200, record, JSON, holds=lambda it: it["error_code"] == 200 and it["value"]["size"] == 13)
    call("POST", f"{at}/records:batch", 207, {"entries": [{"id": "1", **record}]}, JSON, holds=lambda it: not it["failures"])
    for path in ("", "/confluent", "/confluent/consumers", "/confluent/lag-summary", "/confluent/lags",
                 "/confluent/lags/documented/partitions/0"):
        call("GET", f"{V3}/consumer-groups{path}", 200)
    for path in (f"/brokers/{brokers[0]['broker_id']}/configs", "/broker-configs", "/topics/-/configs",
                 "/topics/three/partitions/0/reassignment", "/topics/three/partitions/0/offset"):
        call("GET", f"{V3}{path}", 404)
    call("GET", f"{V3}/acls", 200)
    call("DELETE", at, 204)


def probes():
    for path, status in (("/status/ready", 200), ("/healthy", 204), ("/ready", 204), ("/metrics", 200),
                         ("/openapi", 404), ("/openapi/v3", 404), ("/_health", 404)):
        call("GET", path, status)


call("PUT", "/v1/topics/documented", 201, {"partitions": 2}, JSON)
metadata()
produce()
consumers()
version_3()
probes()
print(f"python: {ASKED} documented calls, all as the table says")
